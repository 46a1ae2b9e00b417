"""The periods that a period needs by `after`, and when it is late. Pure.

A period needs those that overlap it. Days, weeks and months overlap by the calendar, so that a day
needs the same date in another time zone. Hours overlap by their moments.
"""

import re
from datetime import UTC, datetime, time, timedelta, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import PeriodSize, Schedule
from flowctl.portable.tasks.durations import seconds_of

_SIZES = tuple(PeriodSize)
_TIME_OF_DAY = re.compile(r"([01]?[0-9]|2[0-3]):([0-5][0-9])")
_LONGEST_WAIT = timedelta(days=366)
_SEASONS = datetime(2026, 1, 1, tzinfo=UTC), datetime(2026, 7, 1, tzinfo=UTC)
SPLIT_HOURS = "their time zones differ by a part of an hour, so an hour would lie in two periods"
SAME_ZONE = "give both tasks the same timezone"


def overlapping(period: Period, size: PeriodSize, zone: tzinfo) -> list[Period]:
    """Return the periods of another size or time zone that overlap a period, oldest first."""
    if period.size is PeriodSize.HOUR:
        return [Period.containing(size, period.start, zone)]
    if size is PeriodSize.HOUR:
        first, end = Period.containing(size, period.start, zone), period.end
    else:
        first = Period.of_date(size, period.first_day, zone)
        end = Period.of_date(PeriodSize.DAY, period.following.first_day, zone).start

    periods = [first]
    while (following := periods[-1].following).start < end:
        periods.append(following)
    return periods


def has_split_hours(own: Schedule, other: Schedule) -> bool:
    """Return whether an hour of one schedule lies in two periods of the other.

    >>> hours = Schedule(period=PeriodSize.HOUR)
    >>> has_split_hours(Schedule(period=PeriodSize.DAY, timezone="Asia/Kolkata"), hours)
    True
    """
    if PeriodSize.HOUR not in (own.period, other.period) or own.timezone == other.timezone:
        return False
    try:
        first, second = ZoneInfo(own.timezone), ZoneInfo(other.timezone)
    except ZoneInfoNotFoundError, ValueError:  # another check reports it
        return False
    return any(at.astimezone(first).minute != at.astimezone(second).minute for at in _SEASONS)


def needs_several(own: PeriodSize, other: PeriodSize) -> bool:
    """Return whether a period can overlap several of another size, and so receives a list.

    >>> needs_several(PeriodSize.WEEK, PeriodSize.DAY), needs_several(PeriodSize.DAY, "month")
    (True, False)
    """
    is_smaller = _SIZES.index(other) < _SIZES.index(own)
    return is_smaller or (own, other) == (PeriodSize.WEEK, PeriodSize.MONTH)


def read_ready_by(text: str) -> time | timedelta | None:
    """Return a time of the day, or a duration after the end of a period; None if it is neither.

    >>> read_ready_by("07:00"), read_ready_by("2h"), read_ready_by("25:00")
    (datetime.time(7, 0), datetime.timedelta(seconds=7200), None)
    """
    if match := _TIME_OF_DAY.fullmatch(text):
        return time(int(match[1]), int(match[2]))
    if text.isdigit():
        return None
    try:
        wait = timedelta(seconds=seconds_of(text))
    except ValueError, OverflowError:
        return None
    return wait if timedelta() < wait <= _LONGEST_WAIT else None


def ready_time(schedule: Schedule, period: Period) -> datetime | None:
    """Return the moment from which a period is late unless it is good; None without `ready_by`."""
    rule = read_ready_by(schedule.ready_by) if schedule.ready_by else None
    if isinstance(rule, timedelta):
        return period.end + rule
    if rule is None:
        return None
    return datetime.combine(period.following.first_day, rule, period.zone).astimezone(UTC)
