"""The time around a regular due time in which a backfill starts no run. Pure.

A priority never interrupts a call. So a backfill must stop early enough for its runs to have ended
at the due time, and must not take the executors between the steps of the regular run.
"""

from collections.abc import Iterable
from datetime import datetime, timedelta
from statistics import median_high

from flowctl.model.cluster.due_records import DueOutcome, DueRecord
from flowctl.model.networks.schedule import Schedule
from flowctl.planning.schedule import next_due

_RESERVE = 1.5
_LARGEST_SHARE = 0.25
"""Of the interval of the schedule, so that the backfill keeps half of its time."""


def margin_of(recent: Iterable[DueRecord], schedule: Schedule, due: datetime) -> timedelta:
    """Return the time before and after a due time, given recent records of the backfill."""
    seconds = [
        (record.ended_at - record.sent_at).total_seconds()
        for record in recent
        if record.outcome is DueOutcome.GOOD and record.sent_at and record.ended_at
    ]
    if not seconds:
        return timedelta()

    margin = timedelta(seconds=_RESERVE * median_high(seconds))
    following = next_due(schedule, due)
    return min(margin, _LARGEST_SHARE * (following - due)) if following else margin
