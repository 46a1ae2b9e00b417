"""Due times while the previous run lasts, and backfills."""

from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace

from flowctl.broker.base import QueueSpec
from flowctl.errors import Denied, InvalidInput, NotFound, Refused
from flowctl.features.monitoring.jobs.skipped_times import skipped_readings
from flowctl.features.monitoring.services import checks
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Message
from flowctl.model.calls.values import Value
from flowctl.model.cluster.access import Role, Token
from flowctl.model.cluster.reports import Fire
from flowctl.model.networks.flow import SocketSpec
from flowctl.model.networks.locks import Lock
from flowctl.model.networks.schedule import Catchup, Overlap, PeriodSize, Schedule
from flowctl.model.states import CallStatus
from flowctl.planning.placement import plan
from flowctl.services import change_log
from flowctl.services.calls import backfills, due_outcomes, period_grids, period_sends, schedules
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.queues import queues
from flowctl.services.records import retention
from flowctl.services.repairs import handled_failures
from flowctl.services.runs import run_cancellations
from schedulerd.fleet.fleet_health import write_health
from schedulerd.schedules.cron import LONGEST, Cron
from tests.support import approvals, stores

QUEUE, SOCKET = "shop.parse.tick", "shop/parse.tick"
EVER = datetime(2000, 1, 1, tzinfo=UTC), datetime(2100, 1, 1, tzinfo=UTC)
EXCLUSIVE = [Overlap.SKIP, Overlap.QUEUE_ONE]


class Floor:
    """A schedule with its scheduler; the test plays the worker."""

    def __init__(self, control, clock, declare, term, *, fails_over):
        self.control, self.clock, self._declare, self._term = control, clock, declare, term
        self._fails_over, self._cron = fails_over, None
        control.broker.declare([QueueSpec(name=QUEUE)])

    def schedule(self, **fields):
        socket = SocketSpec(name="tick", task="tick", schedule=Schedule(**fields))
        self._declare(parse={"sockets": (socket,)})
        self.after(0)

    def after(self, seconds):
        self.clock.pass_(seconds)
        if self._fails_over or self._cron is None:
            self._cron = Cron(self.control, FlowCache(self.control), self._term)
        return self._cron.fire(self.clock.now())

    def rest(self):
        return self._cron.rest(self.clock.now())

    def take(self, status=CallStatus.FINISHED):
        messages = self.control.broker.peek(QUEUE, limit=20_000)
        self.control.broker.purge(QUEUE)
        for message in messages:
            self.record(message.id, message.run_id, status)
        return messages

    def record(self, call_id, run_id, status=CallStatus.FINISHED, **fields):
        if status in (CallStatus.RUNNING, CallStatus.WAITING):
            call = stores.call(call_id, run_id=run_id, status=status, finished_at=None, **fields)
            self.control.store.traffic.recorder.begin([call])
        else:
            ended = {"status": status, "finished_at": self.clock.now()}
            outcome = stores.finished_commit(call_id, run_id=run_id, **ended)
            self.control.store.traffic.recorder.commit([outcome])

    def dues(self):
        return [message.due for message in self.take()]

    def notes(self):
        return [event.note for event in self.control.store.events.list(kind="schedule")]

    def notices(self):
        findings = checks.run(checks.observe(self.control))
        return [finding.text for finding in findings if finding.check == "schedules"]

    def backfill(self, start, end="", **options):
        control = self.control.for_user("cli")
        planned = backfills.plan(control, SOCKET, start, end, **options)
        backfills.submit(control, planned)
        return planned

    def outcomes(self):
        records = self.control.store.due_records.between(QUEUE, *EVER)
        return [record.outcome for record in records]


@pytest.fixture(params=["one leader", "a new leader each time"])
def floor(request, control, clock, declare, term):
    return Floor(control, clock, declare, term, fails_over=request.param != "one leader")


@pytest.fixture
def plain(control, clock, declare, term):
    return Floor(control, clock, declare, term, fails_over=False)


def test_runs_overlap_by_default(floor):
    floor.schedule(every=10)
    assert [floor.after(10) for _ in range(3)] == [1, 1, 1]


