"""Work that is due and does not complete is a problem with an alert; work that may wait is none."""

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.broker.base import Depth
from flowctl.features.alerts.services import alerts
from flowctl.features.monitoring.jobs.alerts import AlertMonitor
from flowctl.features.monitoring.jobs.event_adaptors import Adaptors
from flowctl.features.monitoring.services import doctor, overview, status
from flowctl.features.monitoring.services.why import why
from flowctl.features.monitoring.text import overview as overview_text
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.cluster.fleet import CallReport, LongCall, QueueWait
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.networks.flow import SocketSpec, Track
from flowctl.model.networks.limits import Batch, PartitionLimit, Rate
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.states import CallStatus, DeploymentStatus, Desired, WorkerStatus
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.snapshot import Snapshot, SnapshotReader
from tests.support import stores

QUEUE = "shop.parse.rows"
CALL = "0123456789abcdef"
LINE = "shop.py:5 in rows: reply = session.get(url)"
HOUR = 3600


class Site:
    """A processor with one worker and one queue, whose reports and depth the test sets."""

    def __init__(self, control: Control, term: int) -> None:
        self.control = control
        self.term = term
        self.depth = Depth()
        self.changes: dict[str, Any] = {}
        self.lead()
        stores.beat(control.store, "h1")
        step = Create(network="shop", processor="parse", agent="h1", deployment="d1", concurrency=1)
        assert control.store.fleet.place([step], term=None) == []
        control.store.fleet.report("d1", "shop", DeploymentStatus.RUNNING)
        self.report(CallReport())

    def lead(self) -> None:
        adaptors = Adaptors(self.control, self.term)
        self.monitor = AlertMonitor(self.control, self, adaptors, self.term)

    def current(self) -> Snapshot:
        seen = SnapshotReader(self.control, FlowCache(self.control)).current()
        fields = {"running_concurrency": 1, "deployed_concurrency": 1} | self.changes
        processors = tuple(replace(item, **fields) for item in seen.fleet.processors)
        fleet = replace(seen.fleet, processors=processors)
        return replace(seen, fleet=fleet, depths={QUEUE: self.depth})

    def report(self, report: CallReport | None, busy: int = 0, reason: str = "") -> None:
        self.control.store.fleet.beat_worker(
            WorkerBeat(
                name="h1.shop.parse.worker.1", network="shop", processor="parse", deployment="d1",
                agent="h1", pid=7, executors=1, busy=busy, restarts=0, cpu_percent=0.0, memory=0,
                commit="", reason=reason, status=WorkerStatus.RUNNING, call_report=report,
            )
        )  # fmt: skip

    def run_call(self, since: datetime | None = None, ended: int = 0, **fields: Any) -> None:
        since = since or self.control.clock.now()
        call = LongCall(id=CALL, socket="parse.rows", since=since, line=LINE, **fields)
        self.report(CallReport(ended=ended, long_calls=(call,)), busy=1)

    def has_run(self, seconds: float, status: CallStatus = CallStatus.FINISHED) -> None:
        commit = stores.finished_commit(f"{status}{seconds}", duration=seconds, status=status)
        self.control.store.traffic.recorder.commit([commit])

    def hold(self, reason: HoldReason) -> None:
        call = HeldCall(
            message=stores.message("held"), socket=QUEUE, queue=QUEUE, reason=reason,
            since=self.control.clock.now(),
        )  # fmt: skip
        stores.hold(self.control.store, [call])
        self.depth = replace(self.depth, held=1)

    def stalls(self) -> list[str]:
        return [alert.sentence for alert in alerts.list_stalls(self.control)]

    def seconds_to_alert(self, most: int, each: Callable[[int], None] | None = None) -> int | None:
        """Let time pass in steps of half a minute, until the alert is raised."""
        for seconds in range(0, most + 1, 30):
            if each:
                each(seconds)
            self.monitor.run(self.control.clock.now())
            if self.stalls():
                return seconds
            self.control.clock.pass_(30)
        return None


Open = Callable[..., Site]


