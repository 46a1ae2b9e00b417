"""Due times of schedules: cron (as in Debian), intervals, or a single time.

Due times are in UTC. Cron expressions are evaluated in the time zone of the schedule: a fixed time
skipped by a clock change is due right after the gap, one that occurs twice is due once.

`after` is the last due time that was processed, or else the start of the schedule. The intervals of
`every` count from it.

With `period`, each period has at most one due time: the first time of `cron` at which it is the
last complete one, or without `cron` its end.
"""

from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta, tzinfo
from itertools import groupby, islice, takewhile
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError
from msgspec import Struct
from msgspec.structs import replace

from flowctl.errors import InvalidInput
from flowctl.model.calls.messages import Due
from flowctl.model.networks.cron import needs_both_days, standard_cron
from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import Catchup, PeriodSize, Schedule

TOLERANCE = timedelta(seconds=30)
"""A due time is not missed within this time, which covers a change of leaders."""
AT_ONCE = 1000
"""Maximum due times returned at once."""
_SECOND = timedelta(seconds=1)
_INSTANT = timedelta(microseconds=1)


class MissedTimes(Struct, frozen=True):
    """Due times that are skipped."""

    first: datetime
    last: datetime
    count: int
    """At most `AT_ONCE`: there may be more."""


def times_to_fire(
    schedule: Schedule, after: datetime, now: datetime, *, queued_at: datetime | None = None
) -> list[datetime]:
    """Return the due times after `after` to fire now, oldest first, by the catchup policy.

    Since `queued_at`, the schedule has only waited behind other schedules, which is not missing it.

    Raises:
        InvalidInput: the schedule cannot be read.
    """
    if schedule.catchup is Catchup.ALL:
        return list(islice(_until(schedule, after, now), AT_ONCE))
    due = latest(schedule, after, now)
    if due is None or (schedule.catchup is Catchup.SKIP and due <= (queued_at or now) - TOLERANCE):
        return []
    return [due]


def missed_times(
    schedule: Schedule, after: datetime, now: datetime, due: Sequence[datetime]
) -> MissedTimes | None:
    """Return the due times after `after` that the policy skips, if `due` is fired now.

    Raises:
        InvalidInput: the schedule cannot be read.
    """
    end = due[0] - _INSTANT if due else now
    dues = list(islice(_until(schedule, after, end), AT_ONCE))
    if not dues:
        return None
    return MissedTimes(dues[0], latest(schedule, after, end) or dues[-1], len(dues))


def latest(schedule: Schedule, after: datetime, now: datetime) -> datetime | None:
    """Return the last due time after `after` and up to `now`, however long ago it was.

    Raises:
        InvalidInput: the schedule cannot be read.
    """
    if schedule.every > 0 and not schedule.cron:
        every = timedelta(seconds=schedule.every)
        count = (now - after) // every
        return after + count * every if count > 0 else None
    since = now
    margin = timedelta(seconds=1)
    while since > after:
        # The backward search finds it in one step, but is wrong near a clock change.
        # So search forward from ever earlier times until there is a result.
        since = max(after, min(since, _previous(schedule, since) or after) - margin)
        if dues := list(_until(schedule, since, now)):
            return dues[-1]
        margin *= 2
    return None


def next_due(
    schedule: Schedule, after: datetime, *, since: datetime | None = None
) -> datetime | None:
    """Return the first due time after `since`, or None if there is none.

    `since` defaults to `after`; due times of `every` are aligned to `after`.

    Raises:
        InvalidInput: the schedule is invalid.
    """
    return next(_dues(schedule, after, after if since is None else since), None)


def times_between(
    schedule: Schedule, anchor: datetime, start: datetime, end: datetime
) -> Iterator[datetime]:
    """Yield the due times from `start` to `end`, both included.

    Those of `every` are aligned to `anchor`.

    Raises:
        InvalidInput: the schedule is invalid.
    """
    before = start.astimezone(UTC) - _INSTANT
    if schedule.every > 0:
        anchor = before - (before - anchor) % timedelta(seconds=schedule.every)
    dues = takewhile(lambda due: due <= end, _dues(schedule, anchor, before))
    # Several times in a gap of the clock are due at the same moment.
    return (due for due, _ in groupby(dues))


def zone_of(schedule: Schedule) -> tzinfo:
    """Return the time zone of a schedule.

    Raises:
        InvalidInput: this host does not know it.
    """
    try:
        return UTC if schedule.timezone == "UTC" else ZoneInfo(schedule.timezone)
    except (ZoneInfoNotFoundError, ValueError) as error:
        raise InvalidInput(f'unknown time zone "{schedule.timezone}"') from error