@pytest.mark.slow
@pytest.mark.parametrize("status", [None, CallStatus.RUNNING, CallStatus.RETRYING])
def test_skip_omits_due_times_while_a_run_is_queued_runs_or_is_retried(floor, status):
    floor.schedule(every=10, overlap=Overlap.SKIP, catchup=Catchup.ALL)
    assert floor.after(10) == 1
    (first,) = floor.take(status) if status else floor.control.broker.peek(QUEUE)
    assert [floor.after(10), floor.after(10)] == [0, 0]
    assert f"2026-03-10T12:00:20Z (overlap: skip; run {first.id} has not ended)" in str(
        floor.notes()
    )
    floor.control.broker.purge(QUEUE)
    floor.control.store.traffic.recorder.commit(
        [stores.finished_commit(first.id, run_id=first.id, attempt=2)]
    )
    assert [floor.after(5), floor.after(5)] == [0, 1]
    assert floor.dues() == ["2026-03-10T12:00:40+00:00"]


def test_queue_one_runs_the_latest_due_time_after_the_run(floor):
    floor.schedule(every=10, overlap=Overlap.QUEUE_ONE)
    floor.after(10)
    (first,) = floor.take(CallStatus.RUNNING)
    assert [floor.after(10) for _ in range(3)] == [0, 0, 0]
    assert floor.rest() < 1
    floor.record(first.id, first.id)
    assert floor.after(1) == 1
    assert floor.dues() == ["2026-03-10T12:00:40+00:00"]
    assert [floor.after(1), floor.after(1)] == [0, 0]
    assert floor.outcomes() == ["good", "skipped", "skipped", "good"]
    assert len(floor.notes()) == 2


def test_a_run_lasts_while_later_calls_run_but_not_while_a_value_waits_in_a_join(floor):
    floor.schedule(every=10, overlap=Overlap.SKIP)
    floor.after(10)
    (first,) = floor.take()
    floor.record("next", first.id, CallStatus.RUNNING)
    floor.record("joining", first.id, CallStatus.WAITING, started_at=None)
    assert floor.after(10) == 0
    floor.record("next", first.id)
    assert floor.after(10) == 1


def test_a_purged_run_does_not_block_the_schedule(floor):
    floor.schedule(every=10, overlap=Overlap.SKIP)
    assert [floor.after(10), floor.after(10)] == [1, 0]
    queues.purge(floor.control, QUEUE)
    assert floor.after(10) == 1


def test_a_run_lasts_while_a_worker_holds_its_first_message(floor):
    floor.schedule(every=10, overlap=Overlap.SKIP)
    floor.after(10)
    (first,) = floor.control.broker.peek(QUEUE)
    floor.control.broker.purge(QUEUE)
    assert [floor.after(10), floor.after(10)] == [0, 0]
    run_cancellations.cancel_run(floor.control, first.id)
    assert floor.after(10) == 1


@pytest.mark.slow
@pytest.mark.parametrize(("searched", "few"), [(1000, 1000), (1000, 0), (1, 0)])
def test_an_earlier_run_that_is_reopened_holds_the_schedule(floor, monkeypatch, searched, few):
    monkeypatch.setattr("flowctl.state.calls.runs.FEW_OPEN_CALLS", few)
    monkeypatch.setattr("schedulerd.schedules.overlap.NEWEST_RUNS", searched)
    floor.schedule(every=60, overlap=Overlap.SKIP)
    floor.after(60)
    (first,) = floor.take(CallStatus.FAILED)
    assert floor.after(60) == 1
    floor.take()
    floor.record("retry", first.id, CallStatus.RUNNING, replays=first.id)
    assert floor.after(60) == 0
    assert f"run {first.id} has not ended" in str(floor.notes())
    floor.record("retry", first.id)
    assert floor.after(60) == 1


