"""Uploaded projects and env files, from the plan to the environment of an agent."""

import json
import os
import shutil
import sqlite3
import subprocess
from collections.abc import Mapping
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from agentd.environments import build, prune
from agentd.execution.variables import executor_variables
from agentd.machine.inputs import BuiltEnvironment
from flowctl.errors import BuildFailed, InvalidInput, Refused
from flowctl.model.cluster.placement import Assignment
from flowctl.model.cluster.retention import Age
from flowctl.model.networks import snapshots
from flowctl.output.render.networks.changes import plan_text
from flowctl.services.access import secret_values
from flowctl.services.control import Control
from flowctl.services.editing import copies
from flowctl.services.networks import (
    applying,
    python_flows,
    recipe_reading,
    recipes,
    renaming,
    restoring,
    saved_plans,
    undo,
)
from flowctl.services.networks.plans import Plan
from flowctl.services.records import retention
from flowctl.services.sources import env_files
from tests.support.projects import write
from tests.support.wheels import wheel
from tests.unit.agentd.test_environments import assignment as any_assignment

TASKS = "src/shop/tasks.py"


@pytest.fixture
def me(control: Control) -> Control:
    return control.for_user("cli")


@pytest.fixture
def project(tmp_path: Path) -> Path:
    return write(tmp_path / "project", {TASKS: "def f(): return 1\n", "README": "text"})


def plan(control: Control, folder: Path, keys: dict[str, Any] | None = None, **top: Any) -> Plan:
    values = {"source": {"project": ".", "module": "shop.tasks"}, "sockets": {"f": "f"}}
    text = json.dumps({"network": "n", "processors": {"p": values | (keys or {})}, **top})
    return applying.plan(control, [recipe_reading.parse_recipe(text, "n.yaml", folder)])[0]


def apply(control: Control, folder: Path, keys: dict[str, Any] | None = None, **top: Any) -> Plan:
    applying.carry_out(control.for_user("cli"), [planned := plan(control, folder, keys, **top)])
    return planned


def assignment(control: Control, network: str = "n") -> Assignment:
    deployment = structs.replace(any_assignment().deployment, network=network, processor="p")
    return control.store.fleet.assignments_of([deployment])[0]


def built(control: Control, network: str = "n") -> BuiltEnvironment:
    return build(assignment(control, network), settings=control.settings)


def code(control: Control, network: str = "n") -> str:
    return Path(built(control, network).paths[0], TASKS).read_text()


def sql(control: Control, statement: str) -> list[Any]:
    with closing(sqlite3.connect(control.settings.state.partition("://")[2])) as database:
        return [row[0] for row in database.execute(statement)]


def test_an_edit_stores_little_and_is_named_by_the_plan(me: Control, project: Path) -> None:
    apply(me, project)
    assert plan(me, shutil.copytree(project, project.with_name("other"))).changes.is_empty
    before = len(sql(me, "SELECT digest FROM project_blob"))
    write(project, {TASKS: "def f(): return 2\n"})
    (project / "README").unlink()
    text = plan_text(apply(me, project).changes, {})
    assert "README (removed)" in text
    assert TASKS in text
    assert len(sql(me, "SELECT digest FROM project_blob")) == before + 4  # with its three folders


def test_a_plan_contains_no_control_characters_of_file_names(me: Control, project: Path) -> None:
    apply(me, project)
    write(project, {"notes\x1b[2J\x07.txt": "text"})
    text = plan_text(plan(me, project).changes, {})
    assert "notes·.txt" in text
    assert not {"\x1b", "\x07"} & set(text)


def test_versions_exports_and_copies_keep_their_code(me: Control, project: Path) -> None:
    apply(me, project)
    exported = recipes.export(me, "n")
    write(project, {TASKS: "def f(): return 2\n"})
    apply(me, project)
    shutil.rmtree(project)
    undo.undo(me)
    assert code(me) == "def f(): return 1\n"
    restoring.restore(me, "n@2")
    assert code(me) == "def f(): return 2\n"
    copies.copy_network(me, "n", "copy")
    applying.carry_out(
        me, applying.plan(me, [recipe_reading.parse_recipe(exported, "e.yaml", Path("/"))])
    )
    renaming.rename_network(me, "n", "renamed")
    shutil.rmtree(me.settings.paths.cache)
    assert (code(me, "renamed"), code(me, "copy")) == ("def f(): return 1\n", "def f(): return 2\n")
    source = me.store.flows.processor("p", "copy").spec.source
    assert recipes.module_text(me, "copy", source) == ("def f(): return 2\n", TASKS)