def due_text(schedule: Schedule, due: datetime) -> str:
    """Return a due time as messages carry it: in the schedule's zone, so its date is right.

    >>> due_text(Schedule(timezone="Europe/Berlin"), datetime(2026, 6, 30, 22, tzinfo=UTC))
    '2026-07-01T00:00:00+02:00'
    """
    return due.astimezone(zone_of(schedule)).isoformat()


def due_in_zone(schedule: Schedule, due: datetime) -> Due:
    """Return a due time with the name of the schedule's zone, for the messages of its run."""
    return Due(due_text(schedule, due), "" if schedule.timezone == "UTC" else schedule.timezone)


def _until(schedule: Schedule, after: datetime, end: datetime) -> Iterator[datetime]:
    return takewhile(lambda due: due <= end, _dues(schedule, after, after))


def _previous(schedule: Schedule, end: datetime) -> datetime | None:
    """Return the approximate last due time of a cron schedule up to `end`, if there is one."""
    if schedule.period:
        return Period.containing(schedule.period, end, zone_of(schedule)).start
    if not schedule.cron:
        return None
    due = next(_cron(schedule, end + _INSTANT, reverse=True), None)
    return due and due.astimezone(UTC)


def _dues(schedule: Schedule, anchor: datetime, since: datetime) -> Iterator[datetime]:
    """Yield the due times after `since`; those of `every` are aligned to `anchor`."""
    if schedule.period:
        return _period_dues(schedule, schedule.period, since)
    if schedule.cron:
        return _cron_dues(schedule, since)
    if schedule.every > 0:
        return _interval_dues(timedelta(seconds=schedule.every), anchor, since)
    return _single_due(schedule, since)


def _period_dues(schedule: Schedule, size: PeriodSize, since: datetime) -> Iterator[datetime]:
    zone = zone_of(schedule)
    end = Period.containing(size, since, zone).start
    while due := next(_cron_dues(schedule, end - _INSTANT), None) if schedule.cron else end:
        if due > end and size is not PeriodSize.HOUR and _has_left_its_day(schedule, due):
            due -= _SECOND
        if due > since:
            yield due
        end = Period.containing(size, due, zone).end


def _has_left_its_day(schedule: Schedule, due: datetime) -> bool:
    """Return whether a jump of the clocks to midnight has moved a due time, as in Greenland.

    The next period would then be the last complete one, and its own would never run.
    """
    zone = zone_of(schedule)
    before, after = (at.astimezone(zone).replace(tzinfo=UTC) for at in (due - _SECOND, due))
    if after - before <= _SECOND or after.date() == before.date():
        return False
    on_the_wall = next(_cron_dues(replace(schedule, timezone="UTC"), before), after)
    return on_the_wall.date() == before.date()


def _cron_dues(schedule: Schedule, since: datetime) -> Iterator[datetime]:
    # In an hour that occurs twice, cronsim starts before `since` again.
    times = (time.astimezone(UTC) for time in _cron(schedule, since))
    return (due for due in times if due > since)


def _cron(schedule: Schedule, start: datetime, *, reverse: bool = False) -> Iterator[datetime]:
    start = start.astimezone(zone_of(schedule))
    try:
        search = CronSim(standard_cron(schedule.cron), start, reverse=reverse)
    except CronSimError as error:
        raise InvalidInput(f'cron "{schedule.cron}": {error}') from error
    search.day_and |= needs_both_days(schedule.cron)
    if not any(field.startswith("*") for field in search.parts[1:3]):
        # A fixed minute and hour. With six fields, cronsim would skip or repeat that time when
        # the clocks change.
        search.fixup_tz = start.tzinfo
        search.dt = search.dt.replace(tzinfo=None)
    times: Iterator[datetime] = search
    return times


def _interval_dues(every: timedelta, anchor: datetime, since: datetime) -> Iterator[datetime]:
    count = max(0, (since - anchor) // every) + 1
    while True:
        yield anchor + count * every
        count += 1


def _single_due(schedule: Schedule, since: datetime) -> Iterator[datetime]:
    if not schedule.at:
        return
    try:
        due = datetime.fromisoformat(schedule.at)
    except ValueError as error:
        raise InvalidInput(f'invalid time "{schedule.at}"') from error
    due = due if due.tzinfo else due.replace(tzinfo=UTC)
    if due > since:
        yield due.astimezone(UTC)
