"""The interface of database drivers, implemented by sqlite.py and postgres.py.

peewee only generates SQL. Connections, transactions and errors are handled here, because a store
must survive a restart of the server and repeat whole units of work.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from enum import Enum
from functools import lru_cache
from itertools import starmap
from typing import Any, NamedTuple, Protocol

import msgspec
from msgspec import Struct

from flowctl.errors import FlowError, Refused

DATABASE_TIMEOUT = 5.0
"""Seconds for which a unit of work is retried before the caller gets the error."""
NOT_CHECKED = "reachable, too large to check for damage here"
"""Ends the description of a database whose check would be slow."""


class Mode(Enum):
    """Transaction mode of a unit of work."""

    READ = "read"  # single statements, no transaction
    SNAPSHOT = "snapshot"  # all reads see one snapshot
    WRITE = "write"  # one transaction, on disk when it returns
    HOT = "hot"  # as WRITE, for idempotent units that must be fast
    LOSSY = "lossy"  # one transaction; a power cut may lose it: for telemetry only


class Topic(Enum):
    """What a notification is about."""

    CHANGE = "change"  # the desired state, or a request to a daemon
    DUE = "due"  # a new timer, deadline, timeout or decision; only schedulers listen


class Kind(Enum):
    """How to react to an error of the driver."""

    AGAIN = "again"  # roll back and repeat the unit on the same connection
    LOST = "lost"  # the connection is broken: close it, reconnect, repeat the unit
    SCHEMA = "schema"  # a table or column is missing: not migrated
    FINAL = "final"  # repeating does not help


class DriverError(Struct, frozen=True):
    """A classified error of the driver."""

    kind: Kind
    error: FlowError
    """The error for the caller if there is no further attempt."""


class Rows(NamedTuple):
    """Rows of one table."""

    columns: Sequence[str]
    rows: Sequence[tuple[Any, ...]]


def json_rows(columns: Sequence[str], rows: Sequence[Any]) -> str:
    """Return rows as one JSON text for Postgres: psycopg2 quotes values four times slower."""
    if bytes in map(type, rows[0]):
        rows = [
            [f"\\x{value.hex()}" if type(value) is bytes else value for value in row]
            for row in rows
        ]
    return msgspec.json.encode(list(starmap(_row_of(tuple(columns)), rows))).decode()


@lru_cache
def _row_of(columns: tuple[str, ...]) -> type[Struct]:
    """Return the type used to encode rows to JSON; it is much faster than a dictionary."""
    return msgspec.defstruct("Row", [(name, Any) for name in columns], gc=False)


class Channel(Protocol):
    """A source of notifications; readable when there is one."""

    is_reliable: bool
    """Whether every notification arrives while it is open."""

    def fileno(self) -> int:
        """Return the descriptor to wait on."""
        ...

    def take(self) -> set[Topic]:
        """Read pending notifications; raises an error of the driver if the connection is lost."""
        ...

    def close(self) -> None:
        """Stop listening."""
        ...


class Driver(Protocol):
    """The driver of one database system; by default it lacks what not every system has."""

    name: str
    location: str
    """Where the database is, without its password, for people."""
    shared: bool
    """Whether all threads use one connection; callers also take it for "this is Postgres"."""
    errors: type[Exception]
    """The base class of the driver's errors."""
    substitutions: dict[str, str]
    """For migrations: the column types, and `postgres`, which begins a line that SQLite ignores."""
    has_procedures: bool = False
    """Whether the server has stored procedures."""
    has_accounts: bool = False
    """Whether the server authenticates users and enforces their rights."""
    parameter: str
    """Placeholder of a parameter in SQL."""
    digest: str
    """SQL aggregate of the columns `{}` that differs if any of their values does."""
    lock: str = ""
    """Clause that locks the rows of a SELECT."""
    now: str = ""
    """SQL expression of the server's time in microseconds; empty if the local clock is the same."""
    migration_lock: str = ""
    """Statement that serialises migrations; empty if WRITE is exclusive."""

    def compiler(self, run: Any) -> Any:
        """Return the peewee database that writes SQL of this dialect and executes it with `run`."""
        ...

    def connect(self) -> Any:
        """Return a new connection in autocommit."""
        ...

    def hang_up(self, connection: Any) -> None:
        """Close a connection in any state."""
        ...

    def leave(self, connection: Any, *, is_busy: bool) -> None:
        """Drop a connection of the parent process; `is_busy`: it forked during a unit of work."""
        ...

    def at_work(self) -> AbstractContextManager[None]:
        """Limit the time of the statements executed inside, if there is a server to time out."""
        return nullcontext()

    def create(self) -> None:
        """Create the database before migrations, unless its administrator does that."""
        return

    def begin(self, cursor: Any, mode: Mode) -> str:
        """Begin a transaction; return its id for `transaction_outcome`, or "" if none is needed."""
        ...

    def end(self, cursor: Any) -> None:
        """Let other writers continue after a transaction, unless the server does that."""
        return

    def check_space(self, cursor: Any) -> None:
        """Raise an error if the disk is full."""
        ...

    def lift_idle_limit(self, cursor: Any) -> None:
        """Let the present transaction wait for its user between two statements."""
        return

    def lift_time_limits(self, cursor: Any) -> None:
        """Let the statements of the present transaction take any time, except to get a lock."""
        return

    def prepare_index(self, cursor: Any, name: str, definition: str) -> None:
        """Build a missing index outside of a transaction, if writers can continue meanwhile."""
        return

    def pages(self, cursor: Any, query: str, size: int) -> Iterator[Sequence[Any]]:
        """Yield the rows of a query in parts of `size`, without holding all of them in memory."""
        ...

    def last_number(self, cursor: Any, table: str) -> int:
        """Return the last number that a table without reuse of numbers has given; 0 if none."""
        ...

    def continue_after(self, cursor: Any, table: str, number: int) -> None:
        """Number new rows of a table from after `number` and after those that it has."""
        ...

    def notify(self, cursor: Any, topic: Topic = Topic.CHANGE) -> None:
        """Notify all listeners when the present transaction has taken effect."""
        ...

    def listen(self, topics: Collection[Topic]) -> Channel:
        """Open a channel for these notifications.

        Raises an error of the driver, or OSError, if that is impossible now.
        """
        ...

    def transaction_outcome(self, cursor: Any, transaction: str) -> bool | None:
        """Return whether a transaction took effect after a failed COMMIT; None while it is open."""
        ...

    def is_usable(self, connection: Any) -> bool:
        """Return, without a query, whether the connection can be used."""
        ...

    def understand(self, error: Exception) -> DriverError:
        """Classify an error of the driver."""
        ...

    def insert(
        self, cursor: Any, table: str, columns: Sequence[str], rows: Sequence[Any], rule: str
    ) -> None:
        """Insert rows under a conflict rule."""
        ...

    def upsert(
        self, cursor: Any, table: str, columns: Sequence[str], rows: Sequence[Any], rule: str
    ) -> list[str]:
        """Insert rows under a conflict rule and return the ids of those that were written."""
        ...

    def delete(self, cursor: Any, table: str, columns: Sequence[str], keys: Sequence[Any]) -> None:
        """Delete the rows whose columns, an index of the table, are one of the keys."""
        ...

    def update(
        self, cursor: Any, table: str, assignments: str, condition: str, rows: Sequence[Any]
    ) -> list[str]:
        """Update rows by their IDs, and return the IDs of those that met the condition."""
        ...

    def among(self, keys: Sequence[str | int]) -> tuple[str, list[Any]]:
        """Return the SQL that compares the column before it with keys, and its one parameter.

        For a system without arrays, the keys are JSON.
        """
        return "IN (SELECT value FROM json_each(?))", [msgspec.json.encode(keys).decode()]

    def look_up(self, cursor: Any, query: str, looks: Sequence[Any]) -> Sequence[Any]:
        """Run a query for each element of `looks`, whose values it refers to as `{0}`, `{1}` ..."""
        ...

    def tables(self, cursor: Any) -> set[str]:
        """Return the names of the existing tables."""
        ...

    def columns(self, cursor: Any, table: str) -> list[str]:
        """Return the names of the columns of a table, in order; none if it does not exist."""
        ...

    def confine(self, cursor: Any) -> None:
        """Let names in the present transaction refer only to objects in the schema of flowctl."""
        return

    def verifier(self, cursor: Any, name: str, password: str) -> str:
        """Return what the server stores to check the password of an account."""
        raise Refused(f"{self.name} has no accounts")

    def describe(self, cursor: Any, *, is_thorough: bool) -> str:
        """Return one line that describes this database; `is_thorough` allows a slow check."""
        ...
