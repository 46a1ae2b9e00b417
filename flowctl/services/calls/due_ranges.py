"""The due times or periods of a schedule in a range, with their names and records."""

from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from itertools import islice

from msgspec.structs import replace

from flowctl.errors import InvalidInput
from flowctl.model.cluster.due_records import DueOutcome, DueRecord
from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning import periods
from flowctl.planning.moved_times import records_by_time
from flowctl.planning.schedule import due_text, latest, next_due, times_between, zone_of
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import Control
lazy from flowctl.services.calls import due_outcomes

MAX_TIMES = 100_000
"""Due times in one backfill."""
_EARLIEST = datetime(1900, 1, 1, tzinfo=UTC)
_INSTANT = timedelta(microseconds=1)
_LONGEST_GAP = timedelta(days=1500)
"""More than the time between two due times of any cron expression of a year."""
_DELETED = "its record was deleted"


def label_of(schedule: Schedule, due: datetime) -> str:
    """Return the name of a record's `due_at`: that of its period, or its due time."""
    period = periods.period_of(schedule, due)
    return period.label if period else due_text(schedule, due)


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
