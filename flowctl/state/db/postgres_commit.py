"""Sends a commit of new calls to Postgres in one statement, which saves six round trips or more.

This module knows tables and rows, not what they mean: `DeferredWrites` collects them from the code
that also runs in the general transaction. The server checks what that code assumed, and writes all
or nothing. Only one row may exist already: the record of a running call, if the same attempt of the
same worker replaces it and ends its lease.

A small commit calls a procedure, whose plans are made once per connection. A large one is sent
column by column, with a value that all rows share only once, which is worth a second round trip and
new plans.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, cast

import msgspec

from flowctl.base.clock import SystemClock
from flowctl.errors import Conflict
from flowctl.state.db.database import Database, Repository, representable, single_statement
from flowctl.state.db.deferred_writes import DeferredWrites, NeedsTransaction
from flowctl.state.db.drivers import Rows, json_rows
from flowctl.state.db.postgres_deletion import deletion
from flowctl.state.db.tables import Table, column_names
from flowctl.state.db.traffic_tables import (
    ADD_FINISHED,
    DEPENDENT_TABLES,
    CallRow,
    EventRow,
    FinishedCountRow,
    OutboxRow,
    QueuedCallRow,
    ResultRow,
)

MANY_CALLS = 48
MANY_BYTES = 64 * 1024
"""Bytes of results from which a commit of few calls is large."""
MAX_FAILURES = 3
PAUSE = 1.0
"""Seconds without an attempt after the server has refused `MAX_FAILURES` in a row."""


def _columns(table: type[Table], serial: str = "") -> set[str]:
    return set(column_names(table)) - {serial}


_INSERTS = {
    "call": _columns(CallRow, "seq"),
    "result": _columns(ResultRow),
    "event": _columns(EventRow, "id"),
    "outbox": _columns(OutboxRow),
    "queued_call": _columns(QueuedCallRow),
    "finished_count": _columns(FinishedCountRow),
}
_DELETES = {"outbox": {"message_id", "attempt", "queue"}, "queued_call": {"run_id", "call_id"}}
_RULES = {"queued_call": "ON CONFLICT DO NOTHING", "finished_count": ADD_FINISHED}
"""For the tables in which a row may exist."""
_HAS_DEPENDENTS = " OR ".join(
    f"EXISTS (SELECT FROM {table} WHERE call_id = ANY (ids))" for table in DEPENDENT_TABLES
)
_NO_ROWS = Rows((), ())


class SingleStatement(Repository):
    """Attempts commits without a transaction of several statements."""

    def __init__(self, database: Database) -> None:
        super().__init__(database)
        self._timer = SystemClock()
        self._paused_until = 0.0
        self._failures = 0

    def attempt[T](self, write: Callable[[Database], T]) -> T | None:
        """Return the value of `write` if its writes took effect; None if nothing was written."""
        if self._timer.monotonic() < self._paused_until:
            return None
        try:
            value = self._run(write)
        except NeedsTransaction:
            return None
        except Conflict:  # another writer added one of the rows after the check
            value = None
        self._failures = self._failures + 1 if value is None else 0
        if self._failures >= MAX_FAILURES:  # the next would probably fail, too
            self._paused_until = self._timer.monotonic() + PAUSE
        return value

    @single_statement
    def _run[T](self, write: Callable[[Database], T]) -> T | None:
        writes = DeferredWrites(self.database, _INSERTS, _DELETES)
        value = write(cast("Database", writes))
        # Their keys keep a repeated statement from writing twice.
        if "call" not in writes.inserted and (writes.inserted or not writes.leases.new):
            raise NeedsTransaction("call")
        needs_procedure = writes.canvas or writes.leases.worker
        send = _call_procedure if needs_procedure or not _is_large(writes) else _send_columns
        with representable():
            return value if send(self.database.cursor(), writes) else None


def _is_large(writes: DeferredWrites) -> bool:
    results = writes.inserted.get("result", _NO_ROWS).rows
    size = sum(len(row[-1]) for row in results)
    return len(writes.inserted["call"].rows) >= MANY_CALLS or size >= MANY_BYTES


# Small commits

_PARAMETERS = {"call": "calls", "result": "results", "event": "told", "outbox": "posted"}
_KEPT = {"id", "at"}
"""The columns of a running call that its outcome does not replace."""
_RECORD = "record_commit(%s, %s, %s, %s, %s, %s, %s, %s, %s)"
_CALL = f"SELECT {_RECORD}"
_CALL_IN_RUNS = f"SELECT CASE WHEN {_RECORD} THEN record_in_runs(%s, %s, %s) ELSE FALSE END"
"""Runs of a single call do not need the second procedure."""
_IN_CANVAS = (
    " FROM (SELECT FROM canvas WHERE id = %s AND NOT failed FOR UPDATE SKIP LOCKED) AS running"
)
"""The procedures run only if the canvas can be locked, so no cancellation overlaps with them."""
_IN_RUNS = f"""
CREATE OR REPLACE FUNCTION record_in_runs(closed json, opened json, counted json)
RETURNS boolean LANGUAGE plpgsql
SET lock_timeout = '5s' SET enable_seqscan = off SET jit = off AS $$
DECLARE
    gone record;
