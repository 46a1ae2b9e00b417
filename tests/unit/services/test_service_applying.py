"""What runs is what was applied: code is fixed by versions, and the state of operation is kept."""

import dataclasses
import json
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.client import Flow
from flowctl.errors import Refused
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.states import Desired, WorkerStatus
from flowctl.output.render.networks.changes import plan_text
from flowctl.services.calls import schedules
from flowctl.services.cluster import fleet, processors
from flowctl.services.control import Control
from flowctl.services.networks import (
    applying,
    network_edits,
    network_requests,
    recipe_reading,
    recipes,
    restoring,
    saved_plans,
    versions,
)
from flowctl.services.networks.plans import Plan
from tests.support import stores
from tests.support.repositories import Repository

CODE = {"code": "def f(x): return x"}


@pytest.fixture
def me(control: Control) -> Control:
    return control.for_user("cli")


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    return Repository(tmp_path / "repository")


def plan(control: Control, values: dict[str, Any], **top: Any) -> Plan:
    text = json.dumps({"network": "n", "processors": {"p": values}, **top})
    return applying.plan(control, [recipe_reading.parse_recipe(text, "n.yaml", Path("/"))])[0]


def apply(control: Control, values: dict[str, Any], **top: Any) -> Plan:
    planned = plan(control, values, **top)
    applying.carry_out(control.for_user("cli"), [planned])
    return planned


def git(repository: Repository, **keys: str) -> dict[str, Any]:
    return {"source": {"git": repository.url, "module": "app", **keys}}


def spec(control: Control) -> ProcessorSpec:
    return control.store.flows.processor("p", "n").spec


def edit(control: Control, changed: ProcessorSpec) -> None:
    change = network_edits.with_processor_changed(spec(control), changed)
    network_edits.carry_out(control, network_edits.edit(control, "n", change))


@pytest.mark.slow
@pytest.mark.parametrize("ref", [{}, {"ref": "main"}, {"ref": "v1"}])
def test_a_version_fixes_the_commit(
    me: Control, repository: Repository, ref: dict[str, str]
) -> None:
    repository.git("tag", "-am", "annotated", "v1")
    apply(me, git(repository, **ref))
    assert plan(me, git(repository, **ref)).changes.is_empty
    second = repository.commit()
    repository.git("tag", "-f", "v1")
    processors.scale(me, "p", "2")
    edit(me, replace(spec(me), env={"A": "1"}))
    assert spec(me).source.commit == repository.first
    assert f"source.commit: {repository.first} -> {second}" in plan_text(
        apply(me, git(repository, **ref)).changes, {}
    )
    assert spec(me).source.commit == second
    assert f"commit: {repository.first}" in versions.export(me, "n@1")
    restoring.restore(me, "n@1")
    assert spec(me).source.commit == repository.first


def test_a_saved_plan_and_an_export_keep_their_commit(me: Control, repository: Repository) -> None:
    saved = saved_plans.save(me, [plan(me, git(repository))])
    repository.commit()
    applying.carry_out(me, applying.reload(me, saved, "n.plan"))
    assert spec(me).source.commit == repository.first
    (again,) = applying.plan(
        me, [recipe_reading.parse_recipe(recipes.export(me, "n"), "n.yaml", Path("/"))]
    )
    assert again.changes.is_empty
    assert "remove `commit` to follow it" in again.warnings[0]


def test_another_ref_gets_its_own_commit(me: Control, repository: Repository) -> None:
    repository.git("branch", "old")
    repository.commit()
    apply(me, git(repository))
    edit(me, replace(spec(me), source=replace(spec(me).source, ref="old")))
    assert spec(me).source.commit == repository.first


@pytest.mark.slow
@pytest.mark.parametrize(
    ("restart", "name"), [(processors.restart, "p"), (network_requests.restart, "n")]
)
def test_a_restart_makes_a_version_with_the_latest_commit(
    me: Control, repository: Repository, restart: Any, name: str
) -> None:
    apply(me, git(repository))
    second = repository.commit()
    restart(me, name)
    assert f"commit: {second}" in versions.export(me, "n@2")
    assert me.store.flows.processor("p", "n").restarts == 1
    restoring.restore(me, "n@1")
    assert spec(me).source.commit == repository.first


def test_an_unreadable_repository_keeps_its_commit(me: Control, repository: Repository) -> None:
    apply(me, git(repository))
    (repository.folder / ".git").rename(repository.folder / "away")
    planned = plan(me, git(repository))
    assert planned.changes.is_empty
    assert planned.warnings[0].startswith(f"cannot read {repository.url}")
    assert processors.restart(me, "p").spec.source.commit == repository.first


def test_a_remote_user_does_not_run_git_here(me: Control, repository: Repository) -> None:
    apply(dataclasses.replace(me, is_remote=True), git(repository))
    assert spec(me).source.commit == ""


def test_without_a_commit_new_workers_follow_those_that_run(me: Control, tmp_path: Path) -> None:
    apply(me, {"source": {"git": f"file://{tmp_path}", "module": "app"}})
    for agent in ("a", "b"):
        stores.beat(me.store, agent)
        claim = Create(
            network="n", processor="p", agent=agent, deployment=f"p.{agent}", concurrency=1
        )
        assert me.store.fleet.place([claim], term=None) == []
    me.store.fleet.beat_worker(
        WorkerBeat(
            name="w", deployment="p.a", agent="a", network="n", processor="p", pid=1, executors=1,
            busy=0, restarts=0, cpu_percent=0.0, memory=0, commit="c0ffee sha256:00", reason="",
            status=WorkerStatus.RUNNING, generation=1, requested_restarts=0,
        )
    )  # fmt: skip
    assert [item.commit for item in me.store.fleet.assignments("b")] == ["c0ffee"]
    processors.restart(me, "p")
    assert [item.commit for item in me.store.fleet.assignments("b")] == [""]


