"""Backfills: runs for the past due times or periods of a schedule.

`plan` reads the lasting records, and `submit` stores one request. The scheduler releases its times.
"""

import shlex
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from flowctl.base.text.formatting import plural
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import QueueName, address_of_queue
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.due_records import Backfill, DueOutcome, DueRecord
from flowctl.model.cluster.journal import Entry
from flowctl.model.cluster.period_states import OUTDATED
from flowctl.model.ids import new_id
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import Catchup, Overlap, Schedule
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning import periods
from flowctl.planning.moved_times import records_by_time
from flowctl.planning.schedule import due_text, latest, next_due, times_between, zone_of
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import Control
lazy from flowctl.services import change_log
lazy from flowctl.services.calls import due_outcomes, period_inputs, schedules

MAX_TIMES = 100_000
"""Due times in one backfill."""
AT_ONCE = 3
"""The open runs of a backfill by default, if its schedule allows overlaps."""
MOST_AT_ONCE = 1000
_EARLIEST = datetime(1900, 1, 1, tzinfo=UTC)
_INSTANT = timedelta(microseconds=1)
_LONGEST_GAP = timedelta(days=1500)
"""More than the time between two due times of any cron expression of a year."""
_DELETED = "its record was deleted"
QUEUED = "queued"
"""Counts the due times that an earlier backfill or `catchup` is going to run."""

type Change = Literal["pause", "resume", "cancel"]


class BackfillPlan(Struct, frozen=True, kw_only=True):
    """What a backfill would do."""

    socket: Socket
    stored: StoredSchedule
    due: list[datetime]
    """The `due_at` of the records that get a run, oldest first."""
    good: list[datetime]
    """The same for those that stay good; the periods that need them may still lack a run."""
    running: Mapping[str, int]
    """The numbers of those in `due` by their present outcome."""
    staying: Mapping[str, int]
    """The same for the other due times of the range, and those that are `QUEUED`."""
    continued: list[Backfill]
    """The earlier backfills of some of the due times that it resumes, or gives its `at_once`."""
    at_once: int
    changes_at_once: bool = False
    """Whether `at_once` was given, and so also applies to those."""
    again: bool = False
    from_step: str = ""

    @property
    def labels(self) -> list[str]:
        """The names of the periods or due times that get a run."""
        return [label_of(self.stored.schedule, due) for due in self.due]

    @property
    def times(self) -> list[datetime]:
        """The same as the starts of the periods, or as due times, in the zone of the schedule."""
        schedule = self.stored.schedule
        found = ((due, periods.period_of(schedule, due)) for due in self.due)
        zone = zone_of(schedule)
        return [(period.start if period else due).astimezone(zone) for due, period in found]

    @property
    def preview(self) -> str:
        """What it would do, in one line."""
        return self._describe("would run {}", "would continue")

    @property
    def sentence(self) -> str:
        """What it has done, in one line."""
        return self._describe("{} queued", "continues")

    def _describe(self, runs: str, continues: str) -> str:
        schedule = self.stored.schedule
        parts = []
        if self.due:
            count = plural(len(self.due), schedule.period or "due time")
            ends = dict.fromkeys(label_of(schedule, due) for due in (self.due[0], self.due[-1]))
            parts.append(
                f"{runs.format(count)} ({_counted(self.running)}), {' to '.join(ends)}, "
                f"{self.at_once} at once"
            )
        if self.continued:
            parts.append(f"an earlier backfill {continues}")
        if not parts:
            parts.append("nothing to backfill")

        if self.staying:
            parts.append(f"left as they are: {_counted(self.staying)}")
        elif not self.due:
            parts.append("no due time in this range")
        return f"{self.stored.name}: {'; '.join(parts)}"


class Progress(Struct, frozen=True):
    """A backfill that has not ended."""

    backfill: Backfill
    outcomes: Mapping[str, int]
    """The numbers of its released due times by their present outcome."""
    status: str
    """`running`, `paused`, or `paused with its schedule`."""

    @property
    def running(self) -> int:
        """The number of its open runs."""
        return self.outcomes.get(DueOutcome.RUNNING, 0)

    @property
    def left(self) -> int:
        """The number of its due times that the scheduler has not handled."""
        return self.backfill.total - self.backfill.released

    @property
    def sentence(self) -> str:
        """Its state in one line."""
        backfill = self.backfill
        subject = f" of {address_of_queue(backfill.socket)}" if backfill.is_dependent else ""
        total = plural(backfill.total, backfill.period or "due time")
        counts = _counted({**self.outcomes, "to start": self.left})
        return f"backfill{subject} {self.status}: {total} ({counts}), {backfill.at_once} at once"


