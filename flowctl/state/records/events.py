"""Recorded events, in the order in which they became visible.

A `Mark` is the position of a reader. On Postgres it has the ID of the writing transaction
(`written_by`) and that of the event; on SQLite, which has one writer, the first is 0. Listings of
all kinds omit two kinds of events: a `batch`, which reports the calls of one commit, and a
`CHANGE`, which contains a whole alert.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any

from peewee import SQL

from flowctl.model.calls.call_events import (
    AFTER_LOST_START,
    AS_NEW_CALL,
    CLEARED,
    DATA,
    INTERRUPTED,
    ON_TRIAL,
    ORPHANED,
    OUTCOMES,
    STARTED,
    LostStart,
    Mark,
    Repair,
)
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.alerts import CHANGE
from flowctl.state.db.bulk_sql import chunks
from flowctl.state.db.database import Database, Repository, reading, writing
from flowctl.state.db.fields import micros
from flowctl.state.db.rows import cached_sql, check_term, expire, load, select, within, write_events
from flowctl.state.db.tables import CounterRow
from flowctl.state.db.traffic_tables import EventRow
from flowctl.state.db.transaction_ids import NEXT_ID, TransactionIds
from flowctl.state.records.retention import event_may_expire

_UNORDERED = 200
"""Neighbouring events among which the order of the IDs may differ from that of the times."""


class Events(Repository):
    """Recorded events."""

    @writing
    def add(self, events: Sequence[Event]) -> None:
        """Record events; their ids are assigned here."""
        write_events(self.database, events)

    @reading
    def list(
        self,
        kind: str = "",
        object: str = "",  # noqa: A002
        network: str = "",
        since_id: int = 0,
        limit: int = 100,
        newest: bool = False,
        action: str = "",
        since: datetime | None = None,
    ) -> list[Event]:
        """Return events in order; with `newest` the last ones, else the first after `since_id`.

        All committed events are returned, so a lower id may still appear later. Use `stream` to
        follow them.
        """
        where = within(EventRow, kind=kind, object=object, network=network, action=action)
        where.append(EventRow.id > since_id)
        if since:
            where.append(EventRow.at >= since)
        where += [*_by_index(kind), *_listing_condition(kind)]
        order = EventRow.id.desc() if newest else EventRow.id.asc()
        events = load(self.database, Event, EventRow, *where, order=(order,), limit=limit)
        return events[::-1] if newest else events

    @reading
    def before(
        self, /, before_id: int, limit: int, since: datetime | None, *, kind: str, **names: str
    ) -> Sequence[Event]:
        """Return the events before an ID, newest first; `names` are `object` and `network`."""
        where = [*within(EventRow, kind=kind, **names), EventRow.id < before_id]
        if since:
            where.append(EventRow.at >= since)
        where += [*_by_index(kind), *_listing_condition(kind)]
        return load(
            self.database, Event, EventRow, *where, order=(EventRow.id.desc(),), limit=limit
        )

    @reading
    def emitted(
        self, network: str, processor: str, since: datetime, limit: int
    ) -> Sequence[tuple[datetime, str]]:
        """Return time and note of the latest data events that a processor emitted, oldest first."""
        earliest = select(
            self.database,
            [EventRow.id],
            EventRow.at >= since,
            order=[EventRow.at],
            limit=_UNORDERED,
        )
        if not earliest:
            return []

        # By their IDs, whose partial index omits the event of each commit.
        where = [
            EventRow.id >= min(earliest)[0],
            SQL("kind <> 'batch'"),
            SQL("kind || '' = 'call'"),
        ]
        where += [SQL("at + 0") >= micros(since), EventRow.note.contains(f'"{processor}.')]
        where += within(EventRow, action="data", network=network)

        query = EventRow.select(EventRow.at, EventRow.note).where(*where)
        latest = self.database.rows(query.order_by(EventRow.id.desc()).limit(limit))
        return latest[::-1]

    @reading
    def without_progress(self, call_id: str, limit: int) -> Sequence[Event]:
        """Return the newest events of a call, except its values on `data`, the newest first."""
        where = [*within(EventRow, kind="call", object=call_id), EventRow.action != DATA]
        order = (EventRow.id.desc(),)
        return load(self.database, Event, EventRow, *where, order=order, limit=limit)

    @reading
    def notes(self, call_ids: Sequence[str], action: str) -> Sequence[tuple[str, str]]:
        """Return the call and the note of these calls' events with an action, oldest first."""
        fields = [EventRow.id, EventRow.object, EventRow.note]
        rows = []
        for chunk in chunks(call_ids):
            where = EventRow.object.in_(chunk), EventRow.action == action
            rows += select(self.database, fields, *where)
        return [(call_id, note) for _, call_id, note in sorted(rows)]

    @reading
    def lost_starts(self, call_ids: Sequence[str]) -> dict[str, Sequence[LostStart]]:
        """Return the starts of each call since its last outcome, oldest first."""
        starts = defaultdict[str, list[LostStart]](list)
        last_actions: dict[str, str] = {}
        fields = [EventRow.id, EventRow.object, EventRow.action, EventRow.at, EventRow.note]
        for chunk in chunks(call_ids):
            where = [
                EventRow.object.in_(chunk),
                EventRow.action.in_([STARTED, ORPHANED, CLEARED, *OUTCOMES]),
            ]
            # Sorted here: the database would read all events in the order of their IDs.
            for _, call_id, action, at, note in sorted(
                select(self.database, fields, *where, EventRow.kind == "call")
            ):
                if action not in (STARTED, ORPHANED):
                    starts[call_id].clear()
                elif (last_actions.get(call_id), action) != (STARTED, ORPHANED):
                    starts[call_id].append(LostStart(at, note.startswith(ON_TRIAL)))
                last_actions[call_id] = action
        return {call_id: lost for call_id, lost in starts.items() if lost}

    @reading
    def repairs(self, call_ids: Sequence[str]) -> dict[str, Repair]:
        """Return the repairs of those of some calls that have failed and were sent again."""
        fields = [EventRow.object, EventRow.action, EventRow.at, EventRow.note]
        is_relevant = EventRow.action.in_(["failed", "sent again"])
        failed_at: dict[str, datetime] = {}
        repairs = {}
        for chunk in chunks(call_ids):
            rows = select(self.database, fields, EventRow.object.in_(chunk), is_relevant)
            for call_id, action, at, note in sorted(rows, key=lambda row: (row[2], row[1])):
                if action == "failed":
                    failed_at.setdefault(call_id, at)
                elif call_id in failed_at and not note.startswith(AS_NEW_CALL):
                    repairs[call_id] = Repair(failed_at[call_id], at, note.removeprefix("after "))
        return repairs

    @reading
    def interrupted(self, call_ids: Sequence[str]) -> set[str]:
        """Return those of some calls that have lost their worker during an attempt."""
        fields = [EventRow.object, EventRow.action, EventRow.note]
        is_about_start = EventRow.action.in_([STARTED, ORPHANED, INTERRUPTED])
        started = set[str]()
        lost = set[str]()
        for chunk in chunks(call_ids):
            rows = select(self.database, fields, EventRow.object.in_(chunk), is_about_start)
            for call_id, action, note in rows:
                if action != STARTED or note.endswith(AFTER_LOST_START) or call_id in started:
                    lost.add(call_id)
                started.add(call_id)
        return lost

    @reading
    def stream(
        self,
        after: Mark,
        *,
        network: str = "",
        kind: str = "",
        commits_of: Collection[str] | None = None,
        limit: int = 500,
        newest: bool = False,
    ) -> Sequence[tuple[Mark, Event]]:
        """Return all events after a mark, including those of calls; with `newest` the last ones.

        Transactions become visible in another order than their ids were assigned. So events are
        ordered by transaction, up to the oldest running one that can write events: no event ever
        appears before one already returned. `commits_of` omits the batches of other processors.
        """
        writer = _WRITER if _stable_condition(self.database) else "'0'"
        is_later = SQL("(written_by, id) > (%s::text::xid8, %s)", (str(after.writer), after.id))
        where = [is_later if _stable_condition(self.database) else EventRow.id > after.id]
        where += [*within(EventRow, network=network, kind=kind), *_stable_condition(self.database)]
        if commits_of is not None:
            is_listed = SQL("kind <> 'batch'")  # the condition of `event_listed_order`
            is_chosen = EventRow.object.concat("").in_(sorted(commits_of))
            where.append(is_listed | is_chosen if commits_of else is_listed)

        names = Event.__struct_fields__
        query = EventRow.select(SQL(writer), *[getattr(EventRow, name) for name in names])
        order = _order(self.database)
        way = [column.desc() for column in order] if newest else order
        rows = self.database.rows(query.where(*where).order_by(*way).limit(limit))
        if newest:
            rows = rows[::-1]

        events = [(by, Event(**dict(zip(names, row, strict=True)))) for by, *row in rows]
        return [(Mark(int(by), event.id), event) for by, event in events]

    @reading
    def mark(self, since: datetime | None = None) -> Mark:
        """Return the position after all events, or before the first one since a time."""
        writer = SQL(_WRITER if _stable_condition(self.database) else "'0'")
        query = EventRow.select(writer, EventRow.id)
        order = _order(self.database)
        if since is not None:
            first = query.where(EventRow.at >= since, *_stable_condition(self.database))
            if rows := self.database.rows(first.order_by(*order).limit(1)):
                return Mark(int(rows[0][0]), rows[0][1] - 1)

        def last() -> Any:
            stable = query.where(*(_stable_condition(self.database) or [SQL("1 = 1")]))
            return stable.order_by(*(column.desc() for column in order)).limit(1)

        rows = self.database.execute(*cached_sql(self.database, ("mark",), [1], last)).fetchall()
        return Mark(int(rows[0][0]), rows[0][1]) if rows else Mark()

    @reading
    def first_held_at(self) -> datetime | None:
        """Return the time of the first event that an open transaction keeps from `stream`."""
        if not _stable_condition(self.database):
            return None
        held = SQL(f"written_by >= {_HORIZON} AND written_by < {NEXT_ID}")
        rows = select(self.database, [EventRow.at], held, order=_order(self.database), limit=1)
        return rows[0][0] if rows else None

    def has_moved(self) -> bool:
        """Return whether `stream` holds events back because another server has written them."""
        return TransactionIds(self.database).has_moved_events()

    def correct_moved(self) -> bool:
        """Let `stream` return the events of another server; return whether there were any."""
        return TransactionIds(self.database).correct()

    def relocate(self, mark: Mark) -> Mark:
        """Return the position to continue from; it differs if the mark is from another server."""
        return TransactionIds(self.database).relocate(mark)

    @reading
    def cursor(self, name: str) -> Mark | None:
        """Return the stored position of a reader, or None before its first one."""
        of_reader = CounterRow.name.in_(list(_counters(name)))
        rows = dict(select(self.database, [CounterRow.name, CounterRow.value], of_reader))
        return Mark(*(rows[counter] for counter in _counters(name))) if rows else None

    @writing
    def advance(self, name: str, mark: Mark, *, term: int | None = None) -> None:
        """Store the position of a reader.

        Raises:
            Conflict: the leader of `term` no longer leads.
        """
        check_term(self.database, term)
        for counter, value in zip(_counters(name), mark[:2], strict=True):
            row = CounterRow.insert(name=counter, value=value)
            self.database.change(
                row.on_conflict(conflict_target=[CounterRow.name], preserve=[CounterRow.value])
            )

    def expire(self, before: datetime, network: str = "") -> int:
        """Delete older events (of a network) in short transactions; return their number."""
        deleted, is_over = self._expire(before, network)
        while not is_over:
            count, is_over = self._expire(before, network)
            deleted += count
        return deleted

    @writing
    def _expire(self, before: datetime, network: str) -> tuple[int, bool]:
        where = [*within(EventRow, network=network), event_may_expire()]
        return expire(self.database, EventRow, before, *where)


