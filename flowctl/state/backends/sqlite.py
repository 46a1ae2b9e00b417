"""Driver for SQLite: a file in WAL mode, one writer at a time, one connection per thread.

The file is created by migrations only, so that a wrong path is noticed.

Two paths beside the file serve the processes of this host. At `.turns`, writers wait in a queue
(`Gate`). In `.bells`, each listener has a pipe, on which it is notified of changes.
"""

import os
import shutil
import sqlite3
import sys
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import accumulate
from pathlib import Path
from typing import Any
from urllib.parse import quote

from flowctl.base.clock import time_left
from flowctl.base.system import wakeup
from flowctl.base.system.files import path_in_url
from flowctl.base.system.write_lock import Gate, check_sqlite
from flowctl.errors import Conflict, FlowError, InvalidInput, Misconfigured, StateUnavailable
from flowctl.model.ids import new_id
from flowctl.state.db.drivers import (
    DATABASE_TIMEOUT,
    NOT_CHECKED,
    Channel,
    Driver,
    DriverError,
    Kind,
    Mode,
    Topic,
)

_BLOCK = 100
"""Rows of one INSERT: to bind and start a statement for each row costs as much as to write it."""
_MANY_LOOKS = 20
_SIZE = "SELECT page_count * page_size FROM pragma_page_count, pragma_page_size"
_SMALL_FILE = 32 * 1024**2
"""Bytes that SQLite checks in about a tenth of a second. It cannot check a part of a table."""
_SYNCHRONOUS = {"off", "normal", "full", "extra"}


def load_peewee() -> Any:
    """Import peewee without the Postgres drivers that it would load."""
    if (loaded := sys.modules.get("peewee")) is not None:
        return loaded
    hidden = [name for name in ("psycopg", "psycopg2", "pymysql") if name not in sys.modules]
    sys.modules.update(dict.fromkeys(hidden))  # type: ignore[arg-type]
    try:
        import peewee
    finally:
        for name in hidden:
            sys.modules.pop(name, None)
    return peewee


_BUSY: list[sqlite3.Connection] = []
"""Connections of a parent process that was forked during a unit of work: never used nor closed."""


class _SqliteConnection(sqlite3.Connection):
    """A connection with its position in the queue of writers."""

    gate: Gate
    inode = 0
    news: frozenset[Topic] = frozenset()
    """What listeners are to be notified of at the end of the present transaction."""
    synchronous = ""
    """Present value of the pragma; empty before it is set."""
    busy_timeout = DATABASE_TIMEOUT
    """Present lock timeout in seconds."""

    def __del__(self) -> None:
        # Its session closes it too, but in a cycle of garbage either may come first.
        with suppress(sqlite3.Error):  # it was never opened
            self.close()


_SIGNS = {Topic.CHANGE: b".", Topic.DUE: b"!"}
_ENDINGS = {Topic.CHANGE: "", Topic.DUE: ".due"}
"""For each topic, the byte of a notification, and how the names of its listeners' pipes end."""


class _ChangePipe:
    """A pipe on which other processes of this host announce changes."""

    is_reliable = True

    def __init__(self, folder: Path, topics: Collection[Topic]) -> None:
        ending = "".join(_ENDINGS[topic] for topic in topics)
        self._path, self._number = wakeup.open_pipe_in(folder, new_id() + ending)

    def fileno(self) -> int:
        return self._number

    def take(self) -> set[Topic]:
        signs = wakeup.drain(self._number)
        return {topic for topic, sign in _SIGNS.items() if sign in signs}

    def close(self) -> None:
        self._path.unlink(missing_ok=True)
        os.close(self._number)