def test_a_saved_plan_uploads_only_the_files_that_were_planned(me: Control, project: Path) -> None:
    saved = saved_plans.save(me, [plan(me, project)])
    write(project, {"README": "other"})
    with pytest.raises(Refused, match="is not the content of"):
        applying.reload(me, saved, "plan")
    write(project, {"README": "text"})
    applying.carry_out(me, applying.reload(me, saved, "plan"))
    assert code(me) == "def f(): return 1\n"


def test_files_are_deleted_with_the_last_version_that_has_them(me: Control, project: Path) -> None:
    for number in range(3):
        write(project, {TASKS: f"def f(): return {number}\n"})
        latest = apply(me, project).recipe.blobs
    retention.collect(me, [Age(kind="journal", seconds=0)])
    stored = set(sql(me, "SELECT digest FROM project_blob"))
    assert stored >= latest.keys()
    assert snapshots.digest_of(b"def f(): return 0\n") not in stored


def test_a_host_removes_replaced_checkouts_after_hours(me: Control, project: Path) -> None:
    apply(me, project)
    old = built(me)
    write(project, {TASKS: "def f(): return 2\n"})
    apply(me, project)
    new, yesterday = built(me), me.clock.now().timestamp() - 24 * 3600
    for item in me.settings.paths.cache.glob("*/*"):
        os.utime(item, (yesterday, yesterday))
    assert prune({new.key}, settings=me.settings) == [Path(old.paths[0]).name]


def test_a_member_of_a_workspace_is_refused_without_its_siblings(
    me: Control, project: Path
) -> None:
    write(project.parent, {"pyproject.toml": "[tool.uv.sources]\nmy_core = {workspace = true}"})
    write(project, {"pyproject.toml": '[project]\ndependencies = ["my-core[x]>=1"]'})
    with pytest.raises(Refused, match="my-core is a member of the workspace"):
        plan(me, project)
    write(project, {"pyproject.toml": '[project]\ndependencies = ["six"]'})
    plan(me, project)


def test_an_ignored_module_is_refused(me: Control, project: Path) -> None:
    write(project, {".gitignore": "shop/"})
    with pytest.raises(Refused, match=f"{TASKS} is not part of the upload"):
        plan(me, project)


def test_an_ignored_module_that_the_code_imports_is_named(me: Control, project: Path) -> None:
    files = {
        TASKS: "from .gen import api\ndef f(): pass",
        "src/shop/gen/api.py": "",
        ".gitignore": "gen/",
    }
    (warning,) = plan(me, write(project, files)).warnings
    assert "imports src/shop/gen/api.py, which .gitignore" in warning
    assert 'exclude: ["!/src/shop/gen"]' in warning
    source = {"project": ".", "module": "shop.tasks", "exclude": ["!/src/shop/gen"]}
    assert not plan(me, project, {"source": source}).warnings


