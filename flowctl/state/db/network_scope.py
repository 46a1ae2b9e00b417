"""Limits what a store reads to some networks, for users who have rights in these only.

In each SELECT, common table expressions take the place of the tables, so no query can forget the
condition. Statements that write or lock rows are not changed: before a change, services check the right
to make it (`Control.may_write`).
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import lru_cache
from typing import Any

from flowctl.model.networks.name_history import NameChange, NameHistory, Span
from flowctl.state.db.database import Database
from flowctl.state.db.fields import micros, moment

Condition = Callable[[str, str], str]
"""Returns the condition for the visible rows from the list of networks in SQL and the prefix of tables."""
_OF_HOSTS = "network = '' AND kind IN ('agent', 'node', 'scheduler')"
"""Rows about hosts and schedulers, which serve all networks."""
_NETWORK_NAMES = "SELECT seq, at, old, new FROM name_change WHERE old = replace(old, '.', '') || '.' ORDER BY seq"
_NOT_OF_DELETED = (
    "NOT EXISTS (SELECT 1 FROM deleted_network AS deleted"
    " WHERE deleted.name = network AND at > deleted.since AND at <= deleted.until)"
)
"""The condition that a record is not that of a deleted network whose name is in use again."""


def _equals(column: str) -> Condition:
    return lambda networks, _schema: f"{column} IN ({networks})"


def _in_networks(condition: str) -> Condition:
    return lambda networks, _schema: f"network IN ({networks}) AND {condition}"


def _begins(column: str, separator: str) -> Condition:
    """Select by a name that begins with the network."""

    def condition(networks: str, _schema: str) -> str:
        starts = (f"{name[:-1]}{separator}'" for name in networks.split(", "))
        tests = (f"substr({column}, 1, {len(start) - 2}) = {start}" for start in starts)
        return f"({' OR '.join(tests)})"

    return condition


def _call(recorded: str, schema: str) -> str:
    """Select calls or tags; SQLite has no statistics, and would prefer the index of networks to those of IDs and runs."""
    return f"likelihood({recorded}, 0.1)" if schema else recorded


def _of_call(recorded: str, schema: str) -> str:
    return f'EXISTS (SELECT 1 FROM {schema}"call" AS owner WHERE owner.id = call_id AND {recorded})'


def _event(recorded: str, _schema: str) -> str:
    return f"({recorded} OR {_OF_HOSTS})"


def _with_hosts(networks: str, _schema: str) -> str:
    return f"(network IN ({networks}) OR {_OF_HOSTS})"


def _sample(networks: str, schema: str) -> str:
    processor, queue = (_begins("object", sign)(networks, schema) for sign in "/.")
    workers = f'SELECT name FROM {schema}"worker" WHERE network IN ({networks})'
    return (
        f"(kind = 'processor' AND {processor} OR kind = 'queue' AND {queue}"
        f" OR kind = 'network' AND object IN ({networks})"
        f" OR kind = 'worker' AND object IN ({workers}) OR kind = 'agent')"
    )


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
            "agent_spec", "deployment", "object_lock", "plug",
            "processor", "project_blob", "rollout", "secret", "socket", "task", "worker",
        ),
        _equals("network"),
    ),
    **dict.fromkeys(("slot", "gathering", "firing", "fire", "held_call"), _begins("socket", ".")),
    **dict.fromkeys(("outbox", "timer", "queue_trait"), _begins("queue", ".")),
    "journal": _in_networks("NOT is_of_deleted"),
    "task_entry": _in_networks(_NOT_OF_DELETED),
    "call_owner": _owner,
    "alert": _with_hosts,
    "trash": _begins("origin", "."),
    "sample": _sample,
    "stored_value": _stored_value,
    "token": _no_rows,
    "account": _no_rows,
    "account_host": _no_rows,
    "host": _no_rows,
}  # fmt: skip
"""The condition for the visible rows of each table, apart from records."""
RECORDS: Mapping[str, Condition] = {
    "call": _call,
    "event": _event,
    "run_tag": _call,
    **dict.fromkeys(("result", "stream_value"), _of_call),
}
"""Records keep the name that their network had. These get the result of `_recorded` for the list of networks."""
SHARED = frozenset(
    {
        "agent", "canvas", "canvas_failure", "canvas_node", "canvas_slot", "counter",
        "daemon_request", "daemon_response", "decision", "dropped", "lease", "library", "node", "retention", "rulebook",
        "name_change", "reused_key", "socket_identity", "secret_key", "value_chunk", "value_store", "worker_report",
        "scheduler", "deleted_network", "webhook_address",
    }
)  # fmt: skip
"""Tables that belong to no network, or are read only by the IDs of visible rows."""
_WORD = re.compile(r"\w+")


def _quoted(names: Iterable[str]) -> str:
    return ", ".join("'{}'".format(name.replace("'", "''")) for name in names)


def _recorded(spans: Sequence[Span]) -> str:
    """Return the condition that a record has one of these names of networks, and is from its period."""
    always = [span.name[:-1] for span in spans if not (span.since or span.until)]
    tests = [f"network IN ({_quoted(always)})"] if always else []
    for name, since, until in spans:
        bounds = [f"at {sign} {micros(at)}" for sign, at in ((">", since), ("<=", until)) if at]
        if bounds:
            tests.append(" AND ".join([f"network = {_quoted([name[:-1]])}", *bounds]))
    return f"(({' OR '.join(tests) or '1 = 0'}) AND {_NOT_OF_DELETED})"


@lru_cache(4000)
def _reads_records(sql: str) -> bool:
    return not RECORDS.keys().isdisjoint(_WORD.findall(sql))


@lru_cache(4000)
def limit_select(
    sql: str, networks: tuple[str, ...], schema: str = "", spans: tuple[Span, ...] = ()
) -> str:
    """Return a SELECT that reads only rows of these networks, and the records in `spans`.

    `schema` precedes the names of tables.

    >>> limit_select('SELECT name FROM "plug"', ("shop", "mail"))
    'WITH "plug" AS (SELECT * FROM "plug" WHERE network IN (\\'shop\\', \\'mail\\')) SELECT name FROM "plug"'
    """
    words = set(_WORD.findall(sql))
    tables = ", ".join(
        f'"{table}" AS (SELECT * FROM {schema}"{table}" WHERE {condition(own, schema)})'
        for conditions, own in ((CONDITIONS, _quoted(networks)), (RECORDS, _recorded(spans)))
        for table, condition in conditions.items()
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
            spans = self._spans() if _reads_records(sql) else ()
            return limit_select(sql, self._networks, self._schema, spans)
        return sql

    def _spans(self) -> tuple[Span, ...]:
        """Return the names that the networks have had, each with its period."""
        changes = [
            NameChange(seq=seq, at=moment(at), old=old, new=new, keeps_keys=True)
            for seq, at, old, new in self._database.execute(_NETWORK_NAMES).fetchall()
        ]
        history = NameHistory(changes)
        return tuple(span for name in self._networks for span in history.spans(f"{name}."))

    def rows(self, query: Any) -> list[tuple[Any, ...]]:
        """Execute a peewee query and return its rows as tuples of values."""
        return list(query.tuples().execute(self.compiler))