@pytest.mark.parametrize("overlap", list(Overlap))
@pytest.mark.slow
def test_a_retry_warns_if_runs_of_a_schedule_would_overlap(plain, overlap):
    def warning(*messages):
        failed = plain.control.store.traffic.calls.find([message.id for message in messages])
        return handled_failures.retry_warning(plain.control, failed).partition(",")[0]

    plain.schedule(every=60, overlap=overlap)
    first, second = (plain.after(60) and plain.take(CallStatus.FAILED)[0] for _ in range(2))
    expected = "" if overlap is Overlap.ALLOW else "2 runs of the schedule parse.tick will overlap"
    assert (warning(first), warning(first, second)) == ("", expected)
    plain.after(60)
    assert warning(first) == expected


def test_status_names_a_schedule_that_an_approval_holds(plain):
    plain.schedule(every=10, overlap=Overlap.SKIP)
    plain.after(10)
    (first,) = plain.control.broker.peek(QUEUE)
    plain.control.store.traffic.approvals.arrive([approvals.request(first.id)])
    assert plain.notices() == []
    assert plain.after(10) == 0
    assert plain.notices() == [f"schedule parse.tick is held by run {first.id}"]


def test_status_names_a_schedule_that_a_run_has_held_for_long(plain):
    plain.schedule(every=600, overlap=Overlap.SKIP)
    plain.after(600)
    (first,) = plain.control.broker.peek(QUEUE)
    assert [plain.after(600) for _ in range(6)] == [0] * 6
    assert plain.notices() == []
    plain.after(600)
    assert plain.notices() == [f"schedule parse.tick is held by run {first.id}"]
    plain.take()
    assert plain.notices() == []


@pytest.mark.parametrize("overlap", EXCLUSIVE)
def test_a_run_whose_processor_has_no_agent_stays_open(plain, overlap):
    plain.schedule(every=10, overlap=overlap)
    fleet = plain.control.store.fleet.snapshot()
    write_health(plain.control, fleet, plan(fleet).unplaced)
    assert [plain.after(10) for _ in range(5)] == [1, 0, 0, 0, 0]


def test_a_pause_drops_the_waiting_run(floor):
    floor.schedule(every=10, overlap=Overlap.QUEUE_ONE)
    assert [floor.after(10), floor.after(10)] == [1, 0]
    floor.schedule(every=10, overlap=Overlap.QUEUE_ONE, paused=True)
    floor.take()
    floor.schedule(every=10, overlap=Overlap.QUEUE_ONE)
    assert floor.after(9) == 0
    assert floor.notes() == ["not run: the time 2026-03-10T12:00:20Z (the schedule was paused)"]


def test_another_overlap_does_not_shift_the_times(floor):
    floor.schedule(every=10)
    floor.after(7)
    floor.schedule(every=10, overlap=Overlap.SKIP)
    assert floor.after(3) == 1


@pytest.mark.parametrize("overlap", EXCLUSIVE)
@pytest.mark.slow
def test_catchup_runs_execute_sequentially(floor, overlap):
    floor.schedule(every=3600, overlap=overlap, catchup=Catchup.ALL)
    floor.after(3 * 3600)
    for hour in (13, 14, 15):
        assert floor.after(1) == 0
        assert floor.dues() == [f"2026-03-10T{hour}:00:00+00:00"]
        floor.after(1)
    assert floor.dues() == []


def test_a_backfill_runs_each_due_time_once(floor):
    floor.schedule(cron="@daily", timezone="Asia/Tokyo")
    floor.after(3 * 3600)
    assert floor.dues() == ["2026-03-11T00:00:00+09:00"]
    assert len(floor.backfill("2026-03-08", "2026-03-09").due) == 2
    assert floor.backfill("2026-03-08", "2026-03-09").due == []
    assert floor.after(1) == 2
    assert floor.dues() == ["2026-03-08T00:00:00+09:00", "2026-03-09T00:00:00+09:00"]
    floor.control.store.scheduling.expire(floor.clock.now() + timedelta(days=365))
    done = floor.backfill("2026-03-08", "2027-01-01")
    assert done.sentence == (
        "parse.tick: 1 due time queued (1 missing), 2026-03-10T00:00:00+09:00, 3 at once; "
        "left as they are: 3 good"
    )
    assert floor.after(1) == 1
    assert [entry.action for entry in change_log.history(floor.control)] == ["backfill"] * 2