def test_an_app_in_a_workspace_uploads_the_workspace(
    me: Control, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    code = "import member_pb2, flowctl\napp = flowctl.App('n')\n@app.task\ndef f() -> None: pass"
    files = {
        "pyproject.toml": '[tool.uv.workspace]\nmembers = ["apps/*"]',
        ".gitignore": "*_pb2.py",
        "apps/a/pyproject.toml": '[project]\nname = "a"\ndependencies = ["pytest==1"]',
        "apps/a/src/member_tasks.py": code,
        "apps/a/src/member_pb2.py": "",
    }
    top = write(tmp_path / "workspace", files)
    monkeypatch.chdir(top / "apps/a")
    (planned,) = applying.plan(me, python_flows.read("member_tasks:app"))
    source = planned.recipe.spec.processors[0].source
    assert (source.project, source.path) == (str(top), "apps/a")
    ignored, versions = planned.warnings
    assert "imports apps/a/src/member_pb2.py" in ignored
    assert f"pytest 1 (here {pytest.__version__})" in versions


@pytest.mark.slow
def test_only_changed_dependencies_build_another_environment(me: Control, project: Path) -> None:
    wheel(project / "wheels")
    pyproject = '[project]\nname = "shop"\nversion = "1.2"\n'
    requirements = "--no-index\n-f wheels\n-e .\ntinypkg==1.0\nflowctl-cluster==99\n"
    write(project, {"pyproject.toml": pyproject, "requirements.txt": requirements})
    apply(me, project)
    first = built(me)
    probe = "import tinypkg, shop.tasks, importlib.metadata as m; print(m.version('shop'))"
    variables = {**os.environ, "PYTHONPATH": ":".join(first.paths)}
    assert subprocess.check_output([first.python, "-c", probe], env=variables) == b"1.2\n"
    write(project, {TASKS: "def f(): return 2\n", "requirements.txt": f"# note\n{requirements}"})
    apply(me, project)
    assert (built(me).python, built(me).paths == first.paths) == (first.python, False)
    write(project, {"requirements.txt": "-e ."})
    apply(me, project)
    assert built(me).python != first.python


@pytest.mark.slow
def test_a_host_reports_what_it_lacks_or_does_not_allow(me: Control, project: Path) -> None:
    write(project, {"requirements.txt": "six"})
    apply(me, project, {"python": "3.99"})
    with pytest.raises(BuildFailed, match=r"this host has no Python 3\.99; it has 3\."):
        built(me)
    apply(me, project)
    for allowed, refused in ((("code",), "project"), (("project",), "pypi:six")):
        with pytest.raises(BuildFailed, match=f'source "{refused}" is not allowed'):
            build(assignment(me), settings=replace(me.settings, allowed_sources=allowed))


@pytest.mark.slow
def test_values_of_an_env_file_reach_only_executors(me: Control, project: Path) -> None:
    write(project, {".env": "DEBUG=true\nAPI_TOKEN=hunter22\nA=file\nFLOWCTL_STATE=x\n"})
    top = {"env_file": ".env", "env": {"A": "${a}", "B": "network"}, "variables": {"a": "one"}}
    keys = {"env": {"B": "own"}}
    first = apply(me, project, keys, **top)
    found = executor_variables(assignment(me), str(me.settings.secret_keys))
    assert found.values == {"DEBUG": "true", "API_TOKEN": "hunter22", "A": "one", "B": "own"}
    assert found.secrets == ("hunter22",)
    assert plan(me, project, keys, **top).changes.is_empty
    write(project, {".env": "API_TOKEN=hunter33\n"})
    second = apply(me, project, keys, **top)
    assert [(item.edited, item.restarts) for item in second.changes.changes] == [
        ((str(project / ".env"),), True)
    ]
    dumped: list[bytes] = []
    me.store.dumps.dump(dumped.append)
    shown = (dumped, first, second, saved_plans.save(me, [first, second]), recipes.export(me, "n"))
    assert "hunter" not in repr(shown)
    (project / ".env").unlink()
    assert "stored values stay in use" in plan(me, project, keys, **top).warnings[0]
    with pytest.raises(InvalidInput, match=r"cannot read .*\.env\.prod"):
        plan(me, project, env_file=".env.prod")


def variables_of_tasks(control: Control) -> Mapping[str, str]:
    return executor_variables(assignment(control), str(control.settings.secret_keys)).values


@pytest.mark.slow
@pytest.mark.parametrize("entry", [{"shell": ["BANK"]}, ".env.bare", ".env.reference"])
def test_an_empty_variable_does_not_replace_a_stored_value(
    me: Control, project: Path, monkeypatch: pytest.MonkeyPatch, entry: object
) -> None:
    write(project, {".env.bare": "BANK\n", ".env.reference": "BANK=${BANK}\n"})
    monkeypatch.setenv("BANK", "hunter22")
    usual = apply(me, project, env_file=[entry]).warnings

    monkeypatch.setenv("BANK", "")
    kept = apply(me, project, env_file=[entry])
    (warning,) = {*kept.warnings} - {*kept.informative, *usual}
    assert "no value for BANK: the stored values stay in use" in warning
    assert variables_of_tasks(me) == {"BANK": "hunter22"}

    secret_values.delete(me, warning.partition("secret rm ")[2].split()[0], force=True)
    assert warning not in apply(me, project, env_file=[entry]).warnings
    assert variables_of_tasks(me) == {"BANK": ""}


@pytest.mark.slow
def test_a_value_that_contains_an_empty_variable_replaces_no_stored_one(
    me: Control, project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(project, {".env.url": "BANK=postgres://app:${WORD}@db\n"})
    monkeypatch.setenv("WORD", "hunter22")
    apply(me, project, env_file=[".env.url"])

    monkeypatch.setenv("WORD", "")
    with pytest.raises(Refused, match="contains WORD, which is empty in this shell"):
        apply(me, project, env_file=[".env.url"])
    monkeypatch.delenv("WORD")
    with pytest.raises(Refused, match=r"a variable is not set.*would replace the stored values"):
        apply(me, project, env_file=[".env.url"])
    assert variables_of_tasks(me) == {"BANK": "postgres://app:hunter22@db"}

    write(project, {".env.url": "BANK=postgres://app:${WORD:-}@db\n"})
    apply(me, project, env_file=[".env.url"])
    assert variables_of_tasks(me) == {"BANK": "postgres://app:@db"}


@pytest.mark.slow
@pytest.mark.parametrize("is_from_0_9", [False, True])
def test_of_several_variables_only_one_that_was_empty_may_be_empty(
    me: Control, project: Path, monkeypatch: pytest.MonkeyPatch, is_from_0_9: bool
) -> None:
    entries = [{"shell": ["BANK_KEY", "PROXY", "ZONE"]}]
    for name, value in {"BANK_KEY": "hunter22", "PROXY": "", "ZONE": "eu"}.items():
        monkeypatch.setenv(name, value)
    files = apply(me, project, env_file=entries).env_files
    if is_from_0_9:
        assert files
        value, fingerprint = files.changed["shell-variables"]
        secret_values.set_value(me, "n/shell-variables", value, fingerprint.rpartition(":")[0])
    assert plan(me, project, env_file=entries).changes.is_empty

    monkeypatch.setenv("BANK_KEY", "")
    with pytest.raises(Refused, match="no value for BANK_KEY, but the tasks have one"):
        plan(me, project, env_file=entries)

    monkeypatch.setenv("BANK_KEY", "hunter33")
    assert not apply(me, project, env_file=entries).warnings
    assert variables_of_tasks(me) == {"BANK_KEY": "hunter33", "PROXY": "", "ZONE": "eu"}


def test_an_invalid_line_of_an_env_file_is_reported_without_its_value() -> None:
    assert env_files.parse('A="x\r\ny"\r\nB = a#b #c\r\nC=', ".env", {}) == {
        "A": "x\ny",
        "B": "a#b",
        "C": "",
    }
    with pytest.raises(InvalidInput, match=r"^\.env:3: invalid line$"):
        env_files.parse('A=1\n\nKEY="hunter22\n', ".env", {})


def test_a_setting_of_uv_in_an_env_file_is_not_ignored_silently(me: Control, project: Path) -> None:
    write(project, {".env": "UV_EXCLUDE_NEWER=2024-01-01\nUV_INDEX_ACME_USERNAME=ann\nDEBUG=1\n"})
    warnings = plan(me, project, {"requirements": ["six==1.16.0"]}, env_file=".env").warnings
    assert any(text.startswith("builds of p do not get UV_EXCLUDE_NEWER;") for text in warnings)


def test_an_env_file_refers_to_earlier_files_and_reports_unset_names(
    me: Control, project: Path
) -> None:
    later = "URL=${DB_AT}/a\nB=${NONE_-b}${EMPTY_-b}${EMPTY_:-c}${NONE_:-}\n\nC=x${NONE_}\nNONE_\n"
    write(project, {".env": "DB_AT=db\nEMPTY_=\n", ".env.prod": later})
    (warning,) = apply(me, project, env_file=[".env", ".env.prod"]).warnings
    assert ".env.prod, lines 4, 5: a variable is not set" in warning
    found = executor_variables(assignment(me), str(me.settings.secret_keys))
    assert found.values == {"DB_AT": "db", "EMPTY_": "", "URL": "db/a", "B": "bc", "C": "x"}
    with pytest.raises(InvalidInput, match=r"^\.env:2: a required variable is not set$"):
        env_files.parse("A=\nB=${A:?needed}", ".env", {})


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("${HOST:-${OTHER}}", "db"), ("${NONE:-${HOST}}/a", "db/a"), ("${NONE-a${NONE:-b}c}d", "abcd"),
        ("${HOST:-${NONE:?}}", "db"), ("${HOST:+-h ${HOST}}", "-h db"), ("${NONE:+x}y", "y"),
    ],
)  # fmt: skip
def test_references_in_an_env_file_may_be_nested(text: str, value: str) -> None:
    assert env_files.parse(f"A={text}", ".env", {"HOST": "db"}, warn=pytest.fail) == {"A": value}


