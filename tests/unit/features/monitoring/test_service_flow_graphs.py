"""What a network measures, from a real store and the embedded broker."""

from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest
from msgspec import structs

from flowctl.base.config.settings import load
from flowctl.broker.base import Depth
from flowctl.errors import InvalidInput, NotFound
from flowctl.features.graph.drawing import cards
from flowctl.features.monitoring.rules.build import VertexKind
from flowctl.features.monitoring.services import checks, flow_graphs, queue_rates
from flowctl.features.monitoring.services.card_numbers import CardMeter
from flowctl.features.monitoring.services.flow_graphs import GraphSelection
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.cluster.charts import Traffic, sent_metric
from flowctl.model.cluster.fleet import CallReport, LongCall
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import Sample, WorkerBeat
from flowctl.model.states import AgentStatus, CallStatus, ProcessorStatus, WorkerStatus
from flowctl.model.summaries import Trend
from flowctl.planning.health import Health
from flowctl.services.control import Control, open_control
from flowctl.services.queues import queues
from tests.support import stores
from tests.support.stores import (
    NOON,
    apply,
    beat,
    call,
    finished_commit,
    message,
    migrate,
    outgoing,
    shop,
)
from tests.support.stores import hold as hold_calls

PLUG = "parse.rows-store.save"
QUEUE = f"shop.{PLUG}"


class Noon:
    """A clock that stands."""

    def now(self):
        return NOON

    def monotonic(self) -> float:
        return 0.0


@pytest.fixture
def control(tmp_path: Path) -> Iterator[Control]:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, clock=Noon()) as control:
        migrate(control.store)
        apply(control.store, shop())
        whole = control.store.flows.topology("shop")
        control.broker.declare(queues.specs_of(whole.sockets, whole.plugs))
        yield control


def measure(control: Control) -> flow_graphs.Reading:
    return flow_graphs.measure(control, control.store.flows.topology("shop"))


def work(control: Control, count: int, *, name: str = "c", **fields: object) -> None:
    control.store.traffic.recorder.commit(
        [finished_commit(f"{name}{n}", **fields) for n in range(count)]
    )


def begin(control: Control) -> None:
    """Have one call end when the measured time began."""
    ended = NOON - timedelta(seconds=flow_graphs.SPAN)
    work(control, 1, name="first", socket="store.save", plug=PLUG, finished_at=ended)


def hold(control: Control, count: int) -> None:
    control.broker.publish([outgoing(f"m{n}", QUEUE) for n in range(count)])


def test_idle_flow_has_zero_rates(control: Control) -> None:
    found = measure(control)
    plug = found.overlay.plugs[PLUG]
    assert (plug.depth, plug.in_rate, plug.out_rate, plug.trend) == (0, 0.0, 0.0, Trend.STEADY)
    assert found.limit is None
    assert found.broker


def test_rates_come_from_the_calls_that_ended_lately(control: Control) -> None:
    work(control, 39, socket="store.save", plug=PLUG)
    begin(control)
    old = NOON - timedelta(minutes=5)
    work(control, 9, name="old", socket="store.save", plug=PLUG, received_at=old, finished_at=old)
    assert measure(control).overlay.plugs[PLUG].out_rate == pytest.approx(2.0)


def test_a_flow_that_has_just_begun_is_measured_since_then(control: Control) -> None:
    ended = [NOON - timedelta(seconds=left) for left in (2, 1)]
    for count, at in enumerate(ended):
        name = f"late{count}"
        work(control, 4, name=name, socket="store.save", plug=PLUG, finished_at=at, duration=0.0)
    assert measure(control).overlay.plugs[PLUG].out_rate == pytest.approx(4.0)


def test_arrival_rate_is_departure_rate_plus_queue_growth(control: Control) -> None:
    work(control, 19, socket="store.save", plug=PLUG)
    begin(control)
    hold(control, 15)
    at = NOON - timedelta(seconds=15)
    control.store.scheduling.sample(
        [Sample(at=at, kind="queue", object=QUEUE, metric="ready", value=0.0)]
    )
    plug = measure(control).overlay.plugs[PLUG]
    assert (plug.depth, plug.trend) == (15, Trend.GROWING)
    assert plug.in_rate == pytest.approx(2.0)


def test_failures_of_a_processor_are_counted(control: Control) -> None:
    work(control, 3, socket="store.save", plug=PLUG, status=CallStatus.FAILED)
    overlay = measure(control).overlay
    assert overlay.processors["store"].failures == 3
    assert overlay.processors["store"].desired == 2


def test_backlog_of_a_processor_with_zero_concurrency_is_reported(control: Control) -> None:
    hold(control, 5)
    found = measure(control)
    assert found.limit is not None
    assert (found.limit.processor, found.limit.reason) == ("store", "no executor runs, 5 waiting")
    assert found.overlay.processors["store"].limiting


