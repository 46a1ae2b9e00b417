"""Lets senders read the database of 0.6.0, so that applications can be upgraded before their cluster.

Queries get the values that the migrations would give: defaults for new columns, and no rows for new tables.
A new table that is not listed here, and every write to something new, raises `SchemaMismatch`.
"""

from __future__ import annotations

import re
from functools import cache, lru_cache
from pathlib import Path

_MIGRATIONS = Path(__file__).parents[1] / "migrations"
_ADDED = re.compile(r"^ALTER TABLE (\w+) ADD COLUMN (\w+) .*?(?: DEFAULT (.*))?;", re.MULTILINE)
_NEW_TABLES: dict[str, str] = {}
"""The new tables that senders read, with a value for each column."""


@lru_cache(1000)
def for_older_schema(sql: str, version: int) -> str:
    """Return a SELECT without the tables and columns that a schema version lacks; other statements are unchanged.

    >>> for_older_schema('SELECT "t1"."name", "t1"."key_scope" FROM "socket" AS "t1"', 39)
    'SELECT "t1"."name", \\'\\' FROM "socket" AS "t1"'
    """
    if not sql.startswith(("SELECT", "WITH")):
        return sql
    for table, column, default in _new_columns(version):
        for alias in re.findall(rf'"{table}" AS ("\w+")', sql):
            sql = sql.replace(f'{alias}."{column}"', default or "NULL")
    for table, columns in _NEW_TABLES.items():
        empty = f"(SELECT {columns} WHERE FALSE)"
        sql = sql.replace(f'"{table}" AS "', f'{empty} AS "')
        sql = sql.replace(f"FROM {table} ", f"FROM {empty} AS {table} ")
    return sql


@cache
def _new_columns(version: int) -> list[tuple[str, str, str]]:
    """Return table, name and default of the columns that later migrations add."""
    later = [file for file in _MIGRATIONS.glob("*.sql") if int(file.name[:4]) > version]
    return [found for file in later for found in _ADDED.findall(file.read_text())]
