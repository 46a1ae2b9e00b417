"""Copies the schedules that sockets declare into the table from which all schedules fire."""

from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime, timedelta

from msgspec.structs import replace

from flowctl.base.real_datetime import EPOCH
from flowctl.errors import InvalidInput
from flowctl.model.addresses import QueueName
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning import periods
from flowctl.planning.schedule import next_due
from flowctl.services.control import Control


class DeclaredSchedules:
    """The declared schedules that the leader of one term has copied."""

    def __init__(self, control: Control, term: int) -> None:
        self._store = control.store
        self._term = term
        self._copied: dict[QueueName, tuple[Schedule, datetime]] | None = None

    @property
    def has_any(self) -> bool:
        """Whether a socket declares a schedule."""
        return bool(self._copied)

    def copy(self, sockets: Iterable[Socket], now: datetime) -> bool:
        """Write what has changed, and return whether anything has.

        Raises:
            Conflict: another scheduler leads.
        """
        declared = {
            socket.queue: (socket.spec.schedule, socket.timed_at)
            for socket in sockets
            if socket.spec.schedule
        }
        if declared == self._copied:
            return False

        copied = self._copied or {}
        changed = {name: new for name, new in declared.items() if new != copied.get(name)}
        # A leader of an earlier release may have fired without the table, so a new leader takes
        # no position from there. The records of periods have none, since sends also write them.
        with_period = {name for name, (schedule, _) in changed.items() if schedule.period}
        present = self._store.schedules.named(changed.keys() & copied.keys() | with_period)
        rows = [
            replace(self._row(name, *new, present.get(name)), check_at=now)
            for name, new in changed.items()
        ]

        for name in with_period:
            if name not in present or not present[name].schedule.period:
                self._note_earlier_runs(name, changed[name][0], now)

        self._store.schedules.declare(rows, declared, term=self._term)
        self._copied = declared
        return True

    def _note_earlier_runs(self, name: QueueName, schedule: Schedule, now: datetime) -> None:
        """Keep a backfill from repeating what a task has done before it had a `period`."""
        records = self._store.due_records
        with suppress(InvalidInput):  # a time zone that this host does not know
            covered = periods.covered_by(schedule, records.between(name, EPOCH, now))
            records.add_unknown(name, covered, periods.RAN_WITHOUT_PERIOD)

    def _row(
        self, name: QueueName, schedule: Schedule, timed_at: datetime, old: StoredSchedule | None
    ) -> StoredSchedule:
        if old and old.timed_at == timed_at and schedule.has_times_of(old.schedule):
            return replace(old, schedule=schedule)
        if schedule.period:
            # A new time must not pass over a period, and the records keep it from repeating one.
            runs_on = old and old.schedule.period is schedule.period and not old.schedule.paused
            position = min(_before_next_period(old), timed_at) if old and runs_on else timed_at
            return StoredSchedule(
                socket=name, schedule=schedule, timed_at=timed_at, handled_until=position
            )

        # Not from now: a time may have been due between the change and this check.
        last = self._store.scheduling.last_fire(name)
        return StoredSchedule(
            socket=name,
            schedule=schedule,
            timed_at=timed_at,
            handled_until=max(last, timed_at) if last else timed_at,
        )


def _before_next_period(stored: StoredSchedule) -> datetime:
    """Return a position from which any cron expression runs the period that is owed next."""
    with suppress(InvalidInput):  # a time zone that this host does not know
        if due := next_due(stored.schedule, stored.handled_until):
            owed = periods.last_complete(stored.schedule, due)
            return min(stored.handled_until, owed.end - timedelta(microseconds=1))
    return stored.handled_until
