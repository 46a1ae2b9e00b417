"""Deletes rows by their keys on Postgres, one after the other.

A join with the keys would be shorter. But tables such as `outbox` and `queued_call` are often empty
when they are analyzed, and the server would then compare each row of a backlog with each key.
"""

from collections.abc import Sequence
from typing import Any

from flowctl.state.db.drivers import json_rows

# A block takes no parameters, so it reads a setting that ends with the transaction.
_EACH = """SELECT set_config('flowctl.keys', %s, TRUE) IS NULL;
DO $$ DECLARE
    gone record;
    keys json := current_setting('flowctl.keys');
BEGIN
    FOR gone IN SELECT {names} FROM json_populate_recordset(NULL::{table}, keys) LOOP
        DELETE FROM {table} WHERE {condition};
    END LOOP;
END $$"""


def deletion(table: str, columns: Sequence[str], keys: Sequence[Any]) -> tuple[str, list[Any]]:
    """Return the SQL that deletes the rows with these keys in their order, and its parameters."""
    if len(keys) == 1:
        condition = " AND ".join(f"{name} = %s" for name in columns)
        return f"DELETE FROM {table} WHERE {condition}", list(keys[0])
    condition = " AND ".join(f"{name} = gone.{name}" for name in columns)
    statement = _EACH.format(table=table, names=", ".join(columns), condition=condition)
    return statement, [json_rows(columns, keys)]