class SqliteDriver(Driver):
    """The file of `sqlite:///abs/path`; `?synchronous=normal` trades durability for speed."""

    name = "SQLite"
    shared = False
    errors = sqlite3.Error
    substitutions = {
        "text": "TEXT",
        "blob": "BLOB",
        "real": "REAL",
        "flag": "BOOLEAN",
        "serial": "INTEGER PRIMARY KEY",
        "sequence": "INTEGER PRIMARY KEY AUTOINCREMENT",
        "settled": "",
        "order": "id",
        "postgres": "--",
        "sqlite": "",
        "find": "instr",
    }
    parameter = "?"
    digest = "json_group_array(json_array({}))"

    def __init__(self, url: str) -> None:
        self.path, self._synchronous = _parse(url)
        self.location = str(self.path)
        self._bells = Path(f"{self.path}.bells")
        self._known = 0
        """Inode of the file used last."""

    def compiler(self, run: Callable[..., Any]) -> Any:
        """Return the peewee database that writes SQL of this dialect and executes by `run`."""
        peewee = load_peewee()

        class Compiler(peewee.SqliteDatabase):  # type: ignore[misc,name-defined]
            def execute_sql(self, sql: str, params: Any = None) -> Any:
                return run(sql, params)

        return Compiler(None)

    def connect(self) -> Any:
        """Return a new connection in autocommit."""
        check_sqlite()
        # `Path.as_uri` would import urllib.request, which takes a tenth of the time of a listing.
        name = quote(os.fsencode(self.path), safe="")
        connection = sqlite3.connect(
            f"file:{name}?mode=rw",
            uri=True,
            timeout=DATABASE_TIMEOUT,
            isolation_level=None,
            check_same_thread=False,  # closed by the thread that closes the store
            factory=_SqliteConnection,
        )
        connection.gate = Gate(Path(f"{self.path}.turns"))
        connection.inode = self._known = self._inode()

        try:
            if not connection.execute("PRAGMA page_count").fetchone()[0]:
                connection.execute("PRAGMA auto_vacuum=INCREMENTAL")  # only before the first write
            connection.execute("PRAGMA journal_mode=WAL")
            connection.execute("PRAGMA foreign_keys=ON")
            connection.execute("PRAGMA cache_size=-8000")
            connection.execute("PRAGMA wal_autocheckpoint=4000")
        except sqlite3.Error:
            connection.close()
            raise
        return connection

    def hang_up(self, connection: Any) -> None:
        """Close a connection."""
        connection.gate.close()
        with suppress(sqlite3.Error):
            connection.close()

    def leave(self, connection: Any, *, is_busy: bool) -> None:
        """Close it, or SQLite mistakes the parent's locks for those of this process."""
        if is_busy:
            _BUSY.append(connection)  # closing it would undo work of the parent
        else:
            self.hang_up(connection)

    def create(self) -> None:
        """Create the file, readable by its owner only."""
        check_sqlite()
        try:
            self.path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            # Only a file that is not there is opened: to close any descriptor of a database takes
            # away the locks that other connections of this process hold on it.
            with suppress(FileExistsError):
                os.close(os.open(self.path, os.O_CREAT | os.O_EXCL | os.O_RDWR, 0o600))
        except OSError as error:
            raise Misconfigured(
                f"cannot create the database {self.path}: {error.strerror}",
                remedy="set another path in FLOWCTL_STATE",
            ) from error

    def begin(self, cursor: Any, mode: Mode) -> str:
        """Begin a transaction; a writer locks the whole database."""
        if mode is Mode.SNAPSHOT:
            cursor.execute("BEGIN")
        else:
            level = "NORMAL" if mode is Mode.LOSSY else self._synchronous
            if level != cursor.connection.synchronous:
                cursor.execute(f"PRAGMA synchronous={level}")
                cursor.connection.synchronous = level

            timeout = time_left(DATABASE_TIMEOUT)
            self._enter(cursor.connection.gate, timeout)
            try:
                if timeout != cursor.connection.busy_timeout:
                    cursor.execute(f"PRAGMA busy_timeout = {timeout * 1000:.0f}")
                    cursor.connection.busy_timeout = timeout
                cursor.execute("BEGIN IMMEDIATE")
            except sqlite3.Error:
                self.end(cursor)
                raise
        return ""

    def _enter(self, gate: Gate, timeout: float) -> None:
        """Wait in the queue of writers: with SQLite's locks alone, busy writers starve others.

        If the files of the queue cannot be used, as when root created them, only fairness is lost.
        """
        try:
            gate.enter(timeout)
        except TimeoutError as error:
            raise StateUnavailable(f"{self.location}: {error.strerror}") from error
        except OSError:
            pass

    def end(self, cursor: Any) -> None:
        """Let the next writer continue, then send notifications."""
        connection = cursor.connection
        connection.gate.leave()
        if news := connection.news:
            connection.news = frozenset()
            for topic in news:
                wakeup.notify_all(self._bells, _SIGNS[topic], ending=_ENDINGS[topic])

    def check_space(self, cursor: Any) -> None:
        """Check the file system: a change without effect writes nothing."""
        if not shutil.disk_usage(self.path.parent).free:
            raise StateUnavailable(
                f"{self.location}: the disk is full", remedy="free some disk space"
            )

    def pages(self, cursor: Any, query: str, size: int) -> Iterator[Sequence[Any]]:
        """Yield the rows of a query in parts."""
        cursor.execute(query)
        while rows := cursor.fetchmany(size):
            yield rows

    def last_number(self, cursor: Any, table: str) -> int:
        """Return the last number of an AUTOINCREMENT column; 0 if there is none."""
        row = cursor.execute("SELECT seq FROM sqlite_sequence WHERE name = ?", (table,)).fetchone()
        return int(row[0]) if row else 0

    def continue_after(self, cursor: Any, table: str, number: int) -> None:
        """Set the last number of an AUTOINCREMENT column, if it is higher than that of the rows."""
        if number > self.last_number(cursor, table):
            cursor.execute("DELETE FROM sqlite_sequence WHERE name = ?", (table,))
            cursor.execute("INSERT INTO sqlite_sequence (name, seq) VALUES (?, ?)", (table, number))

    def notify(self, cursor: Any, topic: Topic = Topic.CHANGE) -> None:
        """Notify at the end of the transaction; only processes of this host use the file."""
        cursor.connection.news |= {topic}

    def listen(self, topics: Collection[Topic]) -> Channel:
        """Open a separate pipe for notifications."""
        return _ChangePipe(self._bells, topics)

    def transaction_outcome(self, cursor: Any, transaction: str) -> bool | None:
        """Return False: a failed COMMIT of SQLite has no effect."""
        return False

    def is_usable(self, connection: Any) -> bool:
        """Return whether the file is unchanged: it may have been moved or restored."""
        return bool(connection.inode == self._inode())

    def _inode(self) -> int:
        try:
            return os.stat(self.location).st_ino  # noqa: PTH116 - for each unit of work
        except OSError:
            return 0

    def understand(self, error: Exception) -> DriverError:
        """Classify an error of SQLite."""
        code = getattr(error, "sqlite_errorcode", 0) & 0xFF
        text = f"{self.location}: {error}"
        if code in {sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED}:
            return DriverError(
                Kind.AGAIN, StateUnavailable(text, remedy="another process is writing")
            )
        is_there = self.path.exists()
        if self._known and not is_there:
            return DriverError(Kind.FINAL, StateUnavailable(text, remedy="put the file back"))
        if not is_there or str(error).startswith(("no such table", "no such column")):
            return DriverError(Kind.SCHEMA, StateUnavailable(text))
        return DriverError(Kind.FINAL, _permanent_error(code, error, text))

    def insert(
        self, cursor: Any, table: str, columns: Sequence[str], rows: Sequence[Any], rule: str
    ) -> None:
        """Insert rows under a conflict rule; many go in blocks, which bind a shared value once."""
        names = tuple(columns)
        rest = len(rows) % _BLOCK
        if whole := len(rows) - rest:
            values = list(zip(*rows[:whole], strict=True))
            sizes = tuple(1 if _is_shared(column) else _BLOCK for column in values)
            sql = _insert(table, names, rule, sizes)
            for start in range(0, whole, _BLOCK):
                block = list[Any]()
                for column, size in zip(values, sizes, strict=True):
                    block += column[start : start + size]
                cursor.execute(sql, block)
        if rest:
            cursor.executemany(_insert(table, names, rule), rows[whole:])

    def upsert(
        self, cursor: Any, table: str, columns: Sequence[str], rows: Sequence[Any], rule: str
    ) -> list[str]:
        """Insert rows under a conflict rule and return the ids of those that were written."""
        sql = _insert(table, tuple(columns), rule)
        id_index = columns.index("id")
        return [row[id_index] for row in rows if cursor.execute(sql, row).rowcount]

    def delete(self, cursor: Any, table: str, columns: Sequence[str], keys: Sequence[Any]) -> None:
        """Delete rows one by one: SQLite would scan the table for a list of keys."""
        where = " AND ".join(f"{name} = ?" for name in columns)
        cursor.executemany(f"DELETE FROM {table} WHERE {where}", keys)

    def update(
        self, cursor: Any, table: str, assignments: str, condition: str, rows: Sequence[Any]
    ) -> list[str]:
        """Update rows one by one, and return the IDs of those that met the condition."""
        statement = f"UPDATE {table} SET {assignments} WHERE id = {{0}} AND {condition}"
        sql = _with_parameters(statement, len(rows[0]))
        return [row[0] for row in rows if cursor.execute(sql, row).rowcount]

    def look_up(self, cursor: Any, query: str, looks: Sequence[Any]) -> Sequence[Any]:
        """Run a statement for each element: that costs almost nothing, and it is compiled once."""
        if len(looks) >= _MANY_LOOKS and not cursor.connection.in_transaction:
            with cursor.connection:  # ends the transaction
                cursor.execute("BEGIN")  # or each statement would lock and unlock the file
                return self.look_up(cursor, query, looks)
        sql = _with_parameters(query, len(looks[0]))
        return [row for look in looks for row in cursor.execute(sql, look)]

    def tables(self, cursor: Any) -> set[str]:
        """Return the names of the existing tables."""
        cursor.execute(
            "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite_%'"
        )
        return {name for (name,) in cursor.fetchall()}

    def columns(self, cursor: Any, table: str) -> list[str]:
        """Return the names of the columns of a table, in order; none if it does not exist."""
        return [
            name for (name,) in cursor.execute("SELECT name FROM pragma_table_info(?)", (table,))
        ]

    def describe(self, cursor: Any, *, is_thorough: bool) -> str:
        """Return one line that describes this database, after reading all of its pages.

        Unless `is_thorough`, a large file is not read, and the line reports that.

        Raises:
            FlowError: the file is damaged.
        """
        name = f"SQLite {sqlite3.sqlite_version} at {self.path}"
        (size,) = cursor.execute(_SIZE).fetchone()
        if size > _SMALL_FILE and not is_thorough:
            return f"{name}: {NOT_CHECKED}"
        (verdict,) = cursor.execute("PRAGMA quick_check(1)").fetchone()
        if verdict != "ok":
            problem = verdict.splitlines()[-1]
            raise FlowError(
                f"{self.path} is damaged: {problem}",
                remedy="with a new FLOWCTL_HOME, restore a backup: flowctl recover FILE",
            )
        return f"{name}: ok"