@pytest.fixture
def open_site(control: Control, declare: Callable[..., None], term: int) -> Open:
    def make(**spec: Any) -> Site:
        declare(parse=spec)
        return Site(control, term)

    return make


@pytest.mark.slow
@pytest.mark.parametrize(
    ("usual", "spec", "seconds", "words"),
    [
        (0.2, {}, 30, "takes unusually long (usually seconds at most)"),
        (0.2, {"timeout": HOUR}, 30, "takes unusually long"),
        (40.0, {}, 120, "takes unusually long (usually up to 40s)"),
        (None, {}, 60, "has no successful call on record"),
        (None, {"track": Track.ERRORS}, 60, "has no successful call on record"),
    ],
)
def test_a_long_call_is_a_notice_before_it_stalls(
    open_site: Open, usual: float | None, spec: dict[str, Any], seconds: int, words: str
) -> None:
    site = open_site(**spec)
    if usual:
        site.has_run(usual)

    def notes(age: int) -> list[str]:
        site.run_call(site.control.clock.now() - timedelta(seconds=age))
        summary = status.read(site.control)
        found = [note for note in summary.notes if CALL[:12] in note]
        assert summary.needs_attention == bool(found)
        return found

    assert notes(seconds - 1) == []
    (note,) = notes(seconds)
    assert note.startswith(f"shop/parse.rows {words}")
    assert f"at {LINE}; flowctl cancel {CALL[:12]}" in note

    items = overview_text.problems(overview.read(site.control, ""), retry_key="")
    (item,) = (item for item in items if words in item.line.text)
    assert (item.kind, item.name) == ("call", CALL[:12])


def test_calls_that_end_without_a_record_are_no_notice(open_site: Open) -> None:
    site = open_site(track=Track.ERRORS)
    site.run_call(site.control.clock.now() - timedelta(minutes=5), ended=3)
    assert not status.read(site.control).needs_attention


def test_a_hung_call_is_named_in_the_same_words_everywhere(open_site: Open) -> None:
    site = open_site()
    control = site.control
    site.has_run(0.2)
    site.run_call()
    site.depth = Depth(ready=50, unacked=1)
    assert site.seconds_to_alert(HOUR) == 60
    text = (
        "shop/parse is stalled (50 waiting, usually seconds at most):"
        f" call 0123456789ab of parse.rows has been running for 1m, at {LINE}"
    )
    assert site.stalls() == [text]
    (problem,) = status.read(control).problems
    assert problem.startswith(f"{text}; flowctl cancel 0123456789ab")
    assert [finding.text for finding in why(control, "parse")[1]][:1] == [text]
    assert text in [finding.text for finding in doctor.examine(control)]
    assert text in [finding.text for finding in overview.read(control).findings]

    site.report(CallReport(ended=1))
    site.monitor.run(control.clock.now())
    assert status.read(control).problems == ()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("usual", "waiting", "timeout", "expected"),
    [
        (0.2, 0, 0, 900),
        (400, 5, 0, 1200),
        (None, 5, 0, 600),
        (None, 5, 1200, 1260),
        (0.2, 5, 1200, 1260),
        (0.2, 0, 1200, 1260),
        (None, 0, 0, None),
    ],
)
def test_a_call_is_judged_by_its_task_and_by_what_waits(
    open_site: Open, usual: float | None, waiting: int, timeout: int, expected: int | None
) -> None:
    site = open_site(timeout=timeout)
    site.has_run(5000, CallStatus.CANCELLED)  # an earlier hung call is not usual
    if usual:
        site.has_run(usual)
    site.run_call()
    site.depth = Depth(ready=waiting, unacked=1)
    assert site.seconds_to_alert(1500) == expected


@pytest.mark.slow
@pytest.mark.parametrize("is_held", [False, True])
def test_the_backlog_of_a_paused_task_is_no_stall(open_site: Open, is_held: bool) -> None:
    site = open_site(
        sockets=(SocketSpec(name="rows", task="rows", limit=PartitionLimit(concurrency=1)),)
    )
    flows = site.control.store.flows
    if is_held:
        site.hold(HoldReason.FAIR)
    else:
        site.depth = Depth(ready=50)
    flows.pause_socket("shop", "parse.rows", paused=True)
    assert site.seconds_to_alert(1000) is None
    assert why(site.control, "parse")[1][0].text == "parse.rows is paused on request"
    flows.pause_socket("shop", "parse.rows", paused=False)
    assert site.seconds_to_alert(HOUR) is not None