def test_an_unclosed_reference_is_refused() -> None:
    with pytest.raises(InvalidInput, match=r"^\.env:1: a reference lacks its closing"):
        env_files.parse("A=${B:-${C}", ".env", {})


def test_an_outdated_lock_file_is_refused(me: Control, project: Path) -> None:
    lock = '[[package]]\nname = "web"\nversion = "1"'
    write(project, {"pyproject.toml": '[project]\ndependencies = ["web>=2"]', "poetry.lock": lock})
    with pytest.raises(Refused, match="outdated and has web 1 instead of >=2; run `poetry lock`"):
        plan(me, project)


@pytest.mark.parametrize(
    ("name", "text", "is_reported"),
    [
        ("more/prod.txt", "-i https://bob:hunter22@example.org/simple", True),
        ("more/prod.txt", f"a @ git+https://hunter{'2' * 30}@example.org/a@v1", True),
        ("more/prod.txt", "-i https://bob:${TOKEN}@example.org:8080/a@b", False),
        ("more/prod.txt", "a @ git+ssh://git@example.org/a@v1", False),
        ("pip.conf", "index-url = http://:hunter22@example.org", True),
        (".envrc", "export API_TOKEN=hunter22", True),
        (".envrc", 'layout python\nexport API_TOKEN="$(pass api)"', False),
        (".npmrc", "//example.org/:_authToken=hunter22", True),
        (".env~", "A=hunter22", True),
        (".env-example", "A=", False),
    ],
)
def test_a_login_in_the_upload_is_reported(
    me: Control, project: Path, name: str, text: str, is_reported: bool
) -> None:
    warnings = "".join(plan(me, write(project, {name: text})).warnings)
    assert (name in warnings, "hunter" in warnings) == (is_reported, False)


