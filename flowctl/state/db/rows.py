"""Helpers for repositories: read, find, write, and record events.

Each function runs in the present unit of work.

Each change of a row by a user gives the column `receipt` a new ID, so that a writer notices the
change of another.
"""

from collections.abc import Callable, Iterable, Sequence
from datetime import datetime
from functools import partial
from typing import Any, cast

from msgspec import Struct
from peewee import (
    SQL,
    BigIntegerField,
    Expression,
    Field,
    FieldAlias,
    Function,
    Negated,
    Node,
    TextField,
    Value,
    fn,
)

from flowctl.base.text.approval_links import hide_links
from flowctl.errors import Conflict, InvalidInput, NotFound
from flowctl.model.addresses import has_network, split_address
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.revisions import CANCELLATION_STEP
from flowctl.model.ids import new_id
from flowctl.model.networks.naming import nearest
from flowctl.state.db.bulk_sql import insert_new, insert_rows
from flowctl.state.db.database import Database
from flowctl.state.db.drivers import Rows
from flowctl.state.db.environments import Environments
from flowctl.state.db.fields import TextColumn, clean, micros, moment
from flowctl.state.db.tables import CounterRow, NetworkRow, Table, columns, table_name
lazy from flowctl.state.db import traffic_tables

READ_ALL_FROM = 500
"""Number of names from which reading all rows is cheaper than single queries."""
_UNCONVERTED = frozenset({TextField, TextColumn, BigIntegerField, SQL})
"""Kinds of columns whose values both drivers return with the right type."""
_FEW_KEYS = 4
"""Up to this number of keys, `among` writes a parameter for each."""
_MOST_CACHED_ITEMS = 12
"""Up to this number of values, an IN is cached by its length; longer ones are not cached."""


def load[S: Struct](
    database: Database,
    struct: type[S],
    table: Any,
    *where: Any,
    order: Any = None,
    limit: int | None = None,
    locked: bool = False,
) -> list[S]:
    """Return the rows that match all of `where` as values, sorted by name by default."""
    # Fields without a column are filled by the caller.
    names = tuple(name for name in struct.__struct_fields__ if name in table._meta.fields)  # noqa: SLF001
    sort_columns = order or (table.name,)
    fields = columns(table, names)
    rows = select(database, fields, *where, order=sort_columns, limit=limit, locked=locked)
    return [struct(**dict(zip(names, row, strict=True))) for row in rows]


def select(
    database: Database,
    fields: Sequence[Any],
    *where: Any,
    order: Sequence[Any] = (),
    limit: int | None = None,
    offset: int = 0,
    locked: bool = False,
) -> list[tuple[Any, ...]]:
    """Return columns of the rows of a table that match all conditions.

    `locked` rows cannot be changed by others until the transaction ends.
    """
    table = fields[0].model
    locks = locked and bool(database.driver.lock)

    def build() -> Any:
        query = table.select(*fields).order_by(*order).limit(limit).offset(offset or None)
        if locks:
            query = query.for_update()
        return query.where(*where) if where else query

    names = [field.sql if isinstance(field, SQL) else field.name for field in fields]
    kind = ("select", table, *names, len(order), limit is None, bool(offset), locks)
    parts = [*where, *order]
    if limit is not None:
        parts.append(limit)
    if offset:
        parts.append(offset)
    rows = database.execute(*cached_sql(database, kind, parts, build)).fetchall()
    if not rows:
        return []
    converted = [
        values if type(field) in _UNCONVERTED else map(field.python_value, values)
        for field, values in zip(fields, zip(*rows, strict=True), strict=True)
    ]
    return list(zip(*converted, strict=True))


def count(database: Database, table: Any, *where: Any) -> int:
    """Return the number of rows of a table that match all conditions."""

    def build() -> Any:
        return table.select(fn.COUNT(SQL("*"))).where(*where)

    return int(
        database.execute(*cached_sql(database, ("count", table), where, build)).fetchone()[0]
    )


def within(table: Any, **values: str) -> list[Any]:
    """Return equality conditions for these columns; empty values match all."""
    return [getattr(table, name) == value for name, value in values.items() if value]


def exactly(table: Any, **values: str) -> list[Any]:
    """Return equality conditions for these columns, including empty values: for writes."""
    return [getattr(table, name) == value for name, value in values.items()]


def among(database: Database, column: Any, keys: Iterable[str | int]) -> Any:
    """Return the condition that a column is one of many keys.

    They are one parameter: with `in_`, writing the statement takes longer than running it.
    """
    keys = list(keys)
    if len(keys) <= _FEW_KEYS:
        return column.in_(keys)
    return Expression(column, "", SQL(*database.driver.among(keys)))


def distinct_values(database: Database, column: Any) -> list[Any]:
    """Return the sorted texts in the first column of an index; each costs one step in it."""
    values: list[Any] = []
    last = ""
    while rows := select(database, [column], column > last, order=[column], limit=1):
        ((last,),) = rows
        values.append(last)
    return values


