"""The table `schedule`: all schedules, and how far the scheduler has handled each.

Programs write run-time schedules, which have a key. The leader copies the declared schedules here
from their sockets, with an empty key. No write changes the revision, so no daemon reads anything
again; the leader finds due schedules by the index on `check_at`.

A due schedule whose socket does not run is *held*: it leaves that index until `release`.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any

from msgspec.structs import replace
from peewee import SQL, Case

from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.schedule_steps import ScheduleStep
from flowctl.model.networks.stored_schedules import (
    ScheduleFilter,
    StoredSchedule,
    id_in,
)
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import among, check_term, count, delete, select, update
from flowctl.state.db.traffic_tables import ScheduleRow as Row
from flowctl.state.fleet.scheduling import Scheduling
from flowctl.state.networks.schedule_deletion import delete_schedules
from flowctl.state.networks.schedule_rows import (
    BY_NAME,
    HAS_KEY,
    conditions_of,
    definition_of,
    insert_schedule,
    load_schedules,
    position_of,
    save_schedule,
)

# SQLite uses a partial index only if the query repeats its condition.
_IS_DECLARED = SQL("key = ''")
_IS_HELD = SQL("is_held")


class Schedules(Repository):
    """Declared and run-time schedules."""

    # Run-time schedules

    @writing
    def save(self, new: StoredSchedule, *, keeps_pause: bool = False) -> StoredSchedule:
        """Create or replace a run-time schedule, and return it as it is stored."""
        return save_schedule(self.database, new, keeps_pause=keeps_pause)

    @writing
    def pause(self, schedule_filter: ScheduleFilter, *, paused: bool) -> int:
        """Pause or resume run-time schedules; return how many match, changed or not."""
        now = self.database.clock.now()
        later = Case(None, [(Row.handled_until < now, micros(now))], Row.handled_until)
        changed = [*conditions_of(schedule_filter), Row.paused != paused]
        times = {"timed_at": now, "check_at": now, "handled_until": later}
        update(self.database, Row, changed, paused=paused, is_held=False, **times)
        return self.count(schedule_filter)

    @writing
    def delete(self, schedule_filter: ScheduleFilter) -> int:
        """Delete run-time schedules with their due times, and return their number."""
        return delete_schedules(self.database, *conditions_of(schedule_filter))

    @reading
    def count(self, schedule_filter: ScheduleFilter) -> int:
        """Return the number of run-time schedules."""
        return count(self.database, Row, *conditions_of(schedule_filter))

    @reading
    def find(
        self,
        schedule_filter: ScheduleFilter,
        limit: int | None = None,
        offset: int = 0,
        *,
        with_payload: bool = True,
    ) -> list[StoredSchedule]:
        """Return run-time schedules, sorted by socket and key."""
        where = conditions_of(schedule_filter)
        return load_schedules(
            self.database, *where, limit=limit, offset=offset, with_payload=with_payload
        )

    @reading
    def payloads(self, socket: QueueName, after: str, limit: int) -> list[tuple[str, str]]:
        """Return the keys and arguments of the run-time schedules of a socket, after a key."""
        where = Row.socket == socket, Row.key > after
        return select(self.database, [Row.key, Row.payload], *where, order=BY_NAME, limit=limit)

    @reading
    def sockets(self, network: str = "") -> list[QueueName]:
        """Return the sockets that have run-time schedules, including removed sockets."""
        return self._sockets(*conditions_of(ScheduleFilter(network=network)))

    @reading
    def named(
        self, fire_names: Collection[str], *, with_payload: bool = True
    ) -> dict[QueueName, StoredSchedule]:
        """Return the schedules that have these values of `fire_name`, by that name."""
        ids = [id_in(name) for name in fire_names if id_in(name)]
        sockets = [name for name in fire_names if not id_in(name)]
        schedules = self.with_ids(ids, with_payload=with_payload)
        if sockets:
            is_named = among(self.database, Row.socket, sockets)
            schedules += load_schedules(
                self.database, _IS_DECLARED, is_named, with_payload=with_payload
            )
        return {stored.fire_name: stored for stored in schedules}

    @reading
    def with_ids(self, ids: Collection[str], *, with_payload: bool = True) -> list[StoredSchedule]:
        """Return those of these schedules that exist."""
        if not ids:
            return []
        is_named = among(self.database, Row.id, ids)
        return load_schedules(self.database, is_named, order=(Row.id,), with_payload=with_payload)

    # The scheduler

    @reading
    def next_check(self) -> datetime | None:
        """Return the earliest time at which the scheduler has to read a schedule."""
        is_set = SQL("check_at IS NOT NULL")
        rows = select(self.database, [Row.check_at], is_set, order=[Row.check_at], limit=1)
        return rows[0][0] if rows else None

    @reading
    def due_declared(self, now: datetime) -> list[StoredSchedule]:
        """Return the declared schedules that the scheduler has to read."""
        return load_schedules(
            self.database, _IS_DECLARED, Row.check_at <= now, order=(Row.socket,), with_payload=True
        )

    @reading
    def due_keyed(
        self, now: datetime, limit: int, *, with_payload: bool = True
    ) -> list[StoredSchedule]:
        """Return the same of the run-time schedules, those due longest first."""
        is_due = HAS_KEY, Row.check_at <= now
        return load_schedules(
            self.database, *is_due, order=(Row.check_at,), limit=limit, with_payload=with_payload
        )

    @writing
    def declare(
        self, changed: Sequence[StoredSchedule], sockets: Collection[QueueName], *, term: int
    ) -> None:
        """Write declared schedules, and delete those of all but these sockets.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        present = {socket for (socket,) in select(self.database, [Row.socket], _IS_DECLARED)}
        if removed := present.difference(sockets):
            delete(self.database, Row, _IS_DECLARED, among(self.database, Row.socket, removed))
        for stored in changed:
            if stored.socket in present:
                where = _IS_DECLARED, Row.socket == stored.socket
                update(self.database, Row, where, **definition_of(stored), **position_of(stored))
            else:
                insert_schedule(self.database, stored)

    @writing
    def advance(
        self, steps: Sequence[ScheduleStep], *, term: int
    ) -> tuple[list[ScheduleStep], list[Outgoing]]:
        """Record due times together with the new positions of their schedules.

        A step is omitted if its schedule was retimed, paused, renamed or deleted since it was read.
        Returns the other steps, and the messages that may be published at once.

        Raises:
            Conflict: another term has begun.
        """
        check_term(self.database, term)
        is_read = among(self.database, Row.id, [step.stored.id for step in steps])
        locked = load_schedules(
            self.database, is_read, order=(Row.id,), with_payload=False, locked=True
        )

        present = {stored.id: stored for stored in locked}
        valid = [step for step in steps if _is_unchanged(step.stored, present.get(step.stored.id))]

        by_position = defaultdict[tuple[datetime, datetime | None, bool], list[str]](list)
        for step in valid:
            by_position[step.handled_until, step.check_at, step.is_held].append(step.stored.id)
        for (handled_until, check_at, is_held), ids in by_position.items():
            position = {"handled_until": handled_until, "check_at": check_at, "is_held": is_held}
            update(self.database, Row, [among(self.database, Row.id, ids)], **position)

        fires = [fired for step in valid for fired in step.fires]
        # A message written by an earlier leader may be in transit: only the outbox knows.
        return valid, [sent for _, sent in Scheduling(self.database).record_fires(fires) if sent]

    @reading
    def held_sockets(self) -> list[QueueName]:
        """Return the sockets that have held schedules."""
        return self._sockets(_IS_HELD)

    @writing
    def release(self, socket: QueueName) -> None:
        """Let the scheduler read the held schedules of a socket again."""
        where = _IS_HELD, Row.socket == socket
        update(self.database, Row, where, is_held=False, check_at=self.database.clock.now())

    @writing
    def set_back(self, later_than: datetime, now: datetime) -> None:
        """Let the schedules that a wrong clock has moved beyond a time continue from `now`."""
        where = [Row.handled_until > later_than]
        update(self.database, Row, where, handled_until=now, check_at=now, is_held=False)

    def _sockets(self, *where: Any) -> list[QueueName]:
        """Return the sockets of the matching rows, from one entry of an index for each socket."""
        sockets: list[QueueName] = []
        while True:
            is_later = Row.socket > (sockets[-1] if sockets else "")
            rows = select(
                self.database, [Row.socket], is_later, *where, order=[Row.socket], limit=1
            )
            if not rows:
                return sockets
            sockets.append(rows[0][0])


def _is_unchanged(read: StoredSchedule, present: StoredSchedule | None) -> bool:
    """Return whether a schedule has the socket, times and position with which it was read."""
    return (
        present is not None
        and present.schedule.has_times_of(read.schedule)
        and replace(present, schedule=read.schedule, tags=read.tags) == read
    )