BEGIN
    IF closed IS NOT NULL THEN
        FOR gone IN SELECT * FROM json_to_recordset(closed) AS keys (run_id text, call_id text) LOOP
            DELETE FROM queued_call WHERE run_id = gone.run_id AND call_id = gone.call_id;
        END LOOP;
    END IF;
    IF opened IS NOT NULL THEN
        INSERT INTO queued_call SELECT * FROM json_populate_recordset(NULL::queued_call, opened)
        {_RULES["queued_call"]};
    END IF;
    IF counted IS NOT NULL THEN
        INSERT INTO finished_count
        SELECT * FROM json_populate_recordset(NULL::finished_count, counted)
        {_RULES["finished_count"]};
    END IF;
    RETURN TRUE;
END
$$
"""
"""Both procedures delete row by row, by an index: a plan lasts, also one for an empty table."""
_FRESH = """
CREATE OR REPLACE FUNCTION record_fresh(calls json, results json, told json, posted json, sent json)
RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    RETURN record_commit(calls, results, told, posted, sent, NULL, NULL, NULL, NULL);
END
$$
"""
"""Workers of the previous release call this procedure: its parameters must not change."""
_NOW = "(extract(epoch from clock_timestamp()) * 1000000)::bigint"
_DEFAULTS = """
SELECT relname, attname, pg_get_expr(adbin, adrelid) FROM pg_attrdef
JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum AND attnotnull
JOIN pg_class ON pg_class.oid = adrelid WHERE adrelid = ANY (%s::regclass[])
"""


def install(database: Database) -> None:
    """Replace the procedure by one that writes the present columns."""
    rows = database.execute(_DEFAULTS, [list(_PARAMETERS)]).fetchall()
    database.execute(procedure({(table, column): value for table, column, value in rows}))


def procedure(defaults: Mapping[tuple[str, str], str]) -> str:
    """Return the definitions of the procedures; the first returns false if it wrote nothing.

    `defaults` are SQL expressions by table and column: workers of earlier releases omit newer
    columns.
    """
    inserts = "".join(
        f"""
    IF {parameter} IS NOT NULL THEN
        {_insert(table, defaults)};
    END IF;"""
        for table, parameter in _PARAMETERS.items()
        if table != "call"
    )
    outcome = ", ".join(f"{name} = excluded.{name}" for name in sorted(_INSERTS["call"] - _KEPT))
    return f"""
CREATE OR REPLACE FUNCTION record_commit(
    calls json, results json, told json, posted json, sent json,
    holder text, leased text[], lease_micros bigint, released text[]
)
RETURNS boolean LANGUAGE plpgsql
SET lock_timeout = '5s' SET enable_seqscan = off SET jit = off AS $$
DECLARE
    gone record;
    written bigint;
    ids text[] := ARRAY(SELECT json_array_elements(calls) ->> 'id');
BEGIN
    IF {_HAS_DEPENDENTS} THEN
        RETURN FALSE;
    END IF;
    IF sent IS NOT NULL THEN
        FOR gone IN SELECT * FROM json_populate_recordset(NULL::outbox, sent) LOOP
            DELETE FROM outbox
            WHERE message_id = gone.message_id AND attempt = gone.attempt AND queue = gone.queue;
        END LOOP;
    END IF;
    IF released IS NOT NULL THEN
        {_insert("call", defaults)}
        ON CONFLICT (id) DO UPDATE SET {outcome}
        WHERE call.id = ANY (released) AND call.status = 'running'
            AND call.worker = excluded.worker AND call.attempt = excluded.attempt;
        GET DIAGNOSTICS written = ROW_COUNT;
        IF written < cardinality(ids) THEN
            RAISE unique_violation;
        END IF;
        DELETE FROM call_owner WHERE call_id = ANY (released) AND worker || '' = holder;
    ELSIF calls IS NOT NULL THEN
        {_insert("call", defaults)};
    END IF;{inserts}
    IF leased IS NOT NULL THEN
        INSERT INTO call_owner (call_id, worker, expires_at)
        SELECT unnest(leased), holder, {_NOW} + lease_micros;
    END IF;
    RETURN TRUE;