@pytest.mark.slow
@pytest.mark.parametrize("overlap", EXCLUSIVE)
def test_a_backfill_runs_one_at_a_time_and_never_skips_the_present_time(floor, overlap):
    floor.schedule(cron="@daily", overlap=overlap)
    floor.backfill("2026-03-01", "2026-03-02")
    assert [floor.after(1), floor.after(9)] == [1, 0]
    (old,) = floor.take(CallStatus.RUNNING)

    assert floor.after(12 * 3600 - 10) == 1
    (present,) = floor.take(CallStatus.RUNNING)
    assert (old.priority, present.priority, present.due[:10]) == ("low", "", "2026-03-11")

    floor.record(old.id, old.id)
    assert [floor.after(9), floor.after(9)] == [0, 0]
    floor.record(present.id, present.id)
    assert floor.after(9) + floor.after(9) == 1


@pytest.mark.slow
def test_a_pause_of_the_schedule_holds_a_backfill_until_the_request_is_repeated(floor):
    floor.schedule(cron="@daily")
    floor.backfill("2026-03-01", "2026-03-05", at_once=2)
    assert floor.after(1) == 2
    floor.schedule(cron="@daily", paused=True)
    first = floor.take(CallStatus.CANCELLED)
    assert not any(message.scheduled for message in first)
    assert [floor.after(1), floor.after(1)] == [0, 0]

    repeated = floor.backfill("2026-03-01", "2026-03-05")
    assert (repeated.running, repeated.staying) == ({"cancelled": 2}, {"queued": 3})
    dues = [due for _ in range(4) if floor.after(1) for due in floor.dues()]
    assert sorted(due[8:10] for due in dues) == ["01", "02", "03", "04", "05"]


@pytest.mark.slow
def test_a_backfill_is_paused_resumed_and_cancelled_apart_from_its_schedule(plain):
    plain.schedule(cron="@daily")
    plain.backfill("2026-03-01", "2026-03-09", at_once=1)
    assert plain.after(1) == 1
    plain.take(CallStatus.FAILED)
    assert plain.after(1) == 1

    control = plain.control.for_user("cli")
    assert "paused with 7 left" in backfills.change(control, SOCKET, "pause")
    plain.take()
    assert [plain.after(1), plain.after(12 * 3600 - 3)] == [0, 1]
    backfills.change(control, SOCKET, "resume", 2)
    assert plain.after(1) == 2
    backfills.change(control, SOCKET, "cancel")
    plain.take()
    assert [plain.after(1), plain.after(1)] == [0, 0]
    assert plain.outcomes() == ["failed", "good", "good", "good", "good"]
    with pytest.raises(NotFound):
        backfills.change(control, SOCKET, "resume")


def test_a_backfill_does_not_repeat_a_due_time_that_was_sent_meanwhile(plain):
    plain.schedule(every=10)
    plain.clock.pass_(10)
    assert len(plain.backfill("5s").due) == 1
    assert [plain.after(0), plain.after(1), plain.after(1)] == [1, 0, 0]
    assert plain.control.store.backfills.find() == []


@pytest.mark.slow
def test_a_long_backfill_holds_only_its_open_runs(plain):
    plain.schedule(period=PeriodSize.HOUR)
    assert len(plain.backfill("2025-01-01", "2026-02-28").due) == 10_176
    assert [plain.after(1), plain.after(1)] == [3, 0]
    assert plain.outcomes() == ["running"] * 3


@pytest.mark.slow
def test_no_run_and_no_backfill_is_read_once_all_runs_have_ended(plain, monkeypatch):
    plain.schedule(cron="@daily")
    plain.backfill("2026-03-01", "2026-03-01")
    plain.after(1)
    plain.take()
    plain.after(1)
    monkeypatch.delattr("flowctl.services.calls.due_outcomes.record_ended")
    monkeypatch.delattr("flowctl.state.fleet.backfills.Backfills.find")
    assert (plain.after(60), plain.rest()) == (0, LONGEST)