def test_the_alert_about_a_deep_queue_names_the_pause(open_site: Open) -> None:
    site = open_site()
    site.current()
    site.control.store.flows.pause_socket("shop", "parse.rows", paused=True)
    site.depth = Depth(ready=20_000)
    site.seconds_to_alert(120)
    (deep,) = (alert for alert in alerts.list_alerts(site.control) if alert.rule == "queue-deep")
    assert "parse.rows is paused on request" in deep.sentence


def test_a_long_call_has_more_time_while_others_end(open_site: Open) -> None:
    site = open_site()
    site.has_run(0.2)
    site.depth = Depth(ready=50, unacked=1)
    began = site.control.clock.now()
    assert site.seconds_to_alert(HOUR, lambda seconds: site.run_call(began, ended=seconds)) == 900


def test_a_stream_is_judged_by_its_last_value(open_site: Open) -> None:
    site = open_site()
    site.has_run(0.2)
    site.depth = Depth(ready=5, unacked=1)
    assert site.seconds_to_alert(1000, lambda _: site.run_call(is_stream=True)) is None
    assert site.seconds_to_alert(HOUR) == 30
    assert "has yielded nothing for 1m" in site.stalls()[0]


def test_the_alert_outlasts_the_claim_of_the_call_and_a_change_of_the_leader(
    open_site: Open,
) -> None:
    site = open_site()
    site.has_run(0.2)
    site.run_call()
    site.depth = Depth(ready=1, unacked=1)
    assert site.seconds_to_alert(HOUR) == 60
    site.depth = Depth(ready=1)
    assert site.seconds_to_alert(0) == 0
    site.lead()
    assert site.seconds_to_alert(0) == 0


def test_calls_that_never_start_are_a_stall_with_the_reason_of_the_worker(open_site: Open) -> None:
    site = open_site()
    site.report(CallReport(ended=9), reason="the value store does not respond")
    site.depth = Depth(ready=2, unacked=1)
    assert site.seconds_to_alert(HOUR) == 300
    text = "shop/parse is stalled: none of 3 waiting calls has ended for 5m"
    assert site.stalls() == [f"{text}: the value store does not respond"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("reason", "is_running", "expected"),
    [
        (HoldReason.FAIR, False, 300),
        (HoldReason.LIMIT, True, 60),
        (HoldReason.LIMIT, False, None),
        (HoldReason.APPROVAL, False, None),
        (HoldReason.DEBOUNCE, False, None),
        (HoldReason.RETRY, False, None),
    ],
)
def test_held_calls_count_only_if_they_wait_for_other_calls(
    open_site: Open, reason: HoldReason, is_running: bool, expected: int | None
) -> None:
    limit = PartitionLimit(by="customer", concurrency=1)
    site = open_site(sockets=(SocketSpec(name="rows", task="rows", limit=limit),))
    site.has_run(0.2)
    site.hold(reason)
    if is_running:
        site.run_call()
    assert site.seconds_to_alert(600) == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    ("spec", "place", "has_alert"),
    [
        ({}, "held", True),
        ({"type": ProcessorType.APPROVAL}, "held", False),
        ({"type": ProcessorType.EVENT}, "held", False),
        ({"type": ProcessorType.EVENT}, "ready", True),
    ],
)
def test_open_approvals_and_waits_are_no_deep_or_growing_queue(
    open_site: Open, spec: dict[str, Any], place: str, has_alert: bool
) -> None:
    site = open_site(**spec)
    for count in range(30):
        site.depth = Depth(**{place: count * 1000})
        site.monitor.run(site.control.clock.now())
        site.control.clock.pass_(30)
    rules = {alert.rule for alert in alerts.list_alerts(site.control)}
    assert ("queue-growing" in rules) is ("queue-deep" in rules) is has_alert


