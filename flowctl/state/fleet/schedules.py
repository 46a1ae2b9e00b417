"""The table `schedule`: all schedules, and how far the scheduler has handled each.

Programs write run-time schedules, which have a key. The leader copies the declared schedules here
from their sockets, with an empty key. No write changes the revision, so no daemon reads anything
again; the leader finds due schedules by the index on `check_at`.

A due schedule whose socket does not run is *held*: it leaves that index until `release`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any

from msgspec.structs import replace
from peewee import SQL, Case, fn

from flowctl.model.addresses import QueueName, prefix_end, queue_prefix
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.schedule_steps import ScheduleStep
from flowctl.model.ids import new_id
from flowctl.model.networks.schedule import Schedule
from flowctl.model.networks.stored_schedules import (
    ScheduleFilter,
    StoredSchedule,
    id_in,
)
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Repository, reading, writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import among, check_term, count, delete, select, update, within
from flowctl.state.db.traffic_tables import ScheduleRow as Row
from flowctl.state.fleet.scheduling import Scheduling
from flowctl.state.networks.schedule_deletion import delete_schedules

# SQLite uses a partial index only if the query repeats its condition.
_IS_DECLARED = SQL("key = ''")
_HAS_KEY = SQL("key <> ''")
_IS_HELD = SQL("is_held")
_BY_NAME = (Row.socket, Row.key)
_FIELDS = (
    *(Row.id, Row.socket, Row.key, Row.tags, Row.timed_at, Row.handled_until, Row.check_at),
    *(Row.cron, Row.every, Row.once_at, Row.timezone, Row.catchup, Row.overlap, Row.paused),
)


class Schedules(Repository):
    """Declared and run-time schedules."""

    # Run-time schedules

    @writing
    def save(self, new: StoredSchedule, *, keeps_pause: bool = False) -> StoredSchedule:
        """Create or replace a run-time schedule, and return it as it is stored.

        A schedule whose times stay the same keeps its position, so no due time is lost or repeated.
        """
        is_same = Row.socket == new.socket, Row.key == new.key
        while not (present := self._load(*is_same, with_payload=False, locked=True)):
            self._insert(new)  # another program may insert or delete it at the same time
        old = present[0]
        new = replace(new, id=old.id)
        if keeps_pause:
            new = replace(new, schedule=replace(new.schedule, paused=old.schedule.paused))
        if new.schedule.has_times_of(old.schedule):
            new = replace(old, schedule=new.schedule, tags=new.tags)
            update(self.database, Row, is_same, **_definition(new))
            return new
        new = replace(new, handled_until=max(new.handled_until, old.handled_until))
        if new.schedule.paused:  # the scheduler drops the due times that wait
            new = replace(new, check_at=new.timed_at)
        update(self.database, Row, is_same, **_definition(new), **_position(new))
        return new

    @writing
    def pause(self, schedule_filter: ScheduleFilter, *, paused: bool) -> int:
        """Pause or resume run-time schedules; return how many match, changed or not."""
        now = self.database.clock.now()
        later = Case(None, [(Row.handled_until < now, micros(now))], Row.handled_until)
        changed = [*_conditions(schedule_filter), Row.paused != paused]
        times = {"timed_at": now, "check_at": now, "handled_until": later}
        update(self.database, Row, changed, paused=paused, is_held=False, **times)
        return self.count(schedule_filter)

    @writing
    def delete(self, schedule_filter: ScheduleFilter) -> int:
        """Delete run-time schedules with their due times, and return their number."""
        return delete_schedules(self.database, *_conditions(schedule_filter))

    @reading
    def count(self, schedule_filter: ScheduleFilter) -> int:
        """Return the number of run-time schedules."""
        return count(self.database, Row, *_conditions(schedule_filter))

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
        where = _conditions(schedule_filter)
        return self._load(*where, limit=limit, offset=offset, with_payload=with_payload)

    @reading
    def payloads(self, socket: QueueName, after: str, limit: int) -> list[tuple[str, str]]:
        """Return the keys and arguments of the run-time schedules of a socket, after a key."""
        where = Row.socket == socket, Row.key > after
        return select(self.database, [Row.key, Row.payload], *where, order=_BY_NAME, limit=limit)

    @reading
    def sockets(self, network: str = "") -> list[QueueName]:
        """Return the sockets that have run-time schedules, including removed sockets."""
        return self._sockets(*_conditions(ScheduleFilter(network=network)))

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
            schedules += self._load(_IS_DECLARED, is_named, with_payload=with_payload)
        return {stored.fire_name: stored for stored in schedules}

    @reading
    def with_ids(self, ids: Collection[str], *, with_payload: bool = True) -> list[StoredSchedule]:
        """Return those of these schedules that exist."""
        if not ids:
            return []
        is_named = among(self.database, Row.id, ids)
        return self._load(is_named, order=(Row.id,), with_payload=with_payload)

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
        return self._load(_IS_DECLARED, Row.check_at <= now, order=(Row.socket,), with_payload=True)

    @reading
    def due_keyed(
        self, now: datetime, limit: int, *, with_payload: bool = True
    ) -> list[StoredSchedule]:
        """Return the same of the run-time schedules, those due longest first."""
        is_due = _HAS_KEY, Row.check_at <= now
        return self._load(*is_due, order=(Row.check_at,), limit=limit, with_payload=with_payload)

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
                update(self.database, Row, where, **_definition(stored), **_position(stored))
            else:
                self._insert(stored)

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
        locked = self._load(is_read, order=(Row.id,), with_payload=False, locked=True)
        present = {stored.id: stored for stored in locked}
        valid = [step for step in steps if _is_unchanged(step.stored, present.get(step.stored.id))]
        by_position = defaultdict[tuple[datetime, datetime | None, bool], list[str]](list)
        for step in valid:
            by_position[step.handled_until, step.check_at, step.is_held].append(step.stored.id)
        for (handled_until, check_at, is_held), ids in by_position.items():
            position = {"handled_until": handled_until, "check_at": check_at, "is_held": is_held}
            update(self.database, Row, [among(self.database, Row.id, ids)], **position)
        fires = [fired for step in valid for fired in step.fires]
        written = Scheduling(self.database).fire(fires, term=None)
        # A message written by an earlier leader may be in transit: only the outbox knows.
        return valid, [sent for _, sent in fires if sent and written == len(fires)]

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

    def _insert(self, stored: StoredSchedule) -> None:
        names = {"id": new_id(), "socket": stored.socket, "key": stored.key}
        row = names | _definition(stored) | _position(stored)
        values = tuple(getattr(Row, name).db_value(value) for name, value in row.items())
        insert_new(self.database, "schedule", list(row), [values])

    def _load(
        self, *where: Any, with_payload: bool, order: Sequence[Any] = _BY_NAME, **options: Any
    ) -> list[StoredSchedule]:
        """Return schedules. Some accounts may not read payloads; without them, these are empty."""
        fields = (*_FIELDS, Row.payload) if with_payload else _FIELDS
        rows = select(self.database, fields, *where, order=order, **options)
        return [_stored(row) for row in rows]


def _stored(row: Sequence[Any]) -> StoredSchedule:
    id_, socket, key, tags, timed_at, handled_until, check_at, *definition = row
    cron, every, at, timezone, catchup, overlap, paused, *payload = definition
    schedule = Schedule(
        cron=cron,
        every=every,
        at=at,
        timezone=timezone,
        catchup=catchup,
        overlap=overlap,
        paused=paused,
        payload="".join(payload),
    )
    return StoredSchedule(
        id=id_,
        socket=socket,
        key=key,
        schedule=schedule,
        tags=tuple(filter(None, tags.split("\n"))),
        timed_at=timed_at,
        handled_until=handled_until,
        check_at=check_at,
    )


def _definition(stored: StoredSchedule) -> dict[str, Any]:
    schedule = stored.schedule
    names = ("cron", "every", "timezone", "catchup", "overlap", "paused", "payload")
    # A tag has only printable characters, so a line break can stand before and after each.
    tags = "\n".join(("", *stored.tags, ""))
    return {name: getattr(schedule, name) for name in names} | {
        "once_at": schedule.at,
        "tags": tags,
    }


def _position(stored: StoredSchedule) -> dict[str, Any]:
    names = ("timed_at", "handled_until", "check_at")
    return {name: getattr(stored, name) for name in names} | {"is_held": False}


def _is_unchanged(read: StoredSchedule, present: StoredSchedule | None) -> bool:
    """Return whether a schedule has the socket, times and position with which it was read."""
    return (
        present is not None
        and present.schedule.has_times_of(read.schedule)
        and replace(present, schedule=read.schedule, tags=read.tags) == read
    )


def _conditions(schedule_filter: ScheduleFilter) -> list[Any]:
    where = [_HAS_KEY, *within(Row, socket=schedule_filter.socket, key=schedule_filter.key)]
    if schedule_filter.network:
        prefix = queue_prefix(schedule_filter.network)
        where += [Row.socket >= prefix, Row.socket < prefix_end(prefix)]
    for tag in schedule_filter.tags:
        text = f"\n{tag}\n" if "=" in tag else f"={tag}\n"
        where.append(fn.REPLACE(Row.tags, text, "") != Row.tags)  # LIKE ignores case in SQLite
    return where