def _by_index(kind: str) -> list[Any]:
    """Return the condition that enables the partial index, which omits the many events of calls."""
    return [SQL("kind <> 'call'")] if kind not in {"", "call"} else []


def _listing_condition(kind: str) -> list[Any]:
    """Return the condition that omits packed events from listings, as in the partial index."""
    return [] if kind else [SQL("kind <> 'batch'"), EventRow.kind != CHANGE]


# Without an alias the text would be called `written_by` too, and ORDER BY would sort by it:
# "999" after "1000".
_WRITER = "written_by::text AS writer"

_HORIZON = """(SELECT COALESCE(MIN(running::text::bigint)::text::xid8, \
pg_snapshot_xmax(pg_current_snapshot()))
    FROM pg_snapshot_xip(pg_current_snapshot()) AS running
    WHERE NOT EXISTS (
        SELECT 1 FROM pg_stat_activity WHERE backend_xid = running::xid AND (
            datname <> current_database() OR NOT has_table_privilege(usesysid, 'event', 'INSERT')
        )
    ))"""
"""The oldest running transaction that can write events; the numbers are the whole server's."""


def _order(database: Database) -> tuple[Any, ...]:
    return (SQL("written_by"), EventRow.id) if _stable_condition(database) else (EventRow.id,)


def _stable_condition(database: Database) -> list[Any]:
    """Return the condition that no earlier event can still appear (IDs precede the commit)."""
    if database.driver.name != "Postgres":
        return []
    return [SQL(f"written_by < {_HORIZON}")]


def _counters(name: str) -> tuple[str, str]:
    """Return the names of the two counters that store the position of a reader."""
    return f"{name}.writer", f"{name}.id"