def test_a_rate_limit_adds_its_interval(open_site: Open) -> None:
    site = open_site(rate=Rate(calls=1, per=600))
    site.depth = Depth(ready=5)
    assert site.seconds_to_alert(HOUR) == 900


def _paused(site: Site, _seconds: int) -> None:
    site.changes = {"requested_status": Desired.PAUSED}


def _building(site: Site, _seconds: int) -> None:
    site.changes = {"running_concurrency": 0}


def _delayed(site: Site, _seconds: int) -> None:
    site.depth = Depth(delayed=5)


def _working(site: Site, seconds: int) -> None:
    site.report(CallReport(ended=seconds))


def _filling_a_join(site: Site, seconds: int) -> None:
    site.depth = Depth(ready=1000 - seconds)


def _behind_a_full_queue(site: Site, _seconds: int) -> None:
    site.report(CallReport(waits_for_queue=True))


def _busy_with_an_old_worker(site: Site, _seconds: int) -> None:
    site.report(None, busy=1)


@pytest.mark.slow
@pytest.mark.parametrize(
    "state",
    [
        _paused, _building, _delayed, _working, _filling_a_join, _behind_a_full_queue,
        _busy_with_an_old_worker,
    ],
)  # fmt: skip
def test_time_in_which_work_moves_or_may_wait_does_not_count(
    open_site: Open, state: Callable[[Site, int], None]
) -> None:
    site = open_site()
    site.depth = Depth(ready=5)
    assert site.seconds_to_alert(600, lambda seconds: state(site, seconds)) is None
    site.changes.clear()
    site.depth = Depth(ready=1000)
    site.report(CallReport())
    assert site.seconds_to_alert(600) in (270, 300)


def test_time_without_measurements_does_not_count(open_site: Open) -> None:
    site = open_site()
    site.depth = Depth(ready=5)
    assert site.seconds_to_alert(0) is None
    site.control.clock.pass_(HOUR)
    assert site.seconds_to_alert(600) == 300


def test_a_hung_call_of_a_former_worker_is_found_by_its_record(open_site):
    site = open_site(
        sockets=(SocketSpec(name="rows", task="rows", limit=PartitionLimit(concurrency=1)),)
    )
    site.has_run(0.2)
    now = site.control.clock.now()
    running = stores.call(CALL, status=CallStatus.RUNNING, started_at=now, finished_at=None)
    site.control.store.traffic.recorder.begin([running])
    site.hold(HoldReason.LIMIT)
    assert site.seconds_to_alert(HOUR) == 60
    (sentence,) = site.stalls()
    assert f"call {CALL[:12]} of parse.rows has been running" in sentence


TWO_TASKS = tuple(SocketSpec(name=name, task="rows") for name in ("rows", "price"))
PRICE = "shop.parse.price"


def let_wait(site: Site, senders: dict[str, str], *calls: LongCall) -> Callable[[int], None]:
    """Let sockets wait for queues from now on, while calls of other tasks end."""
    now = site.control.clock.now()
    waits = tuple(
        QueueWait(queue=queue, sockets=(socket,), since=now) for socket, queue in senders.items()
    )
    site.depth = Depth(ready=5)
    report = CallReport(waits_for_queue=True, queue_waits=waits, long_calls=calls)
    return lambda seconds: site.report(replace(report, ended=seconds), busy=len(calls))


def test_a_wait_for_the_queue_of_a_paused_task_is_a_problem(open_site: Open) -> None:
    site = open_site(sockets=TWO_TASKS)
    report = let_wait(site, {"parse.rows": PRICE})
    site.control.store.flows.pause_socket("shop", "parse.price", paused=True)
    assert site.seconds_to_alert(600, report) == 60
    text = (
        "shop/parse is stalled: outputs of parse.rows have waited 1m for room in queue"
        " shop.parse.price: parse.price is paused on request"
    )
    assert status.read(site.control).problems == (f"{text}; flowctl resume shop/parse.price",)
    assert text in [finding.text for finding in why(site.control, "parse")[1]]
    site.control.store.flows.pause_socket("shop", "parse.price", paused=False)
    site.monitor.run(site.control.clock.now())
    assert site.stalls() == []


