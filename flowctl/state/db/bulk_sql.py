"""Hand-written SQL for many rows in few statements, used by the hot path.

One statement with 64 rows costs a fraction of 64 statements, and building it with peewee would cost
more than executing it. Each driver passes the rows in its fastest way.
"""

from collections.abc import Mapping, Sequence
from functools import cache
from itertools import compress
from typing import TYPE_CHECKING, Any, cast

from flowctl.state.db.database import UNSTORABLE, Database, representable, unstorable

if TYPE_CHECKING:
    from flowctl.state.db.network_scope import ScopedDatabase

_ROWS = 1000
"""Rows in one statement: with 23 columns, more would exceed the limit of parameters."""

Row = tuple[Any, ...]
_PORTION = 500


def insert_new(database: Database, table: str, columns: Sequence[str], rows: Sequence[Row]) -> None:
    """Insert rows; rows with an existing key are skipped."""
    insert_rows(database, table, columns, rows, "ON CONFLICT DO NOTHING")


def insert_rows(
    database: Database, table: str, columns: Sequence[str], rows: Sequence[Row], rule: str = ""
) -> None:
    """Insert rows under a conflict rule; without one, an existing key is an error."""
    try:
        for chunk in chunks(rows, _ROWS):
            database.driver.insert(database.cursor(), table, columns, chunk, rule)
    except UNSTORABLE as error:
        raise unstorable(error) from error


def upsert(
    database: Database, table: str, columns: Sequence[str], rows: Sequence[Row], rule: str
) -> set[str]:
    """Insert rows of different ids under a conflict rule and return the ids that were written."""
    written: set[str] = set()
    try:
        for chunk in chunks(rows, _ROWS):
            written.update(database.driver.upsert(database.cursor(), table, columns, chunk, rule))
    except UNSTORABLE as error:
        raise unstorable(error) from error
    return written


def update_rows(
    database: Database,
    table: str,
    assignments: str,
    condition: str,
    values_by_id: Mapping[str, Mapping[str, int | str]],
) -> set[str]:
    """Update rows by their IDs, and return the IDs of those that met the condition.

    The assignments refer to the values of a row by name, as in `size = {size}`.
    """
    if not values_by_id:
        return set()
    names = list(next(iter(values_by_id.values())))
    numbered = assignments.format_map({name: f"{{{at}}}" for at, name in enumerate(names, 1)})
    rows = sorted((id_, *map(values.get, names)) for id_, values in values_by_id.items())
    updated: set[str] = set()
    for chunk in chunks(rows):
        with representable():
            cursor = database.cursor()
            updated.update(database.driver.update(cursor, table, numbered, condition, chunk))
    return updated


def delete_keys(database: Database, table: str, column: str, keys: Sequence[str]) -> None:
    """Delete the rows whose column is one of the keys."""
    for chunk in chunks(keys, _ROWS):
        marks = ",".join([database.driver.parameter] * len(chunk))
        database.execute(f"DELETE FROM {table} WHERE {column} IN ({marks})", chunk)


def delete_rows(
    database: Database, table: str, columns: Sequence[str], keys: Sequence[Row]
) -> None:
    """Delete the rows whose columns are one of the keys."""
    for chunk in chunks(keys, _ROWS):
        with representable():
            database.driver.delete(database.cursor(), table, columns, chunk)


def look_up(database: Database, query: str, looks: Sequence[Row]) -> list[Row]:
    """Run a query for each element of `looks`, whose values it refers to as `{0}`, `{1}` ...

    The rows have no order. All elements have values of the same types.
    """
    if not looks:
        return []
    if database.unlimited is not database:
        query = cast("ScopedDatabase", database).limit(query)
    with representable():
        return list(database.driver.look_up(database.cursor(), query, looks))


def non_empty(database: Database, tables: Sequence[str]) -> list[str]:
    """Return those of the tables that contain rows."""
    return list(compress(tables, database.execute(_have_rows(*tables)).fetchone()))


@cache
def _have_rows(*tables: str) -> str:
    looks = ", ".join(f"EXISTS (SELECT 1 FROM {table})" for table in tables)
    return f"SELECT {looks}"


def chunks[T](values: Sequence[T], size: int = _PORTION) -> list[Sequence[T]]:
    """Return the values in chunks that fit into one statement."""
    if len(values) <= size:
        return [values] if values else []
    return [values[start : start + size] for start in range(0, len(values), size)]