def _counted(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{count:,} {name}" for name, count in counts.items())


def label_of(schedule: Schedule, due: datetime) -> str:
    """Return the name of a record's `due_at`: that of its period, or its due time."""
    period = periods.period_of(schedule, due)
    return period.label if period else due_text(schedule, due)


def plan(
    control: Control,
    address: str,
    start: str,
    end: str = "",
    *,
    at_once: int = 0,
    again: bool = False,
    from_step: str = "",
) -> BackfillPlan:
    """Return what a backfill from `start` to `end`, both included, would do.

    The times are texts as for `times.moment`, in the time zone of the schedule. With `period` they
    name periods, and not their due times.

    Raises:
        InvalidInput: the socket has no schedule, or the range is invalid or has too many due times.
    """
    socket, stored = schedules.find(control, address)
    times = times_in(stored, start, end, control.clock.now())
    return _plan(control, socket, stored, times, _Options(at_once, again, from_step))


def plan_times(
    control: Control,
    address: str,
    times: Sequence[datetime],
    *,
    at_once: int = 0,
    again: bool = False,
    from_step: str = "",
) -> BackfillPlan:
    """Return the same for some keys of periods, or due times.

    Raises:
        InvalidInput: the socket has no schedule, or a period has not ended.
    """
    socket, stored = schedules.find(control, address)
    if times and (period := periods.period_of(stored.schedule, max(times))):
        periods.refuse_incomplete(period, control.clock.now())
    return _plan(control, socket, stored, sorted(set(times)), _Options(at_once, again, from_step))


class _Options(Struct, frozen=True):
    at_once: int
    again: bool
    from_step: str


def _plan(
    control: Control,
    socket: Socket,
    stored: StoredSchedule,
    times: Sequence[datetime],
    options: _Options,
) -> BackfillPlan:
    _check_at_once(options.at_once)
    store = control.store
    schedule = stored.schedule
    records = records_for(control, stored, times)
    earlier = store.backfills.unreleased(stored.fire_name)
    # The scheduler counts from the latest recorded time, and must find all those that it owes.
    is_caught_up = schedule.catchup is Catchup.ALL and not (schedule.paused or schedule.period)

    outdated = period_inputs.outdated(control, socket, records.values()) if schedule.after else ()

    due: list[datetime] = []
    running, staying = Counter[str](), Counter[str]()
    continued: dict[str, Backfill] = {}
    for time in times:
        record = records.get(time)
        key = record.due_at if record else time
        outcome = record.outcome if record else DueOutcome.MISSING

        backfill = earlier.get(key)
        if backfill and (backfill.is_held(stored) or options.at_once not in (0, backfill.at_once)):
            continued[backfill.id] = backfill
        if backfill or (is_caught_up and time > stored.handled_until):
            staying[QUEUED] += 1
        elif key in outdated:
            due.append(key)
            running[OUTDATED] += 1
        elif outcome.needs_run or (options.again and not outcome.is_open):
            due.append(key)
            running[outcome.value] += 1
        else:
            staying[outcome.value] += 1

    return BackfillPlan(
        socket=socket,
        stored=stored,
        due=due,
        good=sorted(
            {one.due_at for one in records.values() if one.outcome is DueOutcome.GOOD}
            - {*due, *earlier}
        ),
        running=running,
        staying=staying,
        continued=list(continued.values()),
        at_once=options.at_once or (AT_ONCE if schedule.overlap is Overlap.ALLOW else 1),
        changes_at_once=bool(options.at_once),
        again=options.again,
        from_step=options.from_step,
    )


def _check_at_once(at_once: int) -> None:
    if not 0 <= at_once <= MOST_AT_ONCE:
        remedy = f"give a number from 1 to {MOST_AT_ONCE:,}"
        raise InvalidInput(f"a backfill cannot have {at_once:,} runs at once", remedy=remedy)


def records_for(
    control: Control, stored: StoredSchedule, times: Sequence[datetime]
) -> dict[datetime, DueRecord]:
    """Return the record of each of these ascending times that has one, with its present outcome.

    A time whose record may have been deleted gets one with an unknown outcome.
    """
    if not times:
        return {}
    schedule = stored.schedule
    may_have_moved = not (schedule.period or schedule.at)
    around = _with_neighbours(stored, times) if may_have_moved else times
    records = control.store.due_records.between(stored.fire_name, around[0], around[-1])

    # The scheduler may not have noticed the end of a run.
    running = [record for record in records if record.outcome is DueOutcome.RUNNING]
    derived = {one.due_at: one for one in due_outcomes.with_outcomes(control, running)}
    by_key = {record.due_at: derived.get(record.due_at, record) for record in records}
    if may_have_moved:
        by_key = records_by_time(schedule, around, map(_as_due_time(schedule), by_key.values()))

    name = stored.fire_name
    since = control.store.scheduling.remembered_since(name)
    deleted = DueRecord(socket=name, due_at=times[0], outcome=DueOutcome.UNKNOWN, reason=_DELETED)
    return {due: replace(deleted, due_at=due) for due in times if since and due < since} | by_key


def _as_due_time(schedule: Schedule) -> Callable[[DueRecord], DueRecord]:
    """Return a function that moves the record of a former `period` to its due time."""

    def move(record: DueRecord) -> DueRecord:
        if not record.period:
            return record
        period = Period.of_key(record.due_at, zone_of(schedule))
        return replace(record, due_at=periods.due_of(schedule, period))

    return move


def _with_neighbours(stored: StoredSchedule, times: Sequence[datetime]) -> list[datetime]:
    """Add the due times before and after a range, for which records near its ends may stand."""
    schedule = stored.schedule
    first, last = times[0], times[-1]
    if schedule.cron:
        before = latest(schedule, first - _LONGEST_GAP, first - _INSTANT)
    else:
        before = first - timedelta(seconds=schedule.every)
    return [due for due in (before, *times, next_due(schedule, last)) if due]


def times_in(stored: StoredSchedule, start: str, end: str, now: datetime) -> list[datetime]:
    """Return the due times of a range, or the keys of its periods; those to come are omitted.

    Raises:
        InvalidInput: the range is invalid, or has too many.
    """
    schedule = stored.schedule
    first, last = _range(schedule, start, end, now)
    if schedule.period:
        found = _complete_keys(schedule, first, last, now, has_end=bool(end))
    else:
        found = times_between(schedule, stored.handled_until, first, min(last, now))

    times = list(islice(found, MAX_TIMES + 1))
    if len(times) > MAX_TIMES:
        raise InvalidInput(
            f"the range has more than {MAX_TIMES:,} due times, the limit of one backfill",
            remedy=f"split it; the first part can end at {label_of(schedule, times[-2])}",
        )
    return times


def _complete_keys(
    schedule: Schedule, first: datetime, last: datetime, now: datetime, *, has_end: bool
) -> Iterator[datetime]:
    assert schedule.period
    for named in (first, last) if has_end else (first,):
        periods.refuse_incomplete(Period.containing(schedule.period, named, zone_of(schedule)), now)
    last = last if has_end else periods.last_complete(schedule, now).start
    return (period.key for period in periods.periods_between(schedule, first, last))


def _range(schedule: Schedule, start: str, end: str, now: datetime) -> tuple[datetime, datetime]:
    """Return the first and the last moment of a range."""
    first = moment_of(schedule, start, now, is_end=False)
    last = moment_of(schedule, end, now, is_end=True) or now
    if first is None or first < _EARLIEST:
        raise InvalidInput(f'invalid start "{start}"', remedy="give a date such as 2026-11-01")
    if first > now:
        raise InvalidInput(
            f"the start {due_text(schedule, first)} is in the future",
            remedy="give a past time; the schedule runs the future ones",
        )
    if first > last and start == end:
        raise InvalidInput(
            f'the clocks skip "{start}" in {schedule.timezone}',
            remedy="give a time before or after it",
        )
    if first > last:
        raise InvalidInput(f'the start "{start}" is after the end "{end}"', remedy="swap them")
    return first, min(last, now + _LONGEST_GAP)


def moment_of(schedule: Schedule, text: str, now: datetime, *, is_end: bool) -> datetime | None:
    """Return the start or the end of a range; None for an empty text."""
    if named := periods.named_by_calendar(schedule, text):
        return named.end - _INSTANT if is_end else named.start
    return moment(text, now, zone=zone_of(schedule), is_end=is_end)


def submit(
    control: Control,
    planned: BackfillPlan,
    dependents: Sequence[tuple[QueueName, Sequence[Period]]] = (),
) -> Backfill | None:
    """Store the request of a plan, and return it; None if it has no due times.

    `dependents` are tasks with the periods that run afterwards (`rebuilds.py`).

    Raises:
        Refused: another user locked the network, or the scheduler is of an earlier release.
    """
    store = control.store
    stored = planned.stored
    control.may_write(Right.OPERATE, planned.socket.network)
    if not (planned.due or planned.continued or dependents):
        return None
    store.fleet.refuse_older_daemons("a backfill")

    now = control.clock.now()
    backfill = Backfill(
        id=new_id(),
        socket=stored.fire_name,
        period=stored.schedule.period or "",
        total=len(planned.due),
        at_once=planned.at_once,
        again=planned.again,
        from_step=planned.from_step,
        requested_at=now,
        resumed_at=now,
    )
    arguments = [stored.name]
    times = planned.due or planned.good
    for option, due in zip(("--from", "--to"), times[:1] + times[-1:], strict=False):
        arguments += [option, label_of(stored.schedule, due)]

    def work() -> tuple[None, Entry]:
        if continued := [earlier.id for earlier in _with_dependents(control, planned.continued)]:
            at_once = planned.at_once if planned.changes_at_once else 0
            store.backfills.pause(continued, paused=False, at_once=at_once)
        if planned.due or dependents:
            store.backfills.add(backfill, planned.due)
        for number, (task, following) in enumerate(dependents):
            keys = [period.key for period in following]
            own = replace(backfill, id=f"{backfill.id}.{number:03}", socket=task, total=len(keys))
            own = replace(own, period=following[0].size, again=False, from_step="")
            store.backfills.add(own, keys)
        return None, _entry(control, planned.socket, arguments, planned.sentence)

    store.journal.keep(work)
    return backfill if planned.due else None


def _entry(control: Control, socket: Socket, arguments: Sequence[str], result: str) -> Entry:
    command = f"flowctl schedule backfill {shlex.join(arguments)}"
    entry = change_log.entry_of(control, "backfill", command, socket.network)
    objects = f"socket/{socket.name}", f"processor/{socket.processor}"
    return replace(entry, objects=objects, result=result)


def backfills_of(control: Control, stored: StoredSchedule) -> list[Backfill]:
    """Return the backfills that the name of a schedule means in `change` and `progress`."""
    return _with_dependents(control, control.store.backfills.find(stored.fire_name))


def _with_dependents(control: Control, own: Sequence[Backfill]) -> list[Backfill]:
    ids = {backfill.id for backfill in own}
    everywhere = control.store.backfills.find() if own else []
    return [
        backfill for backfill in everywhere if not ids.isdisjoint((backfill.id, backfill.origin))
    ]


def progress(control: Control, stored: StoredSchedule) -> list[Progress]:
    """Return the state of each backfill of a schedule that has not ended."""

    def status_of(backfill: Backfill) -> str:
        if backfill.paused:
            return "paused"
        is_held = backfill.socket == stored.fire_name and backfill.is_held(stored)
        return "paused with its schedule" if is_held else "running"

    found = backfills_of(control, stored)
    return [Progress(one, _count_outcomes(control, one), status_of(one)) for one in found]


def _count_outcomes(control: Control, backfill: Backfill) -> Counter[str]:
    released = set(control.store.backfills.times(backfill.id)[: backfill.released])
    if not released:
        return Counter()
    records = control.store.due_records.between(backfill.socket, min(released), max(released))
    return Counter(record.outcome.value for record in records if record.due_at in released)


def change(control: Control, address: str, action: Change, at_once: int = 0) -> str:
    """Pause, resume or cancel the backfills of a schedule, and return the outcome in one line.

    Their open runs continue. A resumed backfill gets `at_once`, if that is given.

    Raises:
        NotFound: it has none.
    """
    _check_at_once(at_once)
    socket, stored = schedules.find(control, address)
    control.may_write(Right.OPERATE, socket.network)
    store = control.store

    def work() -> tuple[str, Entry]:
        if not (found := progress(control, stored)):
            remedy = f"flowctl schedule backfill {shlex.quote(address)} --from TIME"
            raise NotFound("backfill of", stored.name, remedy=remedy)

        ids = [one.backfill.id for one in found]
        if action == "cancel":
            store.backfills.cancel(ids)
        else:
            store.backfills.pause(ids, paused=action == "pause", at_once=at_once)

        left = sum(one.left for one in found if one.backfill.socket == stored.fire_name)
        done = {"pause": "paused", "resume": "resumed", "cancel": "cancelled"}[action]
        result = f"{stored.name}: backfill {done} with {left:,} left to start"
        if others := sum(one.left for one in found) - left:
            result += f", and {others:,} of dependent tasks"
        if running := sum(one.running for one in found):
            result += f"; {plural(running, 'open run')} will continue"
        return result, _entry(control, socket, [stored.name, f"--{action}"], result)

    return store.journal.keep(work)
