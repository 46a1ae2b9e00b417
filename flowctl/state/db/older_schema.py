"""Lets senders read the database of 0.6.0, so applications can be upgraded before the cluster.

Queries get the values that the migrations would give: defaults for new columns, and no rows for new
tables. A new table without `older_schema` in the catalogue, and every write to something new,
raises `SchemaMismatch`.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import cache, lru_cache
from pathlib import Path
from typing import Any

from flowctl.state.db import catalogue

_MIGRATIONS = Path(__file__).parents[1] / "migrations"
_ADDED = re.compile(r"^ALTER TABLE (\w+) ADD COLUMN (\w+) .*?(?: DEFAULT (.*))?;", re.MULTILINE)
_CREATED = re.compile(r"^CREATE TABLE (\w+)", re.MULTILINE)


@lru_cache(1000)
def for_older_schema(sql: str, version: int) -> str:
    """Return a SELECT without the tables and columns that a schema version lacks.

    Other statements are unchanged.

    >>> for_older_schema('SELECT "t1"."name", "t1"."key_scope" FROM "socket" AS "t1"', 39)
    'SELECT "t1"."name", \\'\\' FROM "socket" AS "t1"'
    """
    if not sql.startswith(("SELECT", "WITH")):
        return sql
    for table, column, default in _new_columns(version):
        for alias in re.findall(rf'"{table}" AS ("\w+")', sql):
            sql = sql.replace(f'{alias}."{column}"', default or "NULL")
    for table in _new_tables(version):
        columns = catalogue.TABLES[table].older_schema if table in sql else ""
        if not columns:
            continue
        empty = f"(SELECT {columns} WHERE FALSE)"
        sql = sql.replace(f'"{table}" AS "', f'{empty} AS "')
        sql = sql.replace(f"FROM {table} ", f"FROM {empty} AS {table} ")
    return sql


def without_new_columns(
    table: str, columns: Sequence[str], rows: Sequence[tuple[Any, ...]], version: int
) -> tuple[list[str], list[tuple[Any, ...]]]:
    """Return new rows without the columns that a schema version lacks, if these are empty.

    >>> without_new_columns("call", ("id", "canvas"), [("a", "")], 43)
    (['id'], [('a',)])
    """
    new = {column for own, column, _ in _new_columns(version) if own == table}
    kept = [
        index
        for index, column in enumerate(columns)
        if column not in new or any(row[index] for row in rows)
    ]
    return [columns[index] for index in kept], [tuple(row[index] for index in kept) for row in rows]


@cache
def _new_columns(version: int) -> list[tuple[str, str, str]]:
    """Return table, name and default of the columns that later migrations add."""
    return _ADDED.findall(_later_migrations(version))


@cache
def _new_tables(version: int) -> list[str]:
    """Return the tables that later migrations add, and that still exist."""
    later = _later_migrations(version)
    return [table for table in _CREATED.findall(later) if f"DROP TABLE {table};" not in later]


def _later_migrations(version: int) -> str:
    """Return the SQL of the migrations after a schema version."""
    files = [file for file in _MIGRATIONS.glob("*.sql") if int(file.name[:4]) > version]
    return "\n".join(file.read_text() for file in files)