@pytest.mark.slow
def test_code_that_does_not_exist_is_refused(me: Control, repository: Repository) -> None:
    repository.commit(app="")
    gone = repository.folder / "gone"
    for values, reason in (
        (git(repository, ref="mian"), 'no branch, tag or commit "mian"'),
        (git(repository, ref="0123abc"), 'no branch, tag or commit "0123abc"'),
        (git(repository, commit="a" * 40), "no branch, tag or commit"),
        (git(repository, path="src"), 'the repository has no "src"'),
        (git(repository, path="app.py"), '"app.py" is a file'),
        ({"source": {"path": __file__, "module": "app"}}, "this host has no folder"),
        (git(repository) | {"requirements": ["./lib"]}, 'the repository has no "./lib"'),
        (git(repository, git=f"file://{gone}"), "this host has no folder"),
        ({"source": {"path": str(gone), "module": "app"}}, "this host has no folder"),
        ({"source": {"path": str(gone), "command": "cat"}}, "this host has no folder"),
    ):
        with pytest.raises(Refused, match=f"processor p: .*{reason}"):
            plan(me, values)
    assert not plan(me, git(repository, ref=repository.commit(app="x = 1")[:8], path=".")).warnings


def test_packages_of_the_host_are_a_warning(me: Control, repository: Repository) -> None:
    typed = "from typing import TYPE_CHECKING\nif TYPE_CHECKING: import pandas\n"
    repository.commit(app=f"{typed}import json, flowctl, own", own="def f():\n import yaml.nodes")
    folder = {"path": str(repository.folder), "module": "app"}
    for source in (git(repository)["source"], folder, {"code": "from yaml import load"}):
        (warning,) = plan(me, {"source": source}).warnings
        assert warning.startswith("p imports yaml and has no `requirements`")
        assert not plan(me, {"source": source, "requirements": ["pyyaml"]}).warnings


def test_a_requirement_that_can_move_is_a_warning(me: Control) -> None:
    def warnings(ref: str) -> tuple[str, ...]:
        return plan(me, {"source": CODE, "requirements": [f"a @ git+file:///srv/a{ref}"]}).warnings

    assert "names no commit" in warnings("@main")[0]
    assert not warnings(f"@{'a' * 40}#subdirectory=b")


@pytest.mark.parametrize("load", [0, 3])
def test_autoscaled_concurrency_stays_within_the_bounds(me: Control, load: int) -> None:
    values = {"source": CODE, "scale": {"min": 0, "max": 3}}
    apply(me, values)
    me.store.flows.rewrite("n", "p", replace(spec(me), concurrency=load), receipt=None)
    assert plan(me, values).changes.is_empty
    apply(me, values | {"timeout": 5})
    restoring.restore(me, "n@1")
    assert spec(me).concurrency == load
    apply(me, values | {"scale": {"min": 1, "max": 2}})
    assert spec(me).concurrency == (2 if load else 1)
    processors.scale(me, "p", "2")
    apply(me, {"source": CODE})
    assert spec(me).concurrency == 1


def test_a_schedule_stays_paused_unless_the_recipe_mentions_it(me: Control) -> None:
    def is_paused_after(**keys: object) -> bool:
        apply(me, {"source": CODE, "sockets": {"f": {"every": "1h", **keys}}})
        return schedules.list_schedules(me)[0].schedule.paused

    assert is_paused_after(paused=True)
    assert not is_paused_after()
    schedules.pause(me, "p.f")
    assert is_paused_after()
    assert is_paused_after(every="2h")
    restoring.restore(me, "n@2")
    assert is_paused_after()
    assert not is_paused_after(paused=False)


def test_a_drained_agent_stays_so_when_the_recipe_lists_it(me: Control) -> None:
    stores.beat(me.store, "a")
    fleet.request_agent(me, "a", Desired.PAUSED)
    apply(me, {"source": CODE}, agents={"a": {"slots": 2}})
    assert fleet.agent(me, "a").requested_status is Desired.PAUSED


def test_a_paused_network_as_a_processor_stays_so_when_it_grows(me: Control) -> None:
    one = {"source": CODE, "sockets": {"f": "f"}}
    apply(me, one, network="inner")
    apply(me, {"network": "inner"})
    processors.request(me, "n/p", Desired.PAUSED)
    apply(me, {}, network="inner", processors={"p": one, "q": one | {"sockets": {"g": "f"}}})
    assert [item.requested_status for item in processors.list_processors(me, "n")] == [
        Desired.PAUSED
    ] * 3


def test_the_client_applies_a_folder_as_the_command_does(
    me: Control, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    body = "processors: {p: {source: {code: 'from yaml import f'}, sockets: {f: f}}}\n"
    (tmp_path / "a.yaml").write_text(f"network: a\n{body}plugs: [p.f -> b/p.f]\n")
    (tmp_path / "b.yaml").write_text(f"network: b\n{body}")
    with Flow(state=me.settings.state, broker=me.settings.broker) as flow:
        assert flow.apply(tmp_path)
        (tmp_path / "b.yaml").write_text(f"# A comment\nnetwork: b\n{body}")
        assert not flow.apply(tmp_path)
    assert "# A comment" in recipes.export(me, "b")
    assert "p imports yaml" in caplog.text
