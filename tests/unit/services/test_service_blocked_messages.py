"""Whatever keeps messages waiting for longer than their turn is named in every view of their queue."""

from collections.abc import Callable

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.features.monitoring.services import overview, queue_rates, status
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.networks.flow import NetworkSpec, SocketSpec
from flowctl.model.networks.limits import QueueLimits, Rate
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.states import DeploymentStatus, Desired, WorkerStatus
from flowctl.output.presenters import kinds
from flowctl.output.presenters.selection import Selection
from flowctl.planning.health import Health
from flowctl.services.cluster import health
from flowctl.services.control import Control
from flowctl.services.queues import queues
from flowctl.services.waits import blocked_messages
from tests.support import stores

QUEUE = "shop.p.do"
Act = Callable[[Control], object]


def declare(control: Control, **fields: object) -> None:
    """Make a network of one processor."""
    spec = NetworkSpec(name="shop", processors=(stores.processor("p", "do", **fields),))
    stores.apply(control.store, spec)
    queues.declare(control, queues.specs_of(control.store.flows.sockets(), []))


def serve(control: Control, busy: int = 0) -> None:
    """Have a worker serve it on one cpu."""
    stores.beat(control.store, "h1")
    step = Create(network="shop", processor="p", agent="h1", deployment="p.deploy1", concurrency=1)
    assert control.store.fleet.place([step], term=None) == []
    control.store.fleet.report("p.deploy1", "shop", DeploymentStatus.RUNNING, "")
    control.store.fleet.beat_worker(
        WorkerBeat(
            name="h1.shop.p.worker.1", network="shop", processor="p", deployment="p.deploy1",
            agent="h1", pid=1, executors=1, status=WorkerStatus.RUNNING, busy=busy, restarts=0,
            cpu_percent=0.0, memory=0, commit="", reason="",
        )
    )  # fmt: skip


def look(control: Control) -> None:
    """Write how the processor is, as the leading scheduler does."""
    found = {
        (processor.network, processor.name): Health.of(processor)
        for processor in health.with_live_status(control, "")
    }
    control.store.flows.record_health(found)


def reason(control: Control) -> str:
    (row,) = [row for row in queues.list_with_orphans(control) if row.name == QUEUE]
    return blocked_messages.explain_queues(control, [row])[0].reason


def request(desired: Desired) -> Act:
    return lambda control: control.store.flows.request("shop", "p", desired)


def close_gate(control: Control) -> None:
    declare(control, type=ProcessorType.GATE)
    control.store.flows.set_gate("shop", "p", closed=True)


LIMITED = (SocketSpec(name="do", task="do", queue=QueueLimits(max_length=2)),)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("act", "why"),
    [
        (request(Desired.PAUSED), "p is paused on request"),
        (request(Desired.STOPPED), "p is stopped on request"),
        (close_gate, "gate p is closed"),
        (lambda control: declare(control, enabled=False), "p is disabled (`enabled: false`)"),
        (lambda control: declare(control, concurrency=0), "p is scaled to concurrency 0"),
        (lambda control: declare(control, concurrency=2), "p is running, concurrency 1 of 2"),
        (lambda control: declare(control, rate=Rate(calls=1)), "the rate limit of p allows 1/s"),
        (lambda control: declare(control, sockets=LIMITED), "no consumer; the queue is full (2 messages)"),
        (lambda control: None, "no consumer"),
        (lambda control: stores.apply(control.store, NetworkSpec(name="shop")), "socket or plug was"),
    ],
)  # fmt: skip
def test_causes_of_blocked_messages_are_reported(control: Control, act: Act, why: str) -> None:
    declare(control)
    serve(control)
    control.broker.publish([stores.outgoing(name, QUEUE) for name in "ab"])
    act(control)
    look(control)
    assert why in reason(control)
    table = kinds.page(control, "queue", Selection())
    assert [why in item["reason"] for item in table.items if item["name"] == QUEUE] == [True]
    (level,) = [
        queue_rate for queue_rate in queue_rates.list_rates(control) if queue_rate.name == QUEUE
    ]
    assert why in level.reason
    seen = status.read(control)
    assert any(why in note or "no consumer" in note for note in (*seen.notes, *seen.problems))
    shown = {finding.sentence for finding in overview.read(control).findings}
    assert shown == {*seen.notes, *seen.problems}


def test_an_empty_queue_has_no_reason(control: Control) -> None:
    control.broker.declare([QueueSpec(name=QUEUE)])
    declare(control, concurrency=0)
    assert reason(control) == ""


@pytest.mark.parametrize(("busy", "expected"), [(0, "no consumer"), (1, "all executors are busy")])
def test_worker_in_a_long_call_is_not_reported_as_missing(
    control: Control, busy: int, expected: str
) -> None:
    declare(control)
    serve(control, busy)
    control.broker.publish([stores.outgoing("a", QUEUE)])
    look(control)
    assert reason(control) == expected