@pytest.mark.slow
def test_a_copy_refuses_the_shell_of_production(
    me: Control, project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def plan_copy() -> Plan:
        recipe = structs.replace(live.recipe, environment="pr-1")
        return applying.plan(me, [recipe])[0]

    monkeypatch.setenv("STRIPE_KEY", "live-4711")
    monkeypatch.setenv("MAIL_TOKEN", "live-0815")
    monkeypatch.setenv("REGION", "eu")
    live = apply(me, project, env_file=[{"shell": ["MAIL_TOKEN", "REGION", "STRIPE_KEY"]}])

    monkeypatch.setenv("MAIL_TOKEN", "test-0815")
    with pytest.raises(Refused, match="n--pr-1 would get STRIPE_KEY with the values"):
        plan_copy()

    monkeypatch.setenv("STRIPE_KEY", "sandbox")
    assert plan_copy().changes.new


@pytest.mark.slow
def test_a_secret_variable_is_stored_once_and_changes_only_its_secret(
    me: Control, project: Path
) -> None:
    apply(me, project, env={"API_TOKEN": "first-4711"})
    assert plan(me, project, env={"API_TOKEN": "first-4711"}).changes.is_empty

    assert not apply(me, project, env={"API_TOKEN": "second-4711"}).changes.is_empty
    assert variables_of_tasks(me)["API_TOKEN"] == "second-4711"
    assert "-4711" not in str(me.store.dump())