@lru_cache
def _insert(table: str, columns: tuple[str, ...], rule: str, sizes: tuple[int, ...] = ()) -> str:
    """Return the statement for one row, or for a block with `sizes` parameters per column."""
    count = _BLOCK if sizes else 1
    sizes = sizes or (1,) * len(columns)
    parameter_spans = list(zip(accumulate(sizes, initial=1), sizes, strict=False))
    rows = (
        ",".join(f"?{first + row % size}" for first, size in parameter_spans)
        for row in range(count)
    )
    names = ", ".join(f'"{name}"' for name in columns)
    return f"INSERT INTO {table} ({names}) VALUES ({'),('.join(rows)}) {rule}"


def _with_parameters(statement: str, count: int) -> str:
    """Return a statement with `?1`, `?2` ... in place of `{0}`, `{1}` ..."""
    return statement.format(*(f"?{number}" for number in range(1, count + 1)))


def _is_shared(column: Sequence[Any]) -> bool:
    """Return whether all rows have the same text or integer in a column."""
    first = column[0]
    return type(first) in (str, int) and first == column[-1] and column.count(first) == len(column)


def _permanent_error(code: int, error: Exception, text: str) -> FlowError:
    if isinstance(error, sqlite3.IntegrityError):
        return Conflict(text)
    if code in {sqlite3.SQLITE_NOTADB, sqlite3.SQLITE_CORRUPT}:
        return Misconfigured(text, remedy="restore the file from a backup, or move it away")
    if str(error).endswith("already exists"):
        remedy = "another application uses this name: set another file in FLOWCTL_STATE"
        return Conflict(text, remedy=remedy)
    if code == sqlite3.SQLITE_FULL:
        return StateUnavailable(text, remedy="free some disk space")
    if isinstance(error, (sqlite3.DataError, OverflowError)) or code == sqlite3.SQLITE_TOOBIG:
        return InvalidInput(text)
    return StateUnavailable(text, remedy="check that the file can be read and written")


def _parse(url: str) -> tuple[Path, str]:
    """Return the file and the `synchronous` level of a URL."""
    rest, _, option = url.removeprefix("sqlite:").partition("?synchronous=")
    level = option.lower() or "full"
    if not rest.startswith("///") or not rest.strip("/") or level not in _SYNCHRONOUS:
        raise Misconfigured(f'invalid database URL "{url}"', remedy="use sqlite:////absolute/path")
    return path_in_url(rest), level