def test_focus_keeps_nearby_vertices(control: Control) -> None:
    whole = control.store.flows.topology("shop")
    alone = flow_graphs.graph(whole, GraphSelection(focus="parse", hops=0))
    assert [vertex.name for vertex in alone.vertices] == ["parse"]
    both = flow_graphs.graph(whole, GraphSelection(VertexKind.SOCKET, focus="store", hops=1))
    assert {vertex.name for vertex in both.vertices} == {"parse.rows", "store.save"}


def test_unknown_focus_suggests_the_nearest_name(control: Control) -> None:
    whole = control.store.flows.topology("shop")
    with pytest.raises(NotFound) as caught:
        flow_graphs.graph(whole, GraphSelection(focus="prase"))
    assert caught.value.near == "parse"
    with pytest.raises(InvalidInput):
        flow_graphs.graph(whole, GraphSelection(focus="parse", hops=-1))


def test_a_queue_whose_calls_all_run_does_not_grow(control: Control) -> None:
    begin(control)
    before = {QUEUE: (NOON - timedelta(seconds=10), 0.0)}
    meter = flow_graphs.read_meter(control, control.store.flows.topology("shop"), before)
    plug = replace(meter, depths={QUEUE: Depth(unacked=2)}).read().overlay.plugs[PLUG]
    assert (plug.depth, plug.waiting, plug.trend) == (2, 0, Trend.STEADY)


def test_an_empty_queue_does_not_drain(control: Control) -> None:
    work(control, 19, socket="store.save", plug=PLUG)
    begin(control)
    at = NOON - timedelta(seconds=15)
    control.store.scheduling.sample(
        [Sample(at=at, kind="queue", object=QUEUE, metric="ready", value=15.0)]
    )
    (level,) = [
        queue_rate for queue_rate in queue_rates.list_rates(control) if queue_rate.name == QUEUE
    ]
    assert (level.ready, level.trend) == (0, Trend.STEADY)


def wait_in_join(control: Control, run: str, seconds: float) -> None:
    at = NOON - timedelta(seconds=seconds)
    slot = Slot(socket="shop.store.save", key=run, argument="a", message=message(run))
    record = call(
        run,
        socket="store.save",
        run_id=run,
        sent_at=at,
        received_at=at,
        started_at=None,
        finished_at=None,
    )
    control.store.traffic.joins.arrive(
        [Arrival(slot=slot, call=record, mode="zip", needs=("a", "b"))]
    )


def test_cards_have_all_held_work_and_recent_traffic(control: Control) -> None:
    hold(control, 7)
    stores.enqueue(control, [outgoing(f"d{n}", "shop.store.save.dead") for n in range(3)])
    control.store.timers.add(
        [outgoing("t", QUEUE, 60.0), *(outgoing(id_, QUEUE, 60.0, attempt=2) for id_ in "uv")]
    )
    wait_in_join(control, "old", 10)
    wait_in_join(control, "new", 1)
    control.store.scheduling.sample([
        Sample(at=NOON - timedelta(seconds=5), kind="queue", object=QUEUE, metric="traffic", value=40, traffic=Traffic(10.0, 40))
    ])  # fmt: skip
    overlay = CardMeter().measure(control, control.store.flows.topology("shop")).overlay
    for card in (overlay.processors["store"], overlay.sockets["store.save"]):
        assert (card.waiting, card.dead_letters, card.delayed, card.retrying, card.incomplete) == (
            7,
            3,
            1,
            2,
            1,
        )
        assert card.history[-3:] == pytest.approx((0.0, 4.0, 4.0), abs=0.2)
    assert overlay.processors["parse"].dead_letters == 0


@pytest.mark.parametrize(
    ("status", "words"),
    [(AgentStatus.RUNNING, "working"), (AgentStatus.SUSPECT, "agent is silent")],
)
def test_a_card_trusts_the_report_of_a_worker_only_while_its_agent_responds(
    control: Control, status: AgentStatus, words: str
) -> None:
    store, where = control.store, {"network": "shop", "processor": "store", "agent": "h1"}
    beat(store, "h1")
    store.fleet.place([Create(**where, deployment="d", concurrency=2)], term=None)
    store.fleet.beat_worker(
        WorkerBeat(
            name="w", deployment="d", **where, pid=1, executors=2, busy=1, restarts=0, cpu_percent=0.0,
            memory=0, commit="", reason="", status=WorkerStatus.RUNNING,
        )
    )  # fmt: skip
    beat(store, "h1", status=status)
    overlay = CardMeter().measure(control, store.flows.topology("shop")).overlay
    for card in (overlay.processors["store"], overlay.sockets["store.save"]):
        assert words in (cards.state(card).wordings[0], cards.without_rate(card))


