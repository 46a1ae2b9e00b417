"""Copies the schedules that sockets declare into the table from which all schedules fire."""

from collections.abc import Iterable
from datetime import datetime

from msgspec.structs import replace

from flowctl.model.addresses import QueueName
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.services.control import Control


class DeclaredSchedules:
    """The declared schedules that the leader of one term has copied."""

    def __init__(self, control: Control, term: int) -> None:
        self._store = control.store
        self._term = term
        self._copied: dict[QueueName, tuple[Schedule, datetime]] | None = None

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

        self._store.schedules.declare(rows, declared, term=self._term)
        self._copied = declared
        return True

    def _row(
        self, name: QueueName, schedule: Schedule, timed_at: datetime, old: StoredSchedule | None
    ) -> StoredSchedule:
        if old and old.timed_at == timed_at and schedule.has_times_of(old.schedule):
            return replace(old, schedule=schedule)
        if schedule.period:
            # A new time must not pass over a period, and the records keep it from repeating one.
            runs_on = old and old.schedule.period is schedule.period and not old.schedule.paused
            position = min(old.handled_until, timed_at) if old and runs_on else timed_at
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
