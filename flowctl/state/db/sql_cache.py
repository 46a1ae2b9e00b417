"""Cache of generated SQL: peewee takes longer to generate a statement than a database to run it.

Statements of the same shape differ only in their values, so the SQL is cached by shape. Statements
with an unsupported shape are generated each time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from datetime import datetime
from typing import Any

from peewee import SQL, Expression, Field, FieldAlias, Value

from flowctl.state.db.database import Database

_FEW = 4
"""Up to this number of values, an IN is cached by its length; longer ones are not cached."""


class _Unknown(Exception):
    """A part of a statement has an unsupported shape."""


def cached_sql(
    database: Database, kind: tuple[object, ...], parts: Iterable[Any], build: Callable[[], Any]
) -> tuple[str, list[Any]]:
    """Return SQL and values of the query that `build` returns.

    The query must depend only on `kind` and `parts`, which contain all values in the order of the
    SQL.
    """
    values: list[Any] = []
    try:
        key = (*kind, *[_shape(part, values) for part in parts])
    except _Unknown:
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
            raise _Unknown
        case Field():
            return part.model, part.name
        case Expression():
            convert = part.lhs.db_value if isinstance(part.lhs, Field) else None
            return _shape(part.lhs, values), part.op, part.flat, _shape(part.rhs, values, convert)
        case SQL(params=None):
            return part.sql
        case Value(multi=False):
            values.append(part.converter(part.value) if part.converter else part.value)
        case list() if len(part) <= _FEW:
            return tuple([_shape(item, values, convert) for item in part])
        case str() | int() | float() | bytes() | datetime():
            values.append(convert(part) if convert else part)
        case _:
            raise _Unknown
    return None