def test_calls_that_hang_are_not_blamed_on_the_host(control: Control) -> None:
    store, where = control.store, {"network": "shop", "processor": "store", "agent": "h1"}
    beat(store, "h1")
    store.fleet.place([Create(**where, deployment="d", concurrency=2)], term=None)
    running = Health(status=ProcessorStatus.RUNNING, deployed=2, running=2)
    store.flows.record_health({("shop", "store"): running})
    hanging = LongCall(id="c", socket="store.save", since=NOON - timedelta(seconds=15))
    store.fleet.beat_worker(
        WorkerBeat(
            name="w", deployment="d", **where, pid=1, executors=2, busy=2, restarts=0, cpu_percent=0.0,
            memory=0, commit="", reason="", status=WorkerStatus.RUNNING,
            call_report=CallReport(ended=20, long_calls=(hanging,)),
        )
    )  # fmt: skip
    work(control, 19, socket="store.save", plug=PLUG, duration=0.01)
    begin(control)
    hold(control, 50)
    limit = measure(control).limit
    assert limit
    assert limit.reason.startswith("100% of 2 executors busy")
    assert "host" not in limit.advice


def test_joins_are_reported_after_a_failure_or_a_long_wait(control: Control) -> None:
    def reported() -> list[str]:
        return [
            found.text for found in checks.run(checks.observe(control)) if found.check == "joins"
        ]

    wait_in_join(control, "slow", 60)
    assert reported() == []
    wait_in_join(control, "broken", 8)
    work(control, 1, run_id="broken", status=CallStatus.FAILED)
    assert reported() == ["1 incomplete join at shop/store.save: a call of the same run failed"]
    wait_in_join(control, "forgotten", 400)
    assert reported()[1:] == ["1 incomplete join at shop/store.save: no value for 5m or more"]


@pytest.mark.parametrize(
    ("reason", "expected"),
    [
        (HoldReason.LIMIT, "holds 404 calls"),
        (HoldReason.FAIR, "404 waiting"),
        (HoldReason.APPROVAL, None),
    ],
)
@pytest.mark.slow
def test_held_calls_make_a_bottleneck_unless_they_await_a_person(
    control: Control, reason: HoldReason, expected: str | None
) -> None:
    health = Health(status=ProcessorStatus.RUNNING, deployed=2, running=2)
    control.store.flows.record_health({("shop", "store"): health})
    held = [
        HeldCall(message=message(f"h{n}"), socket="shop.store.save", queue=QUEUE, reason=reason, since=NOON)
        for n in range(404)
    ]  # fmt: skip
    hold_calls(control.store, held)
    reading = measure(control)
    assert reading.overlay.plugs[PLUG].waiting == 404
    if expected:
        assert reading.limit.processor == "store"
        assert reading.limit.reason.endswith(expected)
    else:
        assert reading.limit is None


def test_a_card_and_its_line_have_one_count_of_held_calls(control: Control) -> None:
    meter = CardMeter()
    for count in (1, 2):
        held = HeldCall(
            message=message(f"h{count}"),
            socket="shop.store.save",
            queue=QUEUE,
            reason=HoldReason.LIMIT,
            since=NOON,
        )
        hold_calls(control.store, [held])
        overlay = meter.measure(control, control.store.flows.topology("shop")).overlay
        (wait,) = overlay.sockets["store.save"].waits
        assert wait.count == overlay.plugs[PLUG].waiting == count


def test_sends_share_the_rate_of_their_receiver_and_only_a_single_one_has_its_backlog(
    control: Control,
) -> None:
    whole = control.store.flows.topology("shop")
    ids = {socket.name: socket.id for socket in whole.sockets}
    queue = "shop.store.save"
    work(control, 40, socket="store.save", finished_at=NOON - timedelta(seconds=flow_graphs.SPAN))
    counts = {"traffic": 40, sent_metric(ids["parse.rows"]): 30, sent_metric(ids["parse.tick"]): 5}
    control.store.scheduling.sample(
        [Sample(at=NOON, kind="queue", object=queue, metric=m, value=n) for m, n in counts.items()]
    )
    control.broker.publish([outgoing(f"m{n}", queue) for n in range(7)])
    sends = (("parse.rows", "store.save"), ("parse.tick", "store.save"))
    lines = CardMeter().measure(control, structs.replace(whole, sends=sends)).overlay.plugs
    names = ("parse.rows sends store.save", "parse.tick sends store.save", "parse sends store")
    assert [(lines[name].out_rate, lines[name].waiting) for name in names] == [
        (1.5, 0), (0.25, 0), (1.75, 0)
    ]  # fmt: skip
    lines = CardMeter().measure(control, structs.replace(whole, sends=sends[:1])).overlay.plugs
    assert lines[names[0]].waiting == 7
