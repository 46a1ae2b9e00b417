"""Limits what a store reads to some networks, for users who have rights in these only.

In each SELECT, common table expressions take the place of the tables, so no query can forget the
condition, which follows from the declaration of the table in `catalogue.py`.

Statements that write or lock rows are not changed: before a change, services check the right to
make it (`Control.may_write`).
"""

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Any

from flowctl.base.text.environments import is_pattern
from flowctl.model.addresses import queue_prefix
from flowctl.model.networks.name_history import NameChange, NameHistory, Span
from flowctl.state.db.catalogue import TABLES
from flowctl.state.db.database import Database
from flowctl.state.db.fields import moment
from flowctl.state.db.scope_conditions import Reader
from flowctl.state.db.table_life import (
    Declaration,
    InColumn,
    InFullName,
    InRecord,
    OfCall,
    Unfiltered,
)

_CHANGES_OF_NETWORKS = (
    "SELECT seq, at, old, new FROM name_change"
    " WHERE old = replace(old, '.', '') || '.' ORDER BY seq"
)
"""Selects the changes of names whose only dot is at the end (`shop.`): those of networks."""
_WORD = re.compile(r"\w+")


@lru_cache(4000)
def limit_select(sql: str, reader: Reader) -> str:
    """Return a SELECT that finds only the rows of a reader.

    >>> print(limit_select('SELECT name FROM "plug"', Reader(("shop",), spans=(), is_sqlite=False)))
    WITH "plug" AS (SELECT * FROM "plug" WHERE network IN ('shop')) SELECT name FROM "plug"
    """
    expressions = []
    for declared in _mentioned_tables(sql):
        if condition := _visible_rows(declared, reader):
            whole_table = reader.table(declared.name)
            expressions.append(
                f'"{declared.name}" AS (SELECT * FROM {whole_table} WHERE {condition})'
            )
    if not expressions:
        return sql
    return f"WITH {', '.join(expressions)} {sql}"


def _mentioned_tables(sql: str) -> list[Declaration]:
    """Return the tables whose names are words of a statement; one too many does no harm."""
    words = set(_WORD.findall(sql))
    return [declared for name, declared in TABLES.items() if name in words]


def _visible_rows(declared: Declaration, reader: Reader) -> str:
    """Return the condition for the rows of a table that a reader finds; empty for all."""
    if isinstance(declared.scope, Unfiltered):
        return ""
    if declared.scope:
        return declared.scope(reader)
    return _rows_of_own_networks(declared, reader)


def _rows_of_own_networks(declared: Declaration, reader: Reader) -> str:
    """Return the condition that a row is in a network of the reader; empty if rows have none."""
    match declared.network:
        case InColumn(column=column):
            return reader.has_network(column)
        case InFullName(column=column):
            return reader.has_prefix(column)
        case InRecord():
            return reader.has_record()
        case OfCall():
            return (
                f"EXISTS (SELECT 1 FROM {reader.table('call')} AS owner"
                f" WHERE owner.id = call_id AND {reader.has_record()})"
            )
        case _:
            return ""


@lru_cache(4000)
def _reads_records(sql: str) -> bool:
    """Return whether a statement reads rows that keep the name that their network had."""
    return any(
        isinstance(declared.network, InRecord | OfCall) for declared in _mentioned_tables(sql)
    )


class ScopedDatabase:
    """A database whose queries find only objects of some networks.

    It shares the connections of the database that it limits.
    """

    def __init__(self, database: Database, networks: Sequence[str], hides_logins: bool) -> None:
        self._database = database
        self._networks = tuple(networks)
        self._hides_logins = hides_logins
        self._is_sqlite = database.driver.name == "SQLite"
        self.compiler = database.driver.compiler(self.execute)

    def __getattr__(self, name: str) -> Any:
        """Return everything else of the shared database."""
        return getattr(self._database, name)

    def execute(self, sql: str, params: Sequence[Any] | None = None) -> Any:
        """Execute a statement in the present unit of work and return its cursor."""
        return self._database.execute(self.limit(sql), params)

    def limit(self, sql: str) -> str:
        """Return a statement that reads only rows of these networks, unless it writes or locks."""
        lock = self._database.driver.lock
        is_locking = bool(lock) and sql.endswith(lock)
        if is_locking or not sql.startswith("SELECT"):
            return sql
        spans = self._spans() if _reads_records(sql) else ()
        return limit_select(sql, Reader(self._networks, spans, self._is_sqlite, self._hides_logins))

    def _spans(self) -> tuple[Span, ...]:
        """Return the names that the networks have had, each with its period."""
        changes = [
            NameChange(seq=seq, at=moment(at), old=old, new=new, keeps_keys=True)
            for seq, at, old, new in self._database.execute(_CHANGES_OF_NETWORKS).fetchall()
        ]
        history = NameHistory(changes)
        names = (name for name in self._networks if not is_pattern(name))
        return tuple(span for name in names for span in history.spans(queue_prefix(name)))

    def rows(self, query: Any) -> list[tuple[Any, ...]]:
        """Execute a peewee query and return its rows as tuples of values."""
        return list(query.tuples().execute(self.compiler))
