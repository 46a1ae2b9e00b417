"""Where an application runs that is applied without a recipe, and what a copy of it would lose."""

import os
import socket
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from flowctl.base.clock import boot_id
from flowctl.errors import RecipeError, Refused
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.states import AgentStatus
from flowctl.services.control import Control
from flowctl.services.networks import applying, canaries, python_flows, renaming
from flowctl.services.networks.plans import Plan
from flowctl.services.records import retention
from flowctl.services.sources import application_hosts, applications
from flowctl.services.sources.probes import Description, Report
from flowctl.services.sources.trial_imports import Trial
from tests.support import stores
from tests.support.projects import write
from tests.support.stores import beat

TASKS = Description(
    network="shop",
    default="celery",
    processors={"celery": {"sockets": {"other-tasks": {"task": "other-tasks"}}}},
)
UPLOAD = "network: shop\nsource: {project: ., celery: shop}"


@pytest.fixture
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    files = {"requirements.txt": "celery\n", ".gitignore": "*.conf\nlocal.py\n", "r.yaml": UPLOAD}
    monkeypatch.chdir(write(tmp_path / "project", files))
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)
    return Path.cwd()


@pytest.fixture
def found(project: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The fields of the report that the import gives."""
    fields: dict[str, Any] = {"description": TASKS, "python": "3.11", "interpreter": sys.executable}
    monkeypatch.setattr(applications, "probe", lambda *_: Report(**fields))
    monkeypatch.setattr(applications, "try_upload", lambda *_: Trial())
    return fields


@pytest.fixture
def servers(control: Control, monkeypatch: pytest.MonkeyPatch) -> Control:
    """A cluster that other hosts can join, with the agent of this machine."""
    monkeypatch.setattr(type(control.settings), "shared", True)
    join_here(control)
    return control


def join_here(control: Control, **fields: Any) -> None:
    here = {"hostname": socket.gethostname(), "boot_id": boot_id(), "pid": os.getpid()}
    beat(control.store, "here", **here | fields)


def apply(control: Control, place: str = "--celery shop") -> tuple[ProcessorSpec, Plan]:
    (plan,) = applying.plan(control, python_flows.read(place, control=control))
    applying.carry_out(control, [plan])
    return control.store.flows.spec("shop").processors[0], plan


def warning(plan: Plan, part: str) -> str:
    (text,) = (text for text in plan.warnings if part in text)
    return text


@pytest.mark.slow
def test_one_host_runs_it_in_place_with_the_variables_that_it_uses(
    control: Control, found: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CELERY_ZONE", "north")
    monkeypatch.setenv("DEPLOY_KEY", "of-the-job")
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:/opt/tools:/bin")
    monkeypatch.setenv("FLOWCTL_HOME", "../home")
    found["modules"] = [
        str(Path.cwd() / name) for name in ("shop/a.py", "b.py", "v/site-packages/c.py")
    ]
    spec, plan = apply(control)
    assert "CELERY_ZONE" in warning(plan, "of the variables of this shell")
    assert [name for name in spec.env if name.startswith("FLOWCTL_")] == []
    assert spec.source.watch == ("shop",)
    assert (spec.source.kind, spec.source.path) == ("path", str(Path.cwd()))
    assert (spec.python, spec.host, spec.env["PATH"]) == (sys.executable, "", "/opt/tools:/bin")
    assert {"CELERY_ZONE", "DEPLOY_KEY"} & {*spec.env_file[0].shell} == {"CELERY_ZONE"}

    monkeypatch.setenv("PATH", "/opt/tools:/bin")
    _, plan = apply(control)
    assert (plan.changes.is_empty, plan.warnings) == (True, ())
    monkeypatch.setenv("ADMIN_TOKEN", "of-another-person")
    assert apply(control)[1].changes.is_empty
    monkeypatch.delenv("CELERY_ZONE")
    assert warning(apply(control)[1], "the tasks lose CELERY_ZONE")


@pytest.mark.slow
def test_an_upload_gets_and_keeps_the_variables_of_its_libraries(
    control: Control, project: Path, found: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    write(project, {"shop.py": "def export():\n    import boto3\n"})
    monkeypatch.setenv("AWS_PROFILE", "production")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "of-the-person-who-applies")
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://ann:password@127.0.0.1")
    monkeypatch.setenv("OPENAI_ORG_ID", "of-another-project")
    (shell,) = apply(control, "r.yaml")[0].env_file
    assert "AWS_PROFILE" in shell.shell
    assert not {"AWS_SECRET_ACCESS_KEY", "AWS_ENDPOINT_URL", "OPENAI_ORG_ID"} & {*shell.shell}

    monkeypatch.delenv("AWS_PROFILE")
    with pytest.raises(Refused, match="the tasks have AWS_PROFILE from an earlier apply"):
        apply(control)


@pytest.mark.slow
@pytest.mark.parametrize("lifetime", ["None", "30 * 86400", "datetime.timedelta(days=8)"])
def test_results_must_not_be_expected_for_longer_than_calls_are_kept(
    control: Control, project: Path, lifetime: str
) -> None:
    code = "import celery, datetime\napp = celery.Celery('shop', backend='flowctl://')\n"
    write(
        project,
        {"shop.py": f"{code}app.conf.result_expires = {lifetime}\n@app.task\ndef add(): ..."},
    )
    with pytest.raises(Refused, match="result_expires keeps results for longer than the 7d"):
        apply(control)

    if lifetime != "None":
        retention.keep(control, "calls", 30 * 86400)
        assert apply(control)[0].source.celery == "shop"


@pytest.mark.slow
def test_it_stays_on_its_host_when_another_joins(servers: Control, found: dict[str, Any]) -> None:
    assert apply(servers)[0].host == "here"
    beat(servers.store, "second")
    spec, plan = apply(servers)
    assert (spec.host, plan.changes.is_empty) == ("here", True)
    assert "`source: {project: ., celery: shop}`" in warning(plan, "not on second")

    assert apply(servers, "r.yaml")[0].host == ""
    assert apply(servers)[0].source.kind == "project"


def test_another_machine_cannot_point_it_at_its_own_directory(
    servers: Control, found: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    apply(servers)
    monkeypatch.setattr(socket, "gethostname", lambda: "laptop")
    with pytest.raises(Refused, match="on here, not on this machine"):
        apply(servers)


def test_an_uploaded_one_stays_uploaded(control: Control, found: dict[str, Any]) -> None:
    apply(control, "r.yaml")
    assert apply(control)[1].changes.is_empty
    found["modules"] = [str(Path.cwd() / "local.py")]
    with pytest.raises(RecipeError) as raised:
        apply(control)
    assert "the module local.py is imported" in str(raised.value.problems[0])


def test_several_hosts_get_an_upload(servers: Control, found: dict[str, Any]) -> None:
    beat(servers.store, "second")
    spec, _ = apply(servers)
    assert (spec.source.kind, spec.host, "PATH" in spec.env) == ("project", "", False)


def test_ignored_configuration_keeps_it_on_this_host_or_is_refused(
    servers: Control, found: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    beat(servers.store, "second")
    found["opened"] = [str(Path.cwd() / name) for name in ("shop.conf", "shop.egg-info/PKG-INFO")]
    with monkeypatch.context() as patch:
        patch.setattr(socket, "gethostname", lambda: "laptop")
        with pytest.raises(Refused, match=r"the import reads shop\.conf, which uploads leave out"):
            apply(servers)
    spec, _ = apply(servers)
    assert (spec.source.kind, spec.host) == ("path", "here")
    assert "`env_file`" in warning(apply(servers, "r.yaml")[1], "not uploaded: shop.conf;")


def test_an_agent_that_could_not_run_it_as_the_shell_does_is_no_single_host(
    servers: Control, monkeypatch: pytest.MonkeyPatch
) -> None:
    def is_single(control: Control = servers) -> bool:
        return application_hosts.read(control, "shop").is_single

    assert is_single()
    with monkeypatch.context() as patch:
        patch.setattr(os, "geteuid", lambda: 4711)
        assert not is_single()
    restricted = replace(servers.settings, allowed_sources=("project",))
    assert not is_single(replace(servers, settings=restricted))
    join_here(servers, boot_id="a clone with the same name")
    assert not is_single()
    join_here(servers, status=AgentStatus.STOPPED)  # it did not run in this home
    assert not is_single()


SETTINGS = """
import os
from pathlib import Path
BASE_DIR = Path(__file__).resolve().parent
SECRET_KEY = "x"
MEDIA_ROOT = BASE_DIR / "media"
THUMBNAILS = MEDIA_ROOT / "thumbnails"
STORAGES = {"default": {"BACKEND": "django.core.files.storage.FileSystemStorage", "OPTIONS": {"location": "private"}}}
LOCALE_PATHS = [BASE_DIR / "locale"]
SPOOL = os.environ["SHOP_SPOOL"]
ELSEWHERE_DIR = "/srv/shop"
"""
APPLICATION = """
import os, celery, django.utils.functional
os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
app = celery.Celery("shop", backend="cache+memory://")
app.conf.beat_schedule_filename = "beat.db"
DATABASE_URL = "sqlite:///shop.db"
lazy = django.utils.functional.SimpleLazyObject(lambda: os._exit(1))
class Config:
    reports = os.path.join(os.path.dirname(__file__), "reports")
@app.task
def add(): pass
"""


@pytest.mark.slow
def test_the_plan_of_an_upload_names_the_settings_that_point_into_the_copy(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = {"settings.py": SETTINGS, "shop.py": APPLICATION, "locale/de.po": "", "media/logo": ""}
    write(project, files | {"reports/.gitkeep": ""})
    monkeypatch.setenv("SHOP_SPOOL", str(project / "spool"))
    (recipe,) = python_flows.read("r.yaml")
    (text,) = (text for text in recipe.warnings if "point into a copy" in text)
    assert text.partition(": ")[2].partition(";")[0].split(", ") == [
        "beat_schedule_filename (beat.db)",
        "DATABASE_URL (shop.db)",
        "reports (reports)",
    ]


def planned(control: Control, selected: str = "") -> Plan:
    chosen = replace(control, settings=replace(control.settings, network=selected))
    (plan,) = applying.plan(chosen, python_flows.read("--celery shop", control=chosen))
    return plan


def test_it_is_applied_to_the_network_that_its_senders_use(
    control: Control, found: dict[str, Any]
) -> None:
    apply(control)
    staging = planned(control, "staging")
    assert staging.recipe.spec.name == "staging"
    assert warning(staging, "network shop also runs shop")
    found["description"] = structs.replace(TASKS, network="test", is_chosen=True)
    assert warning(planned(control, "staging"), "to network test, not to the selected staging")


def test_it_does_not_replace_a_selected_network_of_other_code(
    control: Control, found: dict[str, Any]
) -> None:
    stores.apply(control.store, structs.replace(stores.shop(), name="reports"))
    assert planned(control, "reports").recipe.spec.name == "shop"


def test_it_follows_its_renamed_network_and_a_recipe_is_refused(
    control: Control, found: dict[str, Any]
) -> None:
    apply(control)
    renaming.rename_network(control, "shop", "store")
    plan = planned(control)
    assert (plan.recipe.spec.name, plan.changes.is_empty) == ("store", True)
    (plan,) = applying.plan(control, python_flows.read("r.yaml", control=control))
    with pytest.raises(Refused, match="network shop was renamed to store: this adds a second"):
        applying.carry_out(control, [plan])


def test_it_keeps_the_network_that_was_named_after_its_launcher(
    control: Control, found: dict[str, Any]
) -> None:
    found["description"] = unnamed = structs.replace(TASKS, network="site", former_network="shop")
    assert planned(control).recipe.spec.name == "site"
    found["description"] = TASKS
    apply(control)
    found["description"] = unnamed
    assert planned(control).recipe.spec.name == "shop"


def test_versions_that_differ_from_the_pins_are_named(
    control: Control, found: dict[str, Any]
) -> None:
    Path("requirements.txt").write_text("celery\nsix==1.16.0\n")
    found["versions"] = {"celery": "5.7.0", "Six": "1.17.0"}
    assert "requirements.txt: six 1.16.0 (here 1.17.0);" in warning(
        apply(control)[1], "installed here"
    )


def with_task(network: str, task: str) -> Description:
    sockets = {"other-tasks": {"task": "other-tasks"}, "task": {"task": task}}
    return structs.replace(TASKS, network=network, processors={"celery": {"sockets": sockets}})


@pytest.mark.slow
def test_another_project_with_the_same_module_is_not_replaced(
    control: Control, found: dict[str, Any], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def enter(name: str, network: str, task: str) -> None:
        monkeypatch.chdir(write(tmp_path / name, {"requirements.txt": "celery\n"}))
        found["description"] = with_task(network, task)

    enter("billing", "billing", "billing.invoice")
    applying.carry_out(control, [planned(control)])
    enter("shop", "shop", "shop.mail")
    plan = planned(control)
    assert not [text for text in plan.warnings if "fire in both" in text]
    applying.carry_out(control, [plan])
    with pytest.raises((Refused, RecipeError), match="network billing may be another application"):
        planned(control, "billing")
    enter("reports", "shop", "reports.render")
    assert warning(planned(control), "lacks at least half of the tasks of network shop")
    enter("billing", "shop", "billing.remind")
    assert planned(control, "billing").recipe.spec.name == "billing"


def test_the_network_in_the_settings_of_django_also_gets_celery(
    control: Control, found: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    sockets = {"other-tasks": {"task": "other-tasks"}}
    django = Description(
        network="staging",
        is_chosen=True,
        default="default",
        processors={"default": {"sockets": sockets}},
    )

    def probe(source, *_):
        return Report(**found | {"description": django if source.django else TASKS})

    monkeypatch.setattr(applications, "probe", probe)
    (recipe,) = python_flows.read("--celery shop --django shop.settings", control=control)
    assert recipe.spec.name == "staging"


@pytest.mark.slow
def test_beat_stays_one_process_beside_a_shared_concurrency_and_a_canary(
    control: Control, found: dict[str, Any]
) -> None:
    beat = {"concurrency": 1, "sockets": {"other-tasks": {"task": "other-tasks"}}}
    found["description"] = structs.replace(
        TASKS, processors={**TASKS.processors, "celery-beat": beat}
    )
    everything = "{source: {project: ., celery: shop}, concurrency: 4}"
    Path("r.yaml").write_text(f"network: shop\nprocessors: {{all: {everything}}}")
    apply(control, "r.yaml")
    sizes = {item.name: item.concurrency for item in control.store.flows.spec("shop").processors}
    assert sizes == {"celery": 4, "celery-beat": 1}
    Path("shop.py").write_text("# a new version")
    (plan,) = applying.plan(control, python_flows.read("r.yaml", control=control))
    tried = canaries.with_canary(control, plan, 50)
    assert tried.canary.processors == ("celery",)
    assert tried.canary.untested == ("processor celery-beat is changed (source)",)
