"""A wait after a change of a processor ends when the workers run its new version."""

import pytest
from msgspec import structs

from flowctl.errors import TimedOut
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.states import DeploymentStatus, WorkerStatus
from flowctl.services.cluster import health, processors
from flowctl.services.control import Control
from tests.support import stores
from tests.support.inbox import TIMEOUT

NAMES = [("shop", "parse")]


@pytest.fixture
def control(control: Control) -> Control:
    """A control with the processor `parse` deployed on one agent."""
    spec = stores.shop(processors=(stores.processor("parse", "rows"),), plugs=())
    stores.apply(control.store, spec)
    stores.beat(control.store, "h1")
    step = Create(
        network="shop", processor="parse", agent="h1", deployment="parse.deploy1", concurrency=1
    )
    assert control.store.fleet.place([step], term=None) == []
    return control


def serve(control: Control, pid: int, generation: int, requested_restarts: int) -> None:
    """Report that the worker runs a version, and that its deployment changed meanwhile."""
    for status in (DeploymentStatus.UPDATING, DeploymentStatus.RUNNING):
        control.store.fleet.report("parse.deploy1", "shop", status)
    control.store.fleet.beat_worker(
        WorkerBeat(
            name="h1.shop.parse.worker.1", network="shop", processor="parse", deployment="parse.deploy1", agent="h1",
            pid=pid, executors=1, busy=0, restarts=0, cpu_percent=0.0, memory=0, commit="", reason="",
            status=WorkerStatus.RUNNING, generation=generation, requested_restarts=requested_restarts,
        )
    )  # fmt: skip


def refuse_old(control: Control, since: health.Before) -> None:
    """Check that a wait goes on while the old version serves."""
    with pytest.raises(TimedOut, match="the workers of parse are being replaced"):
        health.await_processors(control, NAMES, since=since, timeout=0.01)


def test_a_restart_is_complete_when_another_process_serves(control: Control) -> None:
    serve(control, 1, generation=1, requested_restarts=0)
    since = health.before(control)
    processors.restart(control, "parse")
    # Reports of the change before this one may arrive late.
    serve(control, 1, generation=1, requested_restarts=0)
    refuse_old(control, since)
    serve(control, 2, generation=1, requested_restarts=1)
    assert health.await_processors(control, NAMES, since=since, timeout=TIMEOUT)


def test_changed_code_is_complete_when_its_executors_serve(control: Control) -> None:
    serve(control, 1, generation=1, requested_restarts=0)
    since = health.before(control)
    changed = structs.replace(stores.processor("parse", "rows"), env={"A": "1"})
    stores.apply(control.store, stores.shop(processors=(changed,), plugs=()))
    refuse_old(control, since)
    serve(control, 1, generation=2, requested_restarts=0)
    assert health.await_processors(control, NAMES, since=since, timeout=TIMEOUT)


def test_a_worker_of_an_unknown_version_is_awaited_until_it_is_replaced(control: Control) -> None:
    serve(control, 1, generation=-1, requested_restarts=-1)
    since = health.before(control)
    processors.restart(control, "parse")
    serve(control, 1, generation=-1, requested_restarts=-1)
    refuse_old(control, since)
    serve(control, 2, generation=-1, requested_restarts=-1)
    assert health.await_processors(control, NAMES, since=since, timeout=TIMEOUT)
