"""A stand-in for the database that collects a commit's writes, to send them in one statement.

The code of the commit runs unchanged against it, and finds an empty database: every row is new.
Whatever else the code does (a query, an update, another table, another column) raises
`NeedsTransaction`. Leases are collected apart, because the server computes their times.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple, NoReturn

from flowctl.state.db.database import Database
from flowctl.state.db.drivers import Rows


class NeedsTransaction(Exception):
    """The commit does something that one statement cannot."""


class LeaseChanges(NamedTuple):
    """The calls that a worker leases, and those whose leases end."""

    worker: str = ""
    new: Sequence[str] = ()
    seconds: float = 0.0
    ended: Sequence[str] = ()


class DeferredWrites:
    """Replaces a `Database`, its driver and its cursor in the functions of `bulk_sql.py`."""

    def __init__(
        self, database: Database, inserts: Mapping[str, set[str]], deletes: Mapping[str, set[str]]
    ) -> None:
        """Accept inserts into these tables with just these columns, and deletes by these keys."""
        self.clock = database.clock
        self.publisher = database.publisher
        self._inserts = inserts
        self._deletes = deletes
        self.deleted: dict[str, Rows] = {}
        self.inserted: dict[str, Rows] = {}
        self.leases = LeaseChanges()
        self.canvas = ""
        """The canvas that must be running, without a failure, when the writes are sent."""

    def __getattr__(self, name: str) -> NoReturn:
        """Refuse everything that is not defined here."""
        raise NeedsTransaction(name)

    @property
    def driver(self) -> DeferredWrites:
        """The receiver of `insert`, `upsert` and `delete`."""
        return self

    def cursor(self) -> DeferredWrites:
        """Return a cursor that refuses all statements."""
        return self

    def insert(
        self, _cursor: Any, table: str, columns: Sequence[str], rows: Sequence[Any], _rule: str
    ) -> None:
        """Collect new rows; no conflict rule applies, as nothing is written if one exists."""
        _collect(self.inserted, self._inserts, table, Rows(columns, rows))

    def upsert(
        self, cursor: Any, table: str, columns: Sequence[str], rows: Sequence[Any], rule: str
    ) -> list[str]:
        """Collect new rows and return their IDs."""
        self.insert(cursor, table, columns, rows, rule)
        id_index = columns.index("id")
        return [row[id_index] for row in rows]

    def delete(self, _cursor: Any, table: str, columns: Sequence[str], keys: Sequence[Any]) -> None:
        """Collect the keys of rows to delete."""
        if self.inserted:  # the statement deletes first
            raise NeedsTransaction(table)
        _collect(self.deleted, self._deletes, table, Rows(columns, keys))

    def assume_running(self, canvases: Collection[str]) -> None:
        """Let the statement lock a canvas, and check that it is running without a failure."""
        if self.canvas or len(canvases) != 1:
            raise NeedsTransaction("canvas")
        (self.canvas,) = canvases


def _collect(
    groups: dict[str, Rows], accepted: Mapping[str, set[str]], table: str, new: Rows
) -> None:
    earlier = groups.get(table)
    if set(new.columns) != accepted.get(table) or (earlier and earlier.columns != new.columns):
        raise NeedsTransaction(table)
    groups[table] = Rows(new.columns, [*earlier.rows, *new.rows]) if earlier else new