@pytest.mark.slow
@pytest.mark.parametrize("cron", ["45 2 * * *", "0 23 * * *"])
def test_a_new_time_of_the_day_repeats_no_day(plain, cron):
    plain.schedule(cron="30 2 * * *")
    plain.backfill("2026-03-02", "2026-03-04")
    plain.after(1)
    plain.take()
    plain.schedule(cron=cron)
    assert [due.day for due in plain.backfill("2026-03-01", "2026-03-05").due] == [1, 5]


@pytest.mark.slow
def test_outcomes_outlive_the_calls(plain):
    plain.schedule(cron="@daily")
    for day, status in enumerate((CallStatus.FINISHED, CallStatus.CANCELLED), 1):
        plain.backfill(f"2026-03-0{day}", f"2026-03-0{day}")
        plain.after(1)
        plain.take(status)
    plain.clock.pass_(30 * 86400)
    due_outcomes.record_all(plain.control)
    retention.collect(plain.control, retention.ages(plain.control))
    assert plain.control.store.traffic.calls.count(CallFilter()) == 0

    planned = plain.backfill("2026-03-01", "2026-03-03")
    assert (planned.running, planned.staying) == ({"cancelled": 1, "missing": 1}, {"good": 1})


def test_a_run_that_was_deleted_before_its_outcome_was_recorded_is_unknown(plain):
    plain.schedule(cron="@daily")
    sent = Fire(socket=QUEUE, due_at=datetime(2026, 3, 1, tzinfo=UTC), call_id="gone")
    plain.control.store.scheduling.fire([(sent, None)], term=None)
    plain._cron = None  # the row is that of an earlier leader
    plain.after(1)
    assert plain.outcomes() == ["unknown"]
    assert plain.backfill("2026-03-01", "2026-03-01").staying == {"unknown": 1}


@pytest.mark.slow
def test_skipped_times_raise_an_alert_until_they_have_run(plain):
    def readings():
        return list(skipped_readings(plain.control, plain.clock.now()).values())

    plain.schedule(cron="@daily")
    assert plain.after(3 * 86400) == 1
    [(count, text)] = readings()
    assert count == 2
    assert "2026-03-11T00:00:00+00:00 to 2026-03-12T00:00:00+00:00" in text
    plain.backfill("2026-03-11")
    assert plain.after(1) == 2
    assert readings() == []


@pytest.mark.slow
@pytest.mark.parametrize(("before", "later"), [("30 2", "45 2"), ("45 2", "30 2")])
def test_a_new_time_neither_repeats_nor_omits_a_period(floor, before, later):
    floor.schedule(cron=f"{before} * * *", period=PeriodSize.DAY, catchup=Catchup.ALL)
    floor.after(14 * 3600 + 35 * 60)
    floor.schedule(cron=f"{later} * * *", period=PeriodSize.DAY, catchup=Catchup.ALL)
    floor.after(3600)
    floor.after(2 * 86400)
    days = [message.body for message in floor.take()]
    assert days == [b'"2026-03-10"', b'"2026-03-11"', b'"2026-03-12"']


@pytest.mark.parametrize(
    ("cron", "day", "times"),
    [
        ("30 2 * * *", "2025-03-30", ["03:00+0200"]),
        ("0 2,3 * * *", "2025-03-30", ["03:00+0200"]),
        ("30 2 * * *", "2025-10-26", ["02:30+0200"]),
        ("30 0,23 * * *", "2025-03-30", ["00:30+0100", "23:30+0200"]),
        ("30 0,23 * * *", "2025-10-26", ["00:30+0200", "23:30+0100"]),
    ],
)
@pytest.mark.slow
def test_a_backfill_of_a_day_with_a_clock_change(plain, cron, day, times):
    plain.schedule(cron=cron, timezone="Europe/Berlin")
    found = [f"{due:%Y-%m-%d %H:%M%z}" for due in plain.backfill(day, day).times]
    assert found == [f"{day} {time}" for time in times]


def test_a_backfill_of_an_interval_is_not_repeated_after_a_pause_shifted_its_times(plain):
    plain.schedule(every=3600)
    assert [due.hour for due in plain.backfill("2026-03-09T01:00", "2026-03-09T03:30").due] == [
        1,
        2,
        3,
    ]
    plain.after(600)
    plain.schedule(every=3600, paused=True)
    assert plain.backfill("2026-03-09T01:00", "2026-03-09T03:30").due == []


