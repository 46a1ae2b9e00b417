"""Finds the records of due times that have moved, in schedules without `period`.

A new cron expression moves the due times, and so does a pause of `every`. The run at 02:30 then
stands for the 02:45 of its day.
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from datetime import datetime

from flowctl.model.cluster.due_records import DueRecord
from flowctl.model.networks.schedule import Schedule
from flowctl.planning.schedule import zone_of


def records_by_time(
    schedule: Schedule, times: Sequence[datetime], records: Iterable[DueRecord]
) -> dict[datetime, DueRecord]:
    """Return the record that stands for each of these ascending due times, if there is one.

    Of several, that is one which needs no run, and else the one with exactly that time.
    """
    found: dict[datetime, DueRecord] = {}
    for record in records:
        due = _present_time(schedule, times, record.due_at)
        other = found.get(due)
        if other is None or _rank(record, due) < _rank(other, due):
            found[due] = record
    return found


def _rank(record: DueRecord, due: datetime) -> tuple[bool, bool]:
    return record.outcome.needs_run, record.due_at != due


def _present_time(schedule: Schedule, times: Sequence[datetime], former: datetime) -> datetime:
    """Return the nearest due time; with `cron`, one of the same day comes first."""
    zone = zone_of(schedule)
    day = former.astimezone(zone).date()

    def distance(due: datetime) -> tuple[bool, float]:
        is_other_day = bool(schedule.cron) and due.astimezone(zone).date() != day
        return is_other_day, abs((due - former).total_seconds())

    position = bisect_left(times, former)
    return min(times[max(position - 1, 0) : position + 1], key=distance)
