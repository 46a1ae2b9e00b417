"""A wait ends with the reason when its goal cannot be reached, and only then."""

from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.errors import Refused, TimedOut
from flowctl.model.cluster.placement import Create, Retire
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.networks.flow import DeploymentSpec
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired, WorkerStatus
from flowctl.planning.placement import plan
from flowctl.planning.shortage import MAKING_ROOM
from flowctl.services import waiting
from flowctl.services.calls import calls
from flowctl.services.calls.stalled_calls import StallWatch
from flowctl.services.cluster import health, processors
from flowctl.services.control import Control
from flowctl.services.networks import sockets
from schedulerd.fleet.fleet_health import write_health
from tests.support import stores

PLACE = {"network": "shop", "processor": "parse", "agent": "h1", "deployment": "parse.deploy1"}


@pytest.fixture(autouse=True)
def _no_grace(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting, "GRACE", 0.0)
    monkeypatch.setattr(health, "_RECONNECT", 1e-9)


def apply(control: Control, *pinned: DeploymentSpec, **fields: Any) -> None:
    parse = replace(stores.processor("parse", "rows"), **fields)
    stores.apply(control.store, stores.shop(processors=(parse,), plugs=(), deployments=pinned))


def schedule(control: Control) -> None:
    """Do what the leading scheduler does."""
    control.store.scheduling.acquire("s1", 600.0)
    placement = plan(control.store.fleet.snapshot())
    control.store.fleet.place(placement.steps, term=None)
    write_health(control, control.store.fleet.snapshot(), placement.unplaced)


def serve(control: Control, status: WorkerStatus = WorkerStatus.RUNNING, reason: str = "") -> None:
    stores.beat(control.store, "h1")
    control.store.fleet.place([Create(**PLACE, concurrency=1)], term=None)
    control.store.fleet.report("parse.deploy1", "shop", DeploymentStatus.RUNNING)
    control.store.fleet.beat_worker(
        WorkerBeat(
            **PLACE, name="w", pid=2, executors=1, busy=0, restarts=0, cpu_percent=0.0, memory=0,
            commit="", reason=reason, status=status, generation=1, requested_restarts=0,
        )
    )  # fmt: skip


def outcome(control: Control, since: health.Before = health.NOTHING_BEFORE) -> str:
    try:
        return health.await_network(control, "shop", since=since, timeout=0.001)
    except Refused as error:
        return f"refused: {error.message}"
    except TimedOut:
        return "waits"


def test_without_daemons(control: Control) -> None:
    apply(control)
    assert "; no active scheduler" in outcome(control)
    schedule(control)
    assert "; no running agent" in outcome(control)
    stores.beat(control.store, "h1")
    schedule(control)
    assert outcome(control) == "waits"


def test_without_room_unless_some_is_about_to_be_free(control: Control) -> None:
    apply(control, concurrency=1000)
    serve(control)
    schedule(control)
    assert outcome(control).startswith("refused: parse is running, concurrency 1 of 1000: needs")
    control.store.fleet.place([Retire(**PLACE)], term=None)
    schedule(control)
    assert outcome(control) == "waits"


def test_a_processor_that_no_longer_fits_its_agent_is_not_ready(control: Control) -> None:
    apply(control, labels={"gpu": "yes"})
    apply(control)
    serve(control)
    assert outcome(control) == "parse: running"
    apply(control, labels={"gpu": "yes"})
    assert outcome(control).startswith("refused: parse is being moved; no active scheduler")
    schedule(control)
    control.store.fleet.finish("parse.deploy1", "shop")
    schedule(control)
    assert outcome(control).endswith("no agent has label gpu=yes")


def test_pinned_to_an_absent_agent(control: Control) -> None:
    apply(control, DeploymentSpec(name="d", processor="parse", agent="h2"))
    stores.beat(control.store, "h1")
    schedule(control)
    assert outcome(control).endswith("; there is no agent h2")
    stores.beat(control.store, "h2")
    assert outcome(control) == "waits"
    control.store.fleet.mark_agents(["h2"], AgentStatus.LOST, term=1)
    assert "; agent h2 is lost: no heartbeat" in outcome(control)


def test_a_worker_without_its_broker(control: Control) -> None:
    apply(control)
    serve(control, WorkerStatus.UNREACHABLE, "connection refused")
    with pytest.raises(Refused, match="its worker cannot work: connection refused"):
        health.await_network(control, "shop", timeout=60)


def test_an_error_counts_for_the_version_that_it_concerns(control: Control) -> None:
    apply(control)
    serve(control)
    report = control.store.fleet.report
    report("parse.deploy1", "shop", DeploymentStatus.ERROR, "no x", 1)
    processors.restart(control, "parse")
    assert outcome(control) == "waits"
    report("parse.deploy1", "shop", DeploymentStatus.ERROR, "no x", 2)
    assert outcome(control).endswith("is in error: parse.deploy1 on h1: no x")
    processors.request(control, "parse", Desired.PAUSED)
    assert "is in error" in outcome(control)


def test_a_queue_needs_its_consumer(control: Control) -> None:
    apply(control)
    serve(control)
    schedule(control)
    state = waiting.ConditionState(False, "1 message")
    assert health.with_consumer(control, "shop.parse.rows", state) == state
    assert health.with_consumer(control, "shop.parse.rows.dead", state).is_blocked
    processors.request(control, "parse", Desired.PAUSED)
    control.store.fleet.report("parse.deploy1", "shop", DeploymentStatus.PAUSED)
    found = health.with_consumer(control, "shop.parse.rows", state)
    assert (found.is_blocked, found.sentence) == (True, "1 message; parse is paused")


def test_a_call_needs_a_processor_that_can_run(control: Control) -> None:
    apply(control)
    schedule(control)
    (sent,) = calls.send(control, sockets.find(control, "parse.rows"), [calls.json_payload("1")])
    watch = StallWatch(control)
    watch.check_call(sent)
    with pytest.raises(Refused, match=r"stays queued: parse is pending.*there is no agent"):
        watch.check_call(sent)
    processors.request(control, "parse", Desired.PAUSED)
    watch.check_call(sent)
    watch.check_call(sent)


def test_transient_obstacle_does_not_end_a_wait(control: Control) -> None:
    blocked = waiting.ConditionState(False, "no agent", grace=600.0)
    states = iter([blocked, blocked, waiting.ConditionState(True, "ready")])
    assert waiting.until(lambda: next(states), control.clock) == "ready"


def test_a_wait_continues_while_the_scheduler_makes_room(control: Control) -> None:
    apply(control)
    stores.beat(control.store, "h1", slots=0)
    control.store.scheduling.acquire("s1", 600.0)
    snapshot = control.store.fleet.snapshot()
    (lack,) = plan(snapshot).unplaced

    write_health(control, snapshot, [lack])
    assert outcome(control).startswith("refused: parse is pending")

    write_health(control, snapshot, [replace(lack, reason=f"{lack.reason}; {MAKING_ROOM}")])
    assert outcome(control) == "waits"


def test_a_deployment_that_is_retired_during_a_check_does_not_count_as_running(
    control, monkeypatch
):
    apply(control, labels={"gpu": "yes"})
    control.store.scheduling.acquire("s1", 600.0)
    serve(control)
    read_status = health.live

    def read_before_the_scheduler(*arguments):
        status = read_status(*arguments)
        control.store.fleet.place([Retire(**PLACE)], term=None)
        return status

    monkeypatch.setattr(health, "live", read_before_the_scheduler)

    assert not health.check_network(control, "shop").done