EXCEPTION WHEN unique_violation OR cardinality_violation THEN
    RETURN FALSE;
END
$$;
{_FRESH};
{_IN_RUNS}"""


def _insert(table: str, defaults: Mapping[tuple[str, str], str]) -> str:
    names = sorted(_INSERTS[table])
    parameter = _PARAMETERS[table]
    values = [
        f"COALESCE({name}, {defaults[table, name]})" if (table, name) in defaults else name
        for name in names
    ]
    return f"""INSERT INTO {table} ({", ".join(names)})
        SELECT {", ".join(values)} FROM json_populate_recordset(NULL::{table}, {parameter})"""


def _call_procedure(cursor: Any, writes: DeferredWrites) -> bool:
    groups = [*map(writes.inserted.get, _PARAMETERS), writes.deleted.get("outbox")]
    of_runs = [
        writes.deleted.get("queued_call"),
        writes.inserted.get("queued_call"),
        writes.inserted.get("finished_count"),
    ]
    worker, leased, seconds, released = writes.leases

    statement = _CALL
    values: list[Any] = [json_rows(*group) if group else None for group in groups]
    values += [worker, sorted(set(leased)) or None, round(seconds * 1e6), list(released) or None]
    if any(of_runs):
        statement = _CALL_IN_RUNS
        values += [json_rows(*group) if group else None for group in of_runs]
    if writes.canvas:
        statement += _IN_CANVAS
        values.append(writes.canvas)

    cursor.execute(statement, values)
    return bool(cursor.fetchone() == (True,))


# Large commits

_LIMIT = "SET LOCAL lock_timeout = '5s';"
_ARE_NEW = f"""{_LIMIT}
SELECT NOT ({_HAS_DEPENDENTS} OR EXISTS (SELECT FROM call WHERE id = ANY (ids)))
FROM (SELECT ARRAY(SELECT json_array_elements_text(%s)) AS ids OFFSET 0) AS batch
"""
"""A failed INSERT would show it, too, but the server would log the statement with all values."""
_SETTINGS = f"""{_LIMIT}
DO $$ BEGIN
    SET LOCAL default_toast_compression = lz4;
EXCEPTION WHEN undefined_object OR invalid_parameter_value THEN
    NULL;
END $$"""
"""The default compression takes a sixth of the time of a commit; not all servers have lz4."""
_ELEMENTS = "json_array_elements_text(%s)"
_READERS = {
    bytes: f"decode({_ELEMENTS}, 'base64')",
    float: f"{_ELEMENTS}::float8",
    int: f"{_ELEMENTS}::bigint",
    bool: f"{_ELEMENTS}::boolean",
}
"""The expression for a column that contains a value of this type; the first match applies."""


def _send_columns(cursor: Any, writes: DeferredWrites) -> bool:
    calls = writes.inserted["call"]
    id_index = calls.columns.index("id")
    cursor.execute(_ARE_NEW, [_array([row[id_index] for row in calls.rows])])
    if not cursor.fetchone()[0]:
        return False

    statements = [_SETTINGS]
    values: list[Any] = []
    for table, group in writes.deleted.items():
        statement, parameters = deletion(table, *group)
        statements.append(statement)
        values += parameters
    for table, group in writes.inserted.items():
        select = _select(group, values)
        names = ", ".join(group.columns)
        statements.append(f"INSERT INTO {table} ({names}) {select} {_RULES.get(table, '')}")

    cursor.execute(";".join(statements), values)  # statements of one message are one transaction
    return True


def _select(group: Rows, values: list[Any]) -> str:
    """Return the query that yields the rows, and append its parameters to `values`."""
    terms: list[str] = []
    for column in zip(*group.rows, strict=True):
        first = column[0]
        # The first column decides the number of rows.
        if column.count(first) == len(column) and (terms or len(column) == 1):
            terms.append("%s")
            values.append(first)
        else:
            types = set(map(type, column))
            terms.append(next((_READERS[kind] for kind in _READERS if kind in types), _ELEMENTS))
            values.append(_array(column))
    return f"SELECT {', '.join(terms)}"


def _array(column: Sequence[Any]) -> str:
    return msgspec.json.encode(column).decode()