def find[S: Struct](
    database: Database, struct: type[S], table: Any, kind: str, name: str, network: str = ""
) -> S:
    """Return the one object of that name; `network/name` names the network as well.

    Raises:
        NotFound: there is none.
        InvalidInput: several networks have one.
    """
    if has_network(name) and hasattr(table, "network"):
        network, name = split_address(name)
    # Danger: an empty name matches any object, so a single existing object would be found
    if not name:
        raise NotFound(kind, name)

    matches = load(database, struct, table, *within(table, name=name, network=network))
    if not matches:
        raise NotFound(kind, name, near=_nearest(database, table, name, network))

    if len(matches) > 1:
        matches = Environments(database).originals_first(
            matches, lambda match: cast("Any", match).network
        )
    if len(matches) > 1:
        networks = ", ".join(sorted(cast("Any", match).network for match in matches))
        raise InvalidInput(
            f'{kind} "{name}" is in several apps: {networks}', remedy=f"use APP/{name}"
        )
    return matches[0]


def _nearest(database: Database, table: Any, name: str, network: str) -> str:
    query = table.select(table.name).where(*within(table, network=network) or [table.name != ""])
    known = [row[0] for row in database.rows(query.distinct().limit(10_000))]
    return nearest(name, known)


def server_time(database: Database) -> datetime:
    """Return the time of the database server, which is comparable across hosts."""
    if not database.driver.now:
        return database.clock.now()
    return moment(database.execute(f"SELECT {database.driver.now}").fetchone()[0])


def insert(database: Database, table: type[Table], rows: Iterable[dict[str, Any]]) -> None:
    """Insert rows, which may contain expressions."""
    for row in rows:
        names, values = _assignments(table, row)
        kind = ("insert", table, *names)
        database.execute(*cached_sql(database, kind, values, partial(table.insert, **row)))


def insert_many(database: Database, table: Any, rows: Iterable[dict[str, Any]]) -> None:
    """Insert rows of plain values with the same columns, many in one statement.

    The SQL is written by hand: generating it with peewee takes four times as long as executing it.
    """
    rows = list(rows)
    if not rows:
        return
    fields = [getattr(table, name) for name in rows[0]]
    names = [field.column_name for field in fields]
    columns = [(name, field.db_value) for name, field in zip(rows[0], fields, strict=True)]
    plain = [tuple(convert(row[name]) for name, convert in columns) for row in rows]
    insert_rows(database, table_name(table), names, plain)


def update(database: Database, table: Any, where: Iterable[Any], **values: Any) -> int:
    """Write these columns of the rows that match all conditions."""
    where = list(where)
    names, parts = _assignments(table, values)
    kind = ("update", table, *names)
    statement = cached_sql(
        database, kind, parts + where, lambda: table.update(**values).where(*where)
    )
    return int(database.execute(*statement).rowcount)


def _assignments(table: Any, values: dict[str, Any]) -> tuple[list[str], list[Any]]:
    """Return the names of columns and their new values in the order in which peewee writes them."""
    fields = [getattr(table, name) for name in values]
    fields.sort(key=lambda field: field.get_sort_key(None))
    news = [values[field.name] for field in fields]
    return [field.name for field in fields], [
        new if isinstance(new, Node) else field.to_value(new)
        for field, new in zip(fields, news, strict=True)
    ]


def delete(database: Database, table: Any, *where: Any) -> int:
    """Delete the rows that match all conditions and return their number."""
    statement = cached_sql(database, ("delete", table), where, lambda: table.delete().where(*where))
    return int(database.execute(*statement).rowcount)


EXPIRE_CHUNK = 5_000
"""Rows deleted in one transaction, so that others do not wait long."""


def expire(database: Database, table: Any, before: datetime, *also: Any) -> tuple[int, bool]:
    """Delete about `EXPIRE_CHUNK` of the older rows; return their number, and whether none is left.

    Only rows that match `also` are deleted.
    """
    rest = table.select(table.at).where(table.at < before, *also).order_by(table.at)
    cut = database.rows(rest.limit(1).offset(EXPIRE_CHUNK))
    where = table.at <= cut[0][0] if cut else table.at < before
    deleted: int = delete(database, table, where, *also)
    return deleted, not cut


def identity(database: Database) -> dict[str, Any]:
    """Return initial values of the columns that every record has beside its name."""
    now = database.clock.now()
    return {"id": new_id(), "receipt": new_id(), "created_at": now, "updated_at": now}


def write_stamp(database: Database) -> dict[str, Any]:
    """Return the columns that every change by a user updates: receipt and time."""
    return {"receipt": new_id(), "updated_at": database.clock.now()}


def record(
    database: Database, kind: str, name: str, action: str, note: str = "", network: str = ""
) -> None:
    """Write an event in the present transaction."""
    now = database.clock.now()
    event = Event(id=0, at=now, kind=kind, object=name, action=action, note=note, network=network)
    write_events(database, [event])


def record_status(
    database: Database, kind: str, objects: Iterable[Any], new: str, reason: str = ""
) -> None:
    """Write an event for each of these objects whose present status is another than `new`."""
    write_events(database, status_events(database, kind, objects, new, reason))