def test_backfill_leaves_catchup_times_to_the_scheduler(floor):
    floor.schedule(cron="@hourly", catchup=Catchup.ALL)
    floor.clock.pass_(3 * 3600)
    assert floor.backfill("2026-03-10T14:00").due == []
    assert floor.after(0) == 3


@pytest.mark.parametrize(
    ("start", "end", "message"),
    [
        ("2025-01-01", "", "more than 100,000 due times"),
        ("2026-03-09", "2026-03-08", "is after the end"),
        ("2027-01-01", "2027-01-02", "is in the future"),
        ("", "", "invalid start"),
        ("0001-01-01", "", "invalid start"),
        ("2026-03-09", "9999-12-31", "invalid time"),
        ("soon", "", "invalid time"),
    ],
)
@pytest.mark.slow
def test_a_bad_range_changes_nothing(plain, start, end, message):
    plain.schedule(every=60)
    with pytest.raises(InvalidInput, match=message):
        plain.backfill(start, end)
    assert plain.control.store.backfills.find() == []


def test_a_backfill_respects_rights_and_locks(plain):
    plain.schedule(cron="@daily")
    control, now = plain.control, plain.clock.now()
    planned = backfills.plan(control, SOCKET, "3d")
    viewer = Token(name="v", role=Role.VIEWER, networks=(), created_by="", created_at=now, expires_at=None)  # fmt: skip
    for token in (viewer, replace(viewer, role=Role.OPERATOR, networks=("shop",))):
        lock = Lock(network="shop", kind="processor", name="parse", reason="", locked_by="ann", locked_at=now)  # fmt: skip
        control.store.journal.lock(lock)
        with pytest.raises(Denied if token is viewer else Refused):
            backfills.submit(control.limit_to(token).for_user("api"), planned)
    assert control.store.backfills.find() == []


def test_fire_has_the_present_as_its_due_time(plain):
    plain.schedule(cron="@daily", timezone="Europe/Berlin")
    schedules.fire(plain.control, SOCKET)
    (message,) = plain.take()
    assert datetime.fromisoformat(message.due) == datetime(2026, 3, 10, 12, tzinfo=UTC)
    assert not message.scheduled


def test_due_times_whose_records_were_deleted_are_unknown(plain, monkeypatch):
    monkeypatch.setattr("flowctl.state.fleet.scheduling.KEPT_RUNS", 2)
    plain.schedule(cron="@daily")
    plain.backfill("2026-03-01", "2026-03-04", at_once=4)
    assert plain.after(1) == 4
    plain.take()
    plain.control.store.scheduling.expire(plain.clock.now() + timedelta(days=1))
    planned = plain.backfill("2026-03-01", "2026-03-05")
    assert (planned.running, planned.staying) == ({"missing": 1}, {"unknown": 2, "good": 2})


@pytest.mark.parametrize(
    ("fields", "count"),
    [
        ({"cron": "@daily"}, 1),
        ({"cron": "@daily", "catchup": Catchup.SKIP}, 0),
        ({"every": 86400}, 0),
    ],
)
@pytest.mark.slow
def test_status_names_the_times_that_the_default_catchup_left_out(plain, fields, count):
    plain.schedule(**fields)
    plain.after(3 * 86400)
    assert sum("has not run: 2 times from 2026-03-11" in text for text in plain.notices()) == count
    assert len(plain.notices()) == count
    plain.after(3601)
    assert not plain.notices()


