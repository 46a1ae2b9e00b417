"""Which apps of a host would not work with this release, found by real builds and executors."""

import os
import sys
import sysconfig
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from agentd import upgrade_check
from agentd.host import cache_use
from agentd.host.cache_use import AgentClaims, DeploymentClaims
from agentd.supervisor.cache_keeper import claims_file
from flowctl.model.networks.flow import (
    DeploymentSpec,
    NetworkSpec,
    ProcessorSpec,
    SocketSpec,
    Source,
    SourceKind,
)
from flowctl.model.states import DeploymentStatus
from flowctl.services.control import Control
from tests.support import stores
from tests.support.wheels import wheel

pytestmark = pytest.mark.slow

OWN = f"{sys.version_info.major}.{sys.version_info.minor}"


@pytest.fixture
def control(control: Control) -> Control:
    """Its apps keep the user of the test, as they write into its folder."""
    return replace(control, settings=replace(control.settings, app_users=(f"*={os.geteuid()}",)))


def apply(control: Control, statement: str = "", *, is_placed: bool = True, **fields: Any) -> None:
    """Store `shop/price`, whose module begins with a statement."""
    agent = control.settings.agent
    stores.beat(control.store, agent)
    placed = DeploymentSpec(name="price.here", processor="price", agent=agent, concurrency=1)
    source = Source(kind=SourceKind.CODE, code=f"{statement}\ndef total(x): return x\n")
    processor = ProcessorSpec(
        name="price",
        sockets=(SocketSpec(name="total", task="total"),),
        **{"source": source, **fields},
    )
    deployments = (placed,) if is_placed else ()
    stores.apply(
        control.store, NetworkSpec(name="shop", processors=(processor,), deployments=deployments)
    )


def messages(control: Control, earlier: str = "3.11") -> list[str]:
    return [error.message for error in upgrade_check.check(control, earlier)]


def test_the_packages_of_an_app_are_built_and_imported(
    control: Control, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(tmp_path / "wheels"))
    (tmp_path / "wheels").mkdir()
    apply(control, f"import tinypkg; open('{tmp_path}/imported', 'w')", requirements=("tinypkg",))

    (error,) = upgrade_check.check(control, "3.11")
    assert error.message.startswith(f"shop/price would not work on Python {OWN}: installing")
    assert "tinypkg" in error.message
    assert 'python="3.11"' in error.remedy

    wheel(tmp_path / "wheels")
    assert messages(control) == []
    assert (tmp_path / "imported").exists()


def test_code_is_imported_only_if_it_moves_to_another_python(control: Control) -> None:
    apply(control, "import cgi")
    (message,) = messages(control)
    assert "No module named 'cgi'" in message
    assert messages(control, OWN) == []


WITH_HOOKS = {
    "app": """
from flowctl import App
app = App("shop")
app.on_start(lambda: note("start"))
app.on_stop(lambda: note("stop"))
@app.task
def total(x): return x
""",
    "celery": """
from celery import Celery, signals
app = Celery("shop")
for name in ("celeryd_init", "worker_init", "worker_ready", "worker_process_init", "worker_shutdown"):
    getattr(signals, name).connect(lambda name=name, **_: note(name), weak=False)
@app.task(name="total")
def total(x): return x
""",
}


@pytest.mark.parametrize("kind", WITH_HOOKS)
def test_no_hook_runs_beside_the_running_app(control: Control, tmp_path: Path, kind: str) -> None:
    notes = tmp_path / "notes"
    note = f"def note(text): print(text, file=open('{notes}', 'a'), flush=True)\nnote('import')"
    (tmp_path / "hooked.py").write_text(note + WITH_HOOKS[kind])
    named = {"celery": "hooked:app"} if kind == "celery" else {"module": "hooked"}
    source = Source(kind=SourceKind.PATH, path=str(tmp_path), **named)
    apply(control, source=source, env={"PYTHONPATH": sysconfig.get_path("purelib")})

    assert messages(control) == []
    assert notes.read_text() == "import\n"


def test_the_remedy_names_the_flowctl_that_fits_the_database(control: Control) -> None:
    apply(control, "import cgi")
    (error,) = upgrade_check.check(control, "3.11")
    assert "apply changes with this flowctl" in error.remedy


def test_a_processor_that_has_failed_already_is_no_obstacle(control: Control) -> None:
    apply(control, "import cgi")
    control.store.fleet.report("price.here", "shop", DeploymentStatus.ERROR, "no luck")
    assert messages(control) == []


def test_a_stopped_processor_is_checked_where_it_ran(control: Control) -> None:
    apply(control, "import cgi", is_placed=False)
    assert messages(control) == []

    (processor,) = control.store.flows.processors("shop")
    claims = AgentClaims({"shop/price.here": DeploymentClaims(processor=processor.id)})
    cache_use.write_claims(claims_file(control.settings, control.settings.agent), claims)
    assert len(messages(control)) == 1


@pytest.mark.parametrize("is_path", [False, True])
def test_a_python_that_executors_no_longer_support_is_refused(
    control: Control, tmp_path: Path, is_path: bool
) -> None:
    (tmp_path / "python3.10").touch(0o755)
    (tmp_path / "python").symlink_to("python3.10")
    apply(control, python=str(tmp_path / "python") if is_path else "3.10")

    (error,) = upgrade_check.check(control, OWN)
    assert "Python 3.10" in error.message
    assert error.remedy.startswith("use Python 3.11 or newer;")
