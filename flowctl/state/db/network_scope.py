"""Limits what a store reads to some networks, for users who have rights in these only.

In each SELECT, common table expressions take the place of the tables, so no query can forget the
condition. Statements that write or lock rows are not changed: before a change, services check the right
to make it (`Control.may_write`).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from typing import Any

from flowctl.state.db.database import Database

Condition = Callable[[str, str], str]
"""Returns the condition for the visible rows from the list of networks in SQL and the prefix of tables."""


def _equals(column: str) -> Condition:
    return lambda networks, _schema: f"{column} IN ({networks})"


def _begins(column: str, separator: str) -> Condition:
    """Select by a name that begins with the network."""

    def condition(networks: str, _schema: str) -> str:
        starts = (f"{name[:-1]}{separator}'" for name in networks.split(", "))
        tests = (f"substr({column}, 1, {len(start) - 2}) = {start}" for start in starts)
        return f"({' OR '.join(tests)})"

    return condition


def _call(networks: str, schema: str) -> str:
    """Select calls; SQLite has no statistics, and would prefer the index of networks to those of IDs and runs."""
    condition = f"network IN ({networks})"
    return f"likelihood({condition}, 0.1)" if schema else condition


def _of_call(column: str) -> Condition:
    return lambda networks, schema: (
        f'EXISTS (SELECT 1 FROM {schema}"call" AS owner WHERE owner.id = {column}'
        f" AND owner.network IN ({networks}))"
    )


def _sample(networks: str, schema: str) -> str:
    processor, queue = (_begins("object", sign)(networks, schema) for sign in "/.")
    workers = f'SELECT name FROM {schema}"worker" WHERE network IN ({networks})'
    return (
        f"(kind = 'processor' AND {processor} OR kind = 'queue' AND {queue}"
        f" OR kind = 'network' AND object IN ({networks})"
        f" OR kind = 'worker' AND object IN ({workers}) OR kind = 'agent')"
    )


def _with_hosts(networks: str, _schema: str) -> str:
    """Select the rows of the networks, and those about hosts and schedulers, which serve all of them."""
    return f"(network IN ({networks}) OR network = '' AND kind IN ('agent', 'node', 'scheduler'))"


def _owner(networks: str, schema: str) -> str:
    """Select the claims of the networks, and all leases: these contain no message."""
    return f"(queue = '' OR {_begins('queue', '.')(networks, schema)})"


def _stored_value(networks: str, schema: str) -> str:
    """Select the values that calls of the networks made or received; the column has the IDs of networks."""
    return (
        f'EXISTS (SELECT 1 FROM {schema}"network" AS owner WHERE owner.name IN ({networks})'
        " AND replace(networks, owner.id, '') <> networks)"
    )


def _no_rows(_networks: str, _schema: str) -> str:
    return "1 = 0"


CONDITIONS: Mapping[str, Condition] = {
    "network": _equals("name"),
    **dict.fromkeys(
        (
            "agent_spec", "deployment", "journal", "object_lock", "plug",
            "processor", "project_blob", "rollout", "run_tag", "secret", "socket", "task", "task_entry",
            "worker",
        ),
        _equals("network"),
    ),
    **dict.fromkeys(("slot", "gathering", "firing", "fire", "held_call"), _begins("socket", ".")),
    **dict.fromkeys(("outbox", "timer", "queue_trait"), _begins("queue", ".")),
    "call": _call,
    "call_owner": _owner,
    **dict.fromkeys(("alert", "event"), _with_hosts),
    "trash": _begins("origin", "."),
    **dict.fromkeys(("result", "stream_value"), _of_call("call_id")),
    "sample": _sample,
    "stored_value": _stored_value,
    "token": _no_rows,
    "account": _no_rows,
    "account_host": _no_rows,
}  # fmt: skip
"""The condition for the visible rows of each table."""
SHARED = frozenset(
    {
        "agent", "canvas", "canvas_failure", "canvas_node", "canvas_slot", "counter",
        "daemon_request", "daemon_response", "decision", "dropped", "lease", "library", "node", "retention", "rulebook",
        "name_change", "reused_key", "socket_identity", "secret_key", "value_chunk", "value_store", "worker_report",
    }
)  # fmt: skip
"""Tables that belong to no network, or are read only by the IDs of visible rows."""
_WORD = re.compile(r"\w+")


@lru_cache(4000)
def limit_select(sql: str, networks: tuple[str, ...], schema: str = "") -> str:
    """Return a SELECT that reads only rows of these networks; `schema` precedes the names of tables.

    >>> limit_select('SELECT name FROM "plug"', ("shop", "mail"))
    'WITH "plug" AS (SELECT * FROM "plug" WHERE network IN (\\'shop\\', \\'mail\\')) SELECT name FROM "plug"'
    """
    named = ", ".join("'{}'".format(name.replace("'", "''")) for name in networks)
    words = set(_WORD.findall(sql))
    tables = ", ".join(
        f'"{table}" AS (SELECT * FROM {schema}"{table}" WHERE {condition(named, schema)})'
        for table, condition in CONDITIONS.items()
        if table in words
    )
    return f"WITH {tables} {sql}" if tables else sql


class ScopedDatabase:
    """A database whose queries find only objects of some networks; it shares the connections of another."""

    def __init__(self, database: Database, networks: Sequence[str]) -> None:
        self._database, self._networks = database, tuple(networks)
        # Inside of its own definition, SQLite reads an unqualified name as that of the expression.
        self._schema = "main." if database.driver.name == "SQLite" else ""
        self.compiler = database.driver.compiler(self.execute)

    def __getattr__(self, name: str) -> Any:
        """Return everything else of the shared database."""
        return getattr(self._database, name)

    def execute(self, sql: str, params: Sequence[Any] | None = None) -> Any:
        """Execute a statement in the present unit of work and return its cursor."""
        return self._database.execute(self.limit(sql), params)

    def limit(self, sql: str) -> str:
        """Return a statement that reads only the rows of these networks, unless it writes or locks."""
        lock = self._database.driver.lock
        if sql.startswith("SELECT") and not (lock and sql.endswith(lock)):
            return limit_select(sql, self._networks, self._schema)
        return sql

    def rows(self, query: Any) -> list[tuple[Any, ...]]:
        """Execute a peewee query and return its rows as tuples of values."""
        return list(query.tuples().execute(self.compiler))
