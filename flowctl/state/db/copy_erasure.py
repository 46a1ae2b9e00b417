"""Deletes all rows that a deleted copy in an environment has left, including those for `undo`.

Accounts may not delete from most of these tables, such as the history. So Postgres runs the same
statements for them in the function `flowctl_erase_copy`, which accepts only a deleted copy that
the account may develop. `FUNCTIONS` is a template of `accounts/account_sql.py`.
"""

from collections.abc import Iterator

from flowctl.base.text.environments import NAME_PATTERN, PRODUCTION, SEPARATOR
from flowctl.errors import Refused
from flowctl.state.db.catalogue import TABLES
from flowctl.state.db.database import Database, Repository, reading, writing
from flowctl.state.db.environments import MARKED_NAMES, Environments
from flowctl.state.db.fields import micros
from flowctl.state.db.table_life import (
    Declaration,
    Deletion,
    InColumn,
    InFullName,
    InRecord,
    OfCall,
    Retention,
)

_NAME = "erased_network"
"""Stands for the name of the network in the statements."""
_CALLS = f"SELECT id FROM call WHERE network = {_NAME}"
_SOCKETS = f"SELECT id FROM socket_identity WHERE network = {_NAME}"
_HAS_FUNCTION = "SELECT to_regprocedure('flowctl_erase_copy(text)') IS NOT NULL"


def _begins(column: str, separator: str = ".") -> str:
    return f"substr({column}, 1, length({_NAME}) + 1) = {_NAME} || '{separator}'"


_CANVASES = (
    f"SELECT id FROM canvas WHERE id IN ({_CALLS}) OR"
    f""" replace(canvas, '"network":"' || {_NAME} || '"', '') <> canvas"""
)
_OF_RUNS = f"run_id IN (SELECT run_id FROM call WHERE network = {_NAME})"
_INDIRECT = {
    "canvas": f"id IN ({_CANVASES})",
    "decision": (
        f"call_id IN ({_CALLS} UNION SELECT call_id FROM held_call WHERE {_begins('socket')})"
    ),
    "call_owner": f"call_id IN ({_CALLS}) OR {_begins('queue')}",
    "finished_count": _OF_RUNS,
    "part_count": _OF_RUNS,
    "dropped": _begins("id", ":"),
    "webhook_address": f"socket_id IN ({_SOCKETS})",
    "counter": (
        f"substr(name, 1, length({_NAME}) + 7) = 'calls/' || {_NAME} || '/'"
        " OR EXISTS (SELECT 1 FROM socket_identity AS own"
        f" WHERE own.network = {_NAME} AND replace(counter.name, own.id, '') <> counter.name)"
    ),
    "sample": (
        f"kind = 'network' AND object = {_NAME} OR kind = 'processor' AND {_begins('object', '/')}"
        f" OR kind = 'queue' AND {_begins('object')}"
        f" OR kind = 'worker' AND replace(object, '.' || {_NAME} || '.', '') <> object"
    ),
    "event": f"kind = 'network' AND object = {_NAME}",
}
"""The conditions for the rows whose network does not follow from the declaration of the table."""
_KEPT = ("network", "alert", "project_blob")
"""The scheduler resolves alerts, which notifies their channels. The library may need blobs."""


def _conditions() -> Iterator[tuple[str, str]]:
    """Yield tables with the condition for the rows of the network; dependent rows come first."""
    for name, declared in TABLES.items():
        if declared.retention is Retention.WITH_CANVAS:
            yield name, f"canvas IN ({_CANVASES})"
        elif isinstance(declared.network, OfCall):
            yield name, f"call_id IN ({_CALLS})"
    yield from _INDIRECT.items()
    for name, declared in TABLES.items():
        is_left = declared.deletion is not Deletion.CASCADES and name not in _KEPT
        if is_left and (condition := _of_network(declared)):
            yield name, condition


def _of_network(declared: Declaration) -> str:
    match declared.network:
        case InColumn(column=column):
            return f"{column} = {_NAME}"
        case InFullName(column=column):
            return _begins(column)
        case InRecord():
            return f"network = {_NAME}"
        case _:
            return ""


_STATEMENTS = [f'DELETE FROM "{table}" WHERE {condition}' for table, condition in _conditions()]

FUNCTIONS = f"""
CREATE OR REPLACE FUNCTION flowctl_erase_copy({_NAME} text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = @schema, pg_temp AS $$
BEGIN
    IF NOT flowctl_may('develop') OR {_NAME} NOT LIKE ALL (flowctl_networks())
        OR {_NAME} !~ '^[^.]+{SEPARATOR}(?!{PRODUCTION}$){NAME_PATTERN}$'
        OR EXISTS (SELECT 1 FROM network WHERE name = {_NAME})
        OR {_NAME} IN ({MARKED_NAMES})
    THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('account %s may not erase %s', session_user, {_NAME});
    END IF;
    {"; ".join(_STATEMENTS)};
END
$$;
"""


class CopyErasure(Repository):
    """What deleted copies have left."""

    @reading
    def known_networks(self) -> set[str]:
        """Return the present and former names of all networks that have a history."""
        queries = ("SELECT name FROM network", "SELECT DISTINCT network FROM journal")
        names = {name for query in queries for (name,) in self.database.execute(query).fetchall()}
        renamed = self.database.execute("SELECT network, old FROM name_change").fetchall()
        return names | {old.partition(".")[0] for network, old in renamed if network in names}

    @reading
    def has_workers(self, network: str) -> bool:
        """Return whether workers of a network still run, and so may write records."""
        mark = self.database.driver.parameter
        query = f"SELECT 1 FROM worker_report WHERE network = {mark} AND expires_at > {mark}"
        now = micros(self.database.clock.now())
        return bool(self.database.execute(query, [network, now]).fetchall())

    @writing
    def erase(self, network: str) -> None:
        """Delete all rows of a deleted copy.

        Raises:
            Refused: it exists, or is no copy.
        """
        database = self.database.unlimited
        mark = database.driver.parameter
        present = database.execute(f"SELECT 1 FROM network WHERE name = {mark}", [network])
        if present.fetchall() or not Environments(database).of(network):
            raise Refused(f"{network} is not a deleted copy: its records were kept")
        if _has_function(database):
            database.execute(f"SELECT flowctl_erase_copy({mark})", [network])
            return
        for statement in _STATEMENTS:
            values = [network] * statement.count(_NAME)
            database.execute(statement.replace(_NAME, f"CAST({mark} AS TEXT)"), values)


def _has_function(database: Database) -> bool:
    return database.driver.has_accounts and bool(database.execute(_HAS_FUNCTION).fetchone()[0])
