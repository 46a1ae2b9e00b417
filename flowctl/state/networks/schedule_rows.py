"""The rows of the table `schedule`, for its repository and for the commit of a call."""

from collections.abc import Sequence
from functools import reduce
from operator import or_
from typing import Any

from msgspec.structs import replace
from peewee import SQL, fn

from flowctl.model.addresses import prefix_end, queue_prefix
from flowctl.model.calls.tag_spellings import findable, spellings
from flowctl.model.ids import new_id
from flowctl.model.networks.schedule import PeriodSize, Schedule
from flowctl.model.networks.stored_schedules import (
    ScheduleFilter,
    StoredSchedule,
)
from flowctl.state.db.bulk_sql import insert_new
from flowctl.state.db.database import Database
from flowctl.state.db.rows import select, update, within
from flowctl.state.db.traffic_tables import ScheduleRow as Row

BY_NAME = (Row.socket, Row.key)
_FIELDS = (
    *(Row.id, Row.socket, Row.key, Row.tags, Row.timed_at, Row.handled_until, Row.check_at),
    *(Row.cron, Row.every, Row.once_at, Row.timezone, Row.catchup, Row.overlap, Row.paused),
    *(Row.period, Row.after_tasks, Row.ready_by),
)
HAS_KEY = SQL("key <> ''")
"""SQLite uses a partial index only if the query repeats its condition."""


def save_schedule(database: Database, new: StoredSchedule, *, keeps_pause: bool) -> StoredSchedule:
    """Create or replace a run-time schedule, and return it as it is stored.

    A schedule whose times stay the same keeps its position, so no due time is lost or repeated.
    """
    is_same = Row.socket == new.socket, Row.key == new.key
    while not (present := load_schedules(database, *is_same, with_payload=False, locked=True)):
        insert_schedule(database, new)  # another program may insert or delete it at the same time

    old = present[0]
    new = replace(new, id=old.id)
    if keeps_pause:
        new = replace(new, schedule=replace(new.schedule, paused=old.schedule.paused))

    if new.schedule.has_times_of(old.schedule):
        new = replace(old, schedule=new.schedule, tags=new.tags)
        update(database, Row, is_same, **definition_of(new))
        return new

    new = replace(new, handled_until=max(new.handled_until, old.handled_until))
    if new.schedule.paused:  # the scheduler drops the due times that wait
        new = replace(new, check_at=new.timed_at)
    update(database, Row, is_same, **definition_of(new), **position_of(new))
    return new


def load_schedules(
    database: Database,
    *where: Any,
    with_payload: bool,
    order: Sequence[Any] = BY_NAME,
    **options: Any,
) -> list[StoredSchedule]:
    """Return schedules. Some accounts may not read payloads; without them, these are empty."""
    fields = (*_FIELDS, Row.payload) if with_payload else _FIELDS
    rows = select(database, fields, *where, order=order, **options)
    return [_stored(row) for row in rows]


def insert_schedule(database: Database, stored: StoredSchedule) -> None:
    """Add a schedule, unless its socket has one with that key."""
    names = {"id": new_id(), "socket": stored.socket, "key": stored.key}
    row = names | definition_of(stored) | position_of(stored)
    values = tuple(getattr(Row, name).db_value(value) for name, value in row.items())
    insert_new(database, "schedule", list(row), [values])


def _stored(row: Sequence[Any]) -> StoredSchedule:
    id_, socket, key, tags, timed_at, handled_until, check_at, *definition = row
    cron, every, at, timezone, catchup, overlap, paused, period, after, ready_by, *payload = (
        definition
    )

    schedule = Schedule(
        cron=cron,
        every=every,
        at=at,
        period=PeriodSize(period) if period and not key else None,  # senders write keyed rows
        after=tuple(after.splitlines()),
        ready_by=ready_by,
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


def definition_of(stored: StoredSchedule) -> dict[str, Any]:
    """Return the columns that say what a schedule sends, and when."""
    schedule = stored.schedule
    names = ("cron", "every", "timezone", "catchup", "overlap", "paused", "payload")
    # A tag has only printable characters, so a line break can stand before and after each.
    pairs = (tag.partition("=") for tag in stored.tags)
    tags = "\n".join(("", *(f"{name}={findable(value)}" for name, _, value in pairs), ""))
    return {name: getattr(schedule, name) for name in names} | {
        "once_at": schedule.at,
        "period": schedule.period or "",
        "after_tasks": "\n".join(schedule.after),
        "ready_by": schedule.ready_by,
        "tags": tags,
    }


def position_of(stored: StoredSchedule) -> dict[str, Any]:
    """Return the columns that say how far the scheduler has handled a schedule."""
    names = ("timed_at", "handled_until", "check_at")
    return {name: getattr(stored, name) for name in names} | {"is_held": False}


def conditions_of(schedule_filter: ScheduleFilter) -> list[Any]:
    """Return the conditions that a run-time schedule matches a filter."""
    where = [HAS_KEY, *within(Row, socket=schedule_filter.socket, key=schedule_filter.key)]
    if schedule_filter.network:
        prefix = queue_prefix(schedule_filter.network)
        where += [Row.socket >= prefix, Row.socket < prefix_end(prefix)]
    for tag in schedule_filter.tags:
        name, sign, value = tag.partition("=")
        texts = [
            f"\n{name}={one}\n" if sign else f"={one}\n"
            for one in spellings(value if sign else tag)
        ]
        # LIKE ignores case in SQLite.
        where.append(reduce(or_, [fn.REPLACE(Row.tags, text, "") != Row.tags for text in texts]))
    return where