@pytest.mark.slow
def test_a_wait_for_a_slow_consumer_is_no_stall(open_site: Open) -> None:
    site = open_site(sockets=TWO_TASKS, timeout=HOUR)
    slow = LongCall(id=CALL, socket="parse.price", since=site.control.clock.now())
    report = let_wait(site, {"parse.rows": PRICE, "parse.price": QUEUE}, slow)
    assert site.seconds_to_alert(1200, report) is None


@pytest.mark.parametrize(
    ("senders", "cause"),
    [
        ({"parse.rows": QUEUE}, "its consumer waits for room in the same queue"),
        (
            {"parse.rows": PRICE, "parse.price": QUEUE},
            f"the consumers of {PRICE} and {QUEUE} wait for each other",
        ),
    ],
)
def test_a_cycle_of_full_queues_is_a_stall_also_without_plugs(
    open_site: Open, senders: dict[str, str], cause: str
) -> None:
    site = open_site(sockets=TWO_TASKS)
    assert site.seconds_to_alert(600, let_wait(site, senders)) == 60
    assert f"deadlock, {cause}; raise or remove the `max_length`" in site.stalls()[0]


def test_a_stream_that_keeps_the_executor_from_its_consumer_is_a_stall(open_site: Open) -> None:
    site = open_site(sockets=TWO_TASKS, timeout=HOUR)
    stream = LongCall(id=CALL, socket="parse.rows", since=site.control.clock.now(), is_stream=True)
    assert site.seconds_to_alert(600, let_wait(site, {"parse.rows": PRICE}, stream)) == 60
    assert "deadlock" in site.stalls()[0]


def test_a_wait_for_a_queue_does_not_excuse_a_hung_call(open_site: Open) -> None:
    site = open_site(sockets=TWO_TASKS)
    site.has_run(0.2)
    hung = LongCall(id=CALL, socket="parse.rows", since=site.control.clock.now())
    let_wait(site, {"parse.price": QUEUE}, hung)(0)
    assert site.seconds_to_alert(600) == 60
    assert f"call {CALL[:12]}" in site.stalls()[0]


@pytest.mark.slow
@pytest.mark.parametrize(("size", "expected"), [(5, 240), (20, 240), (40, 480)])
def test_a_batch_is_judged_by_whole_batches(open_site: Open, size: int, expected: int) -> None:
    site = open_site(sockets=(SocketSpec(name="rows", task="rows", batch=Batch(size=40)),))
    ended = stores.NOON + timedelta(seconds=80)
    one_of_twenty = stores.finished_commit("a", duration=4.0, finished_at=ended)
    site.control.store.traffic.recorder.commit([one_of_twenty])
    site.run_call(batch_size=size)
    site.depth = Depth(ready=50, unacked=size)
    assert site.seconds_to_alert(HOUR) == expected


def test_a_call_may_use_the_time_limit_that_its_worker_reports(open_site: Open) -> None:
    site = open_site()
    site.has_run(0.2)
    site.run_call(timeout=600)
    site.depth = Depth(ready=5, unacked=1)
    assert site.seconds_to_alert(HOUR) == 660
    assert "its limit is 10m" in site.stalls()[0]


@pytest.mark.slow
def test_the_rate_of_a_limit_may_delay_queued_calls(open_site: Open) -> None:
    limit = PartitionLimit(rate=Rate(calls=1, per=HOUR))
    site = open_site(sockets=(SocketSpec(name="rows", task="rows", limit=limit),))
    site.depth = Depth(ready=5)
    assert site.seconds_to_alert(900) is None


def test_the_usual_duration_follows_a_renaming(open_site: Open) -> None:
    site = open_site()
    site.control.store.renaming.processor("shop", "parse", "read")
    site.control.store.traffic.recorder.commit(
        [stores.finished_commit("short", socket="read.rows")]
    )
    site.control.store.renaming.processor("shop", "read", "parse")
    site.run_call()
    site.depth = Depth(ready=5, unacked=1)
    assert site.seconds_to_alert(300) == 60
