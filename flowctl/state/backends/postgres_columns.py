"""Records a large commit of new calls in Postgres, column by column.

The procedure of `postgres_commit.py` parses the name and the value of each column of each row, twice.
Here a value that all rows share is sent once, which is worth a second round trip and new plans.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from flowctl.state.backends.postgres_commit import has_dependents
from flowctl.state.db.drivers import Rows

MANY_CALLS = 48
MANY_BYTES = 64 * 1024
"""Bytes of results from which a commit of few calls is large."""

_TABLES = ("call", "result", "event", "outbox")
_LIMIT = "SET LOCAL lock_timeout = '5s';"
_IS_FRESH = f"""{_LIMIT}
SELECT NOT ({has_dependents("ids")} OR EXISTS (SELECT FROM call WHERE id = ANY (ids)))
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
}
"""The expression for a column that contains a value of this type; the first match applies."""


def is_large(groups: Sequence[Rows]) -> bool:
    """Return whether a commit is faster with `record_columns` than with the procedure."""
    calls, results = groups[:2]
    return len(calls.rows) >= MANY_CALLS or sum(len(row[-1]) for row in results.rows) >= MANY_BYTES


def record_columns(cursor: Any, groups: Sequence[Rows]) -> bool:
    """Do as `Driver.record_fresh` does without a canvas.

    Raises the unique violation of the driver if another writer records one of the rows meanwhile.
    """
    *added, sent = groups
    cursor.execute(_IS_FRESH, [_array([row[0] for row in added[0].rows])])
    if not cursor.fetchone()[0]:
        return False
    statements = [_SETTINGS]
    values: list[Any] = []
    for table, group in zip(_TABLES, added, strict=True):
        if group.rows:
            select = _select(group, values)
            statements.append(f"INSERT INTO {table} ({', '.join(group.columns)}) {select}")
    if sent.rows:
        select = _select(sent, values)
        statements.append(f"DELETE FROM outbox WHERE ({', '.join(sent.columns)}) IN ({select})")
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