def status_events(
    database: Database, kind: str, objects: Iterable[Any], new: str, reason: str = ""
) -> list[Event]:
    """Return the events that `record_status` writes."""
    now = database.clock.now()
    why = f": {reason}" if reason else ""

    return [
        Event(
            id=0,
            at=now,
            kind=kind,
            object=subject.name,
            action="status",
            note=f"{subject.status} -> {new}{why}",
            network=getattr(subject, "network", ""),
        )
        for subject in objects
        if subject.status != new
    ]


def write_events(database: Database, events: Iterable[Event]) -> None:
    """Insert events; their ids are assigned by the table."""
    insert_new(database, "event", *event_rows(events))


def event_rows(events: Iterable[Event]) -> Rows:
    """Return the rows of events; they contain no link of an approval."""
    rows = [
        (
            micros(event.at),
            event.kind,
            clean(event.object),
            event.action,
            hide_links(clean(event.note)),
            event.network,
            event.run_id,
        )
        for event in events
    ]
    return Rows(("at", "kind", "object", "action", "note", "network", "run_id"), rows)


def lock_desired_state(database: Database) -> None:
    """Lock the desired state against other transactions until this one ends."""
    if database.driver.lock:
        database.execute(
            f"SELECT value FROM counter WHERE name = 'revision' {database.driver.lock}"
        )


def bump_revision(database: Database, network: str = "") -> None:
    """Increment the revision of the desired state, and that of the network if given.

    It locks the counter, so call it (or `lock_desired_state`) before anything else is locked.
    """
    update(database, CounterRow, [CounterRow.name == "revision"], value=CounterRow.value + 1)
    database.driver.notify(database.cursor())
    if network:
        update(
            database,
            NetworkRow,
            [NetworkRow.name == network],
            revision=NetworkRow.revision + 1,
            **write_stamp(database),
        )


def announce_cancellation(database: Database) -> None:
    """Do the same as `bump_revision` for a cancellation, which changes no desired state."""
    later = CounterRow.value + CANCELLATION_STEP
    update(database, CounterRow, [CounterRow.name == "revision"], value=later)
    database.driver.notify(database.cursor())


def check_term(database: Database, term: int | None) -> None:
    """Ensure that the leader of `term` leads until this transaction ends; None checks nothing.

    Raises:
        Conflict: another term has begun.
    """
    if term is None:
        return
    rows = select(
        database,
        [traffic_tables.LeaseRow.term],
        traffic_tables.LeaseRow.name == "leader",
        locked=True,
    )
    present_term = rows[0][0] if rows else 0
    if present_term != term:
        raise Conflict(f"term {term} of the leader is over, now it is {present_term}")


class _UnsupportedShape(Exception):
    """A part of a statement has an unsupported shape."""


def cached_sql(
    database: Database, kind: tuple[object, ...], parts: Iterable[Any], build: Callable[[], Any]
) -> tuple[str, list[Any]]:
    """Return SQL and values of the query that `build` returns, which peewee generates slowly.

    The query must depend only on `kind` and `parts`, which contain all values in the order of the
    SQL.

    Statements of the same shape differ only in their values, so the SQL is cached by shape.
    Statements with an unsupported shape are generated each time.
    """
    values: list[Any] = []
    try:
        key = (*kind, *[_shape(part, values) for part in parts])
    except _UnsupportedShape:
        return database.write(build())
    sql = database.statements.get(key)
    if sql is None:
        sql, actual_values = database.write(build())
        if actual_values != values:  # the shape does not determine them, so it is not cached
            return sql, actual_values
        database.statements[key] = sql
    return sql, values


def _shape(part: Any, values: list[Any], convert: Callable[[Any], Any] | None = None) -> object:
    """Return the shape of a part without its values, which are added to `values`."""
    match part:
        case FieldAlias():
            raise _UnsupportedShape
        case Field():
            return part.model, part.name
        case Expression():
            convert = part.lhs.db_value if isinstance(part.lhs, Field) else None
            return _shape(part.lhs, values), part.op, part.flat, _shape(part.rhs, values, convert)
        case Negated():
            return Negated, _shape(part.node, values, convert)
        case Function(_filter=None, _order_by=None):
            return Function, part.name, _shape(part.arguments, values, convert)
        case SQL():
            values += part.params or ()
            return part.sql
        case _:
            return _shape_of_value(part, values, convert)


def _shape_of_value(part: Any, values: list[Any], convert: Callable[[Any], Any] | None) -> object:
    """Do the same for a parameter, or a collection of parts."""
    match part:
        case Value(multi=False):
            values.append(part.converter(part.value) if part.converter else part.value)
        case list() | tuple() | frozenset() if len(part) <= _MOST_CACHED_ITEMS:
            return tuple([_shape(item, values, convert) for item in part])
        case str() | int() | float() | bytes() | datetime():
            values.append(convert(part) if convert else part)
        case _:
            raise _UnsupportedShape
    return None
