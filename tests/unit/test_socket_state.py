"""Every reason why a socket does not run reaches every reader, as its traits declare."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import timedelta

import pytest
from msgspec.structs import replace

from flowctl.features.alerts.services import alerts
from flowctl.features.graph.drawing import cards
from flowctl.features.graph.views.state_panel import Selected
from flowctl.features.monitoring.rules import queue_waits
from flowctl.features.monitoring.rules.stalls import NO_CALL
from flowctl.features.monitoring.services import doctor, queue_rates, status
from flowctl.features.monitoring.services.card_numbers import CardMeter
from flowctl.features.monitoring.services.task_loads import TaskMeter
from flowctl.features.monitoring.services.why import why
from flowctl.model.cluster.fleet import CallReport, QueueWait
from flowctl.model.networks.flow import Processor, SocketSpec, Source, SourceKind
from flowctl.model.networks.limits import Rate, Scale
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.networks.schedule import Schedule
from flowctl.model.states import DeploymentStatus, Desired
from flowctl.planning import socket_state
from flowctl.planning.socket_state import Effect, Obstacle, Reason
from flowctl.services.calls import schedules
from flowctl.services.cluster import health
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.waits import waits
from flowctl.tui.core.targets import Target
from schedulerd.fleet.autoscale import Autoscaler
from schedulerd.schedules.cron import Cron
from tests.support import stores
from tests.support.scheduler_fixtures import clock, control, term
from tests.unit.features.alerts.jobs.test_alerts import alarms_of
from tests.unit.services.test_service_blocked_messages import QUEUE, declare, look, request, serve

__all__ = ["clock", "control", "term"]

SOCKET = "p.do"
HEALTHY = {
    "source": Source(kind=SourceKind.CODE, code="def do(x): return x"),
    "scale": Scale(min=1, max=5, queue=2),
    "sockets": (SocketSpec(name="do", task="do", schedule=Schedule(every=10)),),
}
NEEDS_TWO = {"concurrency": 2, "scale": Scale(min=2, max=5, queue=2)}


@dataclass(frozen=True)
class Cause:
    """How a running processor gets a reason, and the sentence that describes it."""

    sentence: str
    spec: Mapping[str, object] = field(default_factory=dict)
    act: Callable[[Control], object] = lambda _control: None


CAUSES = {
    Reason.SOCKET_PAUSED: Cause(
        "p.do is paused on request; flowctl resume shop/p.do",
        act=lambda control: control.store.flows.pause_socket("shop", SOCKET, paused=True),
    ),
    Reason.DISABLED: Cause(
        "p is disabled (`enabled: false`); change the recipe and apply it", {"enabled": False}
    ),
    Reason.STOPPED: Cause("p is stopped on request; flowctl start p", act=request(Desired.STOPPED)),
    Reason.PROCESSOR_PAUSED: Cause(
        "p is paused on request; flowctl start p", act=request(Desired.PAUSED)
    ),
    Reason.GATE_CLOSED: Cause(
        "gate p is closed; flowctl gate open p",
        {"type": ProcessorType.GATE},
        lambda control: control.store.flows.set_gate("shop", "p", closed=True),
    ),
    Reason.SCALED_TO_ZERO: Cause(
        "p is scaled to concurrency 0; flowctl scale p=1", {"concurrency": 0, "scale": None}
    ),
    Reason.IN_ERROR: Cause(
        "shop/p is in error, concurrency 1 of 2: p.deploy1 on h1: no smtp;"
        " flowctl show processor shop/p",
        NEEDS_TWO,
        lambda control: control.store.fleet.report(
            "p.deploy1", "shop", DeploymentStatus.ERROR, "no smtp"
        ),
    ),
    Reason.NOT_READY: Cause("shop/p is running, concurrency 1 of 2", NEEDS_TWO),
    Reason.RATE_LIMITED: Cause(
        "the rate limit of p allows 1/s; raise `rate` in its recipe and apply it",
        {"rate": Rate(calls=1)},
    ),
}


@dataclass(frozen=True)
class Case:
    """A socket with a schedule, autoscaling, waiting messages and an obstacle."""

    control: Control
    term: int
    healthy: Processor
    """Its processor before the obstacle."""
    obstacle: Obstacle

    @property
    def text(self) -> str:
        return self.obstacle.finding.text

    @property
    def effect(self) -> Effect:
        return self.obstacle.traits.effect

    @property
    def is_suspended(self) -> bool:
        return self.effect in (Effect.STOP, Effect.PAUSE)

    @property
    def is_requested(self) -> bool:
        return self.is_suspended or self.effect is Effect.HOLD

    @property
    def is_beside_status(self) -> bool:
        return self.is_requested and not self.obstacle.traits.is_in_status


def check_status(case: Case) -> None:
    summary = status.read(case.control)
    sentence = case.obstacle.finding.sentence
    assert f"9 messages waiting in {QUEUE}: {case.text}" in summary.notes
    assert (sentence in summary.notes) == case.is_beside_status
    assert (sentence in summary.problems) == (case.effect is Effect.FAULT)


def check_doctor(case: Case) -> None:
    assert any(case.text in finding.text for finding in doctor.examine(case.control))


def check_why(case: Case) -> None:
    _, findings = why(case.control, "shop/p")
    assert case.obstacle.finding in findings
    assert not any("p=+" in finding.remedy for finding in findings)


def check_queues(case: Case) -> None:
    (row,) = [row for row in queue_rates.list_rates(case.control) if row.name == QUEUE]
    assert (row.reason, row.is_paused) == (case.text, case.effect is Effect.PAUSE)


def check_graph(case: Case) -> None:
    topology = case.control.store.flows.topology("shop")
    reading = CardMeter().measure(case.control, topology)
    target, now = Target("socket", SOCKET, "shop"), case.control.clock.now()
    panel = Selected(target, topology, reading, None, lambda _action: "", now)
    shown = "\n".join(line.text for line in panel.lines(200))
    card = reading.overlay.sockets[SOCKET]
    is_named = case.effect is not Effect.DELAY  # cards measure whether calls wait for a rate
    assert (case.text in shown) == is_named
    assert (card.finding == case.text) == is_named
    if case.is_beside_status:
        assert cards.state(card).wordings == case.obstacle.traits.labels
        assert [task.verdict for task in TaskMeter().measure(case.control)] == [case.obstacle.label]


def check_waits(case: Case) -> None:
    pause = case.text if case.effect is Effect.PAUSE else ""
    assert waits.pause_of(case.control, QUEUE) == pause
    unserved = health.unserved_queue(case.control, QUEUE)
    assert unserved or not case.is_requested
    assert (unserved == case.text) == case.is_beside_status or case.effect is Effect.FAULT


def check_full_queue(case: Case) -> None:
    now = case.control.clock.now()
    wait = QueueWait(queue=QUEUE, sockets=(), since=now - timedelta(hours=1))
    (worker,) = case.control.store.fleet.workers()
    sender = replace(worker, call_report=CallReport(queue_waits=(wait,)))
    processor = case.control.store.flows.processor("p", "shop")
    consumer = queue_waits.QueueConsumer(
        processor=processor, socket=SOCKET, workers=[worker], is_stalled=False
    )
    stall = queue_waits.find_stall(case.healthy, [sender], lambda _queue: consumer, now)
    assert (stall is not None) == case.is_requested
    assert stall is None or stall.text.endswith(case.obstacle.finding.sentence)


def check_alerts(case: Case) -> None:
    control = case.control
    alerts.write(control, "[queue-deep]\nabove = 0\nhold = 0\n")
    monitor = alarms_of(control, case.term)
    for _ in range(int(NO_CALL / 50) + 3):
        monitor.run(control.clock.now())
        control.clock.pass_(50)
    sentences = {alert.rule: alert.sentence for alert in alerts.list_alerts(control)}
    assert case.text in sentences["queue-deep"]
    assert ("schedule-missed" in sentences) == (not case.is_suspended)
    assert bool(alerts.list_stalls(control)) == (not case.is_requested)


def check_autoscaling(case: Case) -> None:
    changed = Autoscaler(case.control, FlowCache(case.control)).run()
    assert bool(changed) == (case.effect is Effect.FAULT)


def check_schedules(case: Case) -> None:
    control = case.control
    (row,) = schedules.list_schedules(control)
    assert row.status == ("stopped" if case.is_suspended else "running")
    if case.is_suspended and case.is_beside_status:
        assert row.outlook.endswith(f"{case.obstacle.label}; {case.obstacle.finding.remedy}")
    cron = Cron(control, FlowCache(control), case.term)
    cron.fire(control.clock.now())
    control.clock.pass_(10)
    assert bool(cron.fire(control.clock.now())) == (not case.is_suspended)


READERS = (
    check_status,
    check_doctor,
    check_why,
    check_queues,
    check_graph,
    check_waits,
    check_full_queue,
    check_alerts,
    check_autoscaling,
    check_schedules,
)


@pytest.mark.slow
@pytest.mark.parametrize("check", READERS, ids=lambda check: check.__name__.removeprefix("check_"))
@pytest.mark.parametrize("reason", Reason, ids=lambda reason: reason.name.lower())
def test_each_reason_reaches_each_reader(
    control: Control, term: int, reason: Reason, check: Callable[[Case], None]
) -> None:
    cause = CAUSES[reason]
    declare(control, **HEALTHY)
    serve(control)
    healthy = health.live(control, control.store.flows.processor("p", "shop"))
    assert socket_state.find_obstacles(healthy, SOCKET) == []
    control.broker.publish([stores.outgoing(f"call{number}", QUEUE) for number in range(9)])
    declare(control, **{**HEALTHY, **cause.spec})
    cause.act(control)
    look(control)
    obstacle = socket_state.main_obstacle(control.store.flows.processor("p", "shop"), SOCKET)
    assert (obstacle.reason, obstacle.finding.sentence) == (reason, cause.sentence)
    check(Case(control, term, healthy, obstacle))


def test_a_stopped_processor_with_autoscaling_does_not_count_as_served(control: Control) -> None:
    declare(control, concurrency=0, scale=Scale(min=0, max=2))
    assert health.unserved_queue(control, QUEUE) == ""
    control.store.flows.request("shop", "p", Desired.STOPPED)
    assert health.unserved_queue(control, QUEUE).startswith("p is stopped")


def test_a_processor_that_is_paused_at_concurrency_0_has_no_fault(control: Control) -> None:
    declare(control, concurrency=0, scale=Scale(min=0, max=2))
    control.store.flows.request("shop", "p", Desired.PAUSED)
    processor = health.live(control, control.store.flows.processor("p", "shop"))
    (obstacle,) = socket_state.find_obstacles(processor)
    assert obstacle.reason is Reason.PROCESSOR_PAUSED
    assert health.check_processors(control, [("shop", "p")]).done


def test_an_alert_does_not_name_the_rate_limit_of_another_socket(
    control: Control, term: int
) -> None:
    limited = SocketSpec(name="mail", task="mail", rate=Rate(calls=1))
    declare(control, sockets=(SocketSpec(name="do", task="do"), limited))
    serve(control)
    look(control)
    control.broker.publish([stores.outgoing("a", QUEUE), stores.outgoing("b", "shop.p.mail")])
    alerts.write(control, "[queue-deep]\nabove = 0\nhold = 0\n")
    alarms_of(control, term).run(control.clock.now())
    limited_queues = [
        alert.object for alert in alerts.list_alerts(control) if "rate" in alert.sentence
    ]
    assert limited_queues == ["shop.p.mail"]