def test_an_old_due_time_that_has_failed_stays_on_record(plain, monkeypatch):
    monkeypatch.setattr("flowctl.state.fleet.scheduling.KEPT_RUNS", 2)
    plain.schedule(cron="@daily")
    plain.backfill("2026-03-01", "2026-03-06", at_once=6)
    plain.after(1)
    for number, message in enumerate(plain.control.broker.peek(QUEUE, limit=6)):
        status = CallStatus.FINISHED if number == 2 else CallStatus.CANCELLED
        plain.record(message.id, message.run_id, status)
    plain.after(LONGEST)

    plain.control.store.scheduling.expire(plain.clock.now() + timedelta(days=1))
    grid = period_grids.read(plain.control, SOCKET, "2026-03-01", "2026-03-06")
    states = [state.state for state in grid.periods]
    assert states == ["unknown", "cancelled", "unknown", "cancelled", "cancelled", "cancelled"]
    assert [due.day for due in plain.backfill("2026-03-01", "2026-03-06").due] == [2, 4, 5, 6]


def test_a_new_period_does_not_repeat_the_days_of_earlier_runs(floor):
    floor.schedule(cron="30 2 * * *")
    for status in (CallStatus.FINISHED, CallStatus.CANCELLED, CallStatus.FINISHED):
        floor.after(86400)
        floor.take(status)
    floor.after(LONGEST)

    floor.schedule(cron="0 14 * * *", period=PeriodSize.DAY, ready_by="01:00")
    floor.after(3 * 3600)
    assert floor.take() == []
    grid = period_grids.read(floor.control, SOCKET, "2026-03-09")
    assert [state.state for state in grid.periods] == ["missing", "unknown", "missing", "unknown"]
    assert not any(state.is_late for state in grid.periods)
    assert floor.backfill("2026-03-10").labels == ["2026-03-11"]


@pytest.mark.slow
def test_a_backfill_of_long_runs_leaves_the_executors_to_the_regular_run(floor):
    floor.schedule(cron="0 13 * * *")
    floor.backfill("2026-03-01", "2026-03-09", at_once=1)
    assert floor.after(0) == 1
    for is_early in (1, 1, 0):  # at 12:16, 12:32 and 12:48
        floor.after(16 * 60)
        floor.take()
        assert floor.after(LONGEST) == is_early

    assert floor.after(12 * 60) == 1
    (regular,) = floor.take(CallStatus.RUNNING)
    assert (regular.scheduled, floor.after(60)) == (True, 0)
    floor.record(regular.id, regular.run_id)
    assert floor.after(LONGEST) == 1


def test_the_send_of_a_period_is_noticed_without_a_change_of_the_desired_state(plain):
    plain.schedule(period=PeriodSize.DAY, paused=True)
    plain.after(LONGEST)
    flows = FlowCache(plain.control)
    before = flows.revision()

    socket, _ = schedules.find(plain.control, SOCKET)
    period_sends.claim(plain.control, socket, Message.first("sent", Value(b'"2026-03-01"')))
    plain.record("sent", "sent")
    plain.after(LONGEST)
    assert (plain.outcomes(), flows.revision()) == (["good"], before)


@pytest.mark.slow
def test_a_range_can_be_named_by_the_calendar(plain):
    plain.schedule(period=PeriodSize.DAY, timezone="Europe/Berlin")

    def ends(text):
        labels = backfills.plan(plain.control, SOCKET, text, text).labels
        return labels[0], labels[-1]

    assert ends("20260201") == ("2026-02-01", "2026-02-01")
    assert ends("2026-W06") == ("2026-02-02", "2026-02-08")
    assert ends("2026-02") == ("2026-02-01", "2026-02-28")
    with pytest.raises(InvalidInput, match='invalid day "20261301"'):
        ends("20261301")


def test_an_earlier_cron_on_the_first_day_omits_no_period(floor):
    floor.schedule(cron="0 20 * * *", period=PeriodSize.DAY)
    floor.after(60)
    floor.schedule(cron="0 2 * * *", period=PeriodSize.DAY)
    floor.after(1)
    assert [message.body for message in floor.take()] == [b'"2026-03-09"']


@pytest.mark.slow
def test_a_jump_of_the_clocks_to_midnight_omits_no_period(plain):
    days = {"period": PeriodSize.DAY, "timezone": "America/Nuuk", "catchup": Catchup.ALL}
    plain.schedule(cron="30 23 * * *", **days)
    plain.after(21 * 86400)
    ran = [message.body.decode() for message in plain.take()]
    assert ran == [f'"2026-03-{day:02}"' for day in range(9, 30)]
