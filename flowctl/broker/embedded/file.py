"""The file of the embedded broker: its tables, how it is opened, its errors, and its messages.

One SQLite file in WAL mode, used by any number of processes of one machine. The properties of a
message are stored as JSON beside its body.

A row of `message` has the state of a message, and the row of `content` with the same ID its data.
`seq` is its position in its queue, and `owner` is `READY`, `DELAYED` or the session that holds it
(`sessions.py`). A row of `queue` counts its messages in these three states.
"""

import os
import sqlite3
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec
from msgspec.structs import replace

from flowctl.base import decoding
from flowctl.base.forking import FORK_TIMEOUT, Lock, ProcessBound
from flowctl.broker.properties import from_properties, salvage, to_properties
from flowctl.errors import BrokerUnavailable, FlowError, Malformed
from flowctl.model.calls.messages import Message

VERSION = 1
BUSY = 1.0
"""Seconds that one attempt waits for the transaction of another process; attempts are repeated."""

READY = 0
"""`message.owner` of a message ready for delivery; greater values are session ids."""
DELAYED = -1
"""`message.owner` of a message that an earlier release delayed."""

_PROPERTIES = decoding.json_decoder(dict[str, Any])
_OPENING = Lock(is_inner=True)
_FIND_BLOCKER = "find the hung process that has locked the file"

_TABLES = """
CREATE TABLE counter (next_id INTEGER NOT NULL);
INSERT INTO counter VALUES (1);
CREATE TABLE queue (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    name TEXT NOT NULL UNIQUE,
    ttl REAL NOT NULL,
    max_length INTEGER NOT NULL,
    dead_letter TEXT NOT NULL,
    ready INTEGER NOT NULL DEFAULT 0,
    unacked INTEGER NOT NULL DEFAULT 0,
    delayed INTEGER NOT NULL DEFAULT 0
);
CREATE TABLE message (
    id INTEGER PRIMARY KEY,
    queue INTEGER NOT NULL,
    owner INTEGER NOT NULL,
    seq INTEGER NOT NULL,
    message_id TEXT NOT NULL,
    deliveries INTEGER NOT NULL DEFAULT 0,
    ready_at REAL,
    expires_at REAL
);
CREATE INDEX message_place ON message (owner, queue, seq);
CREATE INDEX message_due ON message (ready_at) WHERE owner = -1;
CREATE INDEX message_expiry ON message (expires_at) WHERE owner = 0 AND expires_at IS NOT NULL;
CREATE TABLE content (id INTEGER PRIMARY KEY, properties BLOB NOT NULL, body BLOB NOT NULL);
CREATE TABLE session (
    id INTEGER PRIMARY KEY,
    name TEXT NOT NULL,
    pid INTEGER NOT NULL,
    lease_until REAL NOT NULL
);
CREATE TABLE consumer (
    session INTEGER NOT NULL,
    number INTEGER NOT NULL,
    queue INTEGER NOT NULL,
    PRIMARY KEY (session, number, queue)
) WITHOUT ROWID;
CREATE INDEX consumer_queue ON consumer (queue);
"""


class FileUser(ProcessBound):
    """Owner of a connection to the file, which is closed before this process forks."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self._path = path
        self._connection: sqlite3.Connection | None = None
        self._inode = 0
        """Inode of the open file."""
        self.at_work = threading.Lock()
        """Held while the connection is opened or used."""
        self._is_paused = False

    def _connect(self) -> sqlite3.Connection:
        if self._connection is None:
            self._connection = open_file(self._path)
            self._inode = inode(self._path)
        return self._connection

    def disconnect(self) -> None:
        """Close the connection; it is opened again at its next use."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def before_fork(self) -> None:
        """Close the connection, and keep other threads from opening it."""
        self._is_paused = self.at_work.acquire(timeout=FORK_TIMEOUT)
        if self._is_paused:
            self.disconnect()

    def after_fork(self) -> None:
        """Let all threads continue."""
        if self._is_paused:
            self._is_paused = False
            self.at_work.release()

    def in_child(self) -> None:
        """Close the parent's connection, or SQLite mistakes its locks for this process's."""
        if self._is_paused or self.at_work.acquire(blocking=False):
            self.disconnect()
        self.at_work = threading.Lock()
        self._is_paused = False


def open_file(path: Path) -> sqlite3.Connection:
    """Return a connection to the broker's file; create the file if it is missing.

    Raises:
        BrokerUnavailable: it cannot be created, opened or read.
    """
    with translate_errors(path), _OPENING:
        _make_private(path)
        connection = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        try:
            _prepare(connection, path)
        except BaseException:
            connection.close()
            raise
        return connection


@contextmanager
def translate_errors(path: Path) -> Iterator[None]:
    """Convert errors of SQLite and of the file system into errors of flowctl.

    Raises:
        BrokerUnavailable: the file cannot be used now.
    """
    try:
        yield
    except sqlite3.Error as error:
        raise unavailable(path, error) from error
    except OSError as error:
        remedy = _FIND_BLOCKER if isinstance(error, TimeoutError) else ""
        reason = error.strerror or str(error)
        raise BrokerUnavailable(f"embedded broker {path}: {reason}", remedy=remedy) from error


def unavailable(path: Path, error: sqlite3.Error) -> BrokerUnavailable:
    """Return the flowctl error for an error of SQLite."""
    remedy = {
        sqlite3.SQLITE_FULL: "free some disk space",
        sqlite3.SQLITE_BUSY: _FIND_BLOCKER,
        sqlite3.SQLITE_READONLY: "make the file and its folder writable",
        sqlite3.SQLITE_CANTOPEN: "make the folder writable",
        sqlite3.SQLITE_NOTADB: "move that file away; it is not a broker's file",
        sqlite3.SQLITE_CORRUPT: "move the file away and repair it with `sqlite3 FILE .recover`",
    }.get(_code(error), "")
    return BrokerUnavailable(f"embedded broker {path}: {error}", remedy=remedy)


def open_log(path: Path) -> int:
    """Return the number of the open write-ahead log, to be synced and closed by the caller.

    Syncing it after a commit makes that commit durable: SQLite writes the log in order, and syncs
    it itself before a checkpoint.
    """
    return os.open(path.with_name(path.name + "-wal"), os.O_RDONLY | os.O_CLOEXEC)


def is_busy(error: BaseException | None) -> bool:
    """Return whether another process blocked the operation, so that it can be retried."""
    return isinstance(error, TimeoutError) or _code(error) in {
        sqlite3.SQLITE_BUSY,
        sqlite3.SQLITE_LOCKED,
    }


def inode(path: Path) -> int:
    """Return the inode of the file, which shows whether it was replaced; 0 if it is missing."""
    try:
        return path.stat().st_ino
    except OSError:
        return 0


def _code(error: BaseException | None) -> int:
    # Errors of the sqlite3 module itself carry no code; the low byte is the primary one.
    return int(getattr(error, "sqlite_errorcode", 0)) & 0xFF


def _make_private(path: Path) -> None:
    # Closing a file takes away all locks that this process has on it, those of SQLite as well: so
    # only a file that is new is opened here, and nothing else is opened meanwhile.
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    with suppress(FileExistsError):
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))


def _prepare(connection: sqlite3.Connection, path: Path) -> None:
    connection.execute(f"PRAGMA busy_timeout = {BUSY * 5000:.0f}")
    if _version(connection) == 0:
        _create(connection)
    if _version(connection) != VERSION:
        raise BrokerUnavailable(
            f"embedded broker {path} was written by another version of flowctl",
            remedy="use the same version in all processes",
        )
    connection.execute(f"PRAGMA busy_timeout = {BUSY * 1000:.0f}")
    # The writer syncs the log itself, while other processes can already write.
    connection.execute("PRAGMA synchronous = NORMAL")
    connection.execute("PRAGMA journal_size_limit = 16777216")
    connection.execute("PRAGMA cache_size = -8192")


def _create(connection: sqlite3.Connection) -> None:
    # Has no effect after the first table was created.
    connection.execute("PRAGMA auto_vacuum = INCREMENTAL")
    connection.execute("PRAGMA journal_mode = WAL")
    connection.execute("BEGIN IMMEDIATE")
    try:
        # Another process may have created it meanwhile.
        if _version(connection) == 0:
            for statement in _TABLES.split(";"):
                connection.execute(statement)
            connection.execute(f"PRAGMA user_version = {VERSION}")
        connection.execute("COMMIT")
    finally:
        if connection.in_transaction:
            connection.execute("ROLLBACK")


def _version(connection: sqlite3.Connection) -> int:
    return int(connection.execute("PRAGMA user_version").fetchone()[0])


def pack(message: Message) -> bytes:
    """Encode the properties of a message.

    Raises:
        Malformed: an id or a header cannot be written.
        TooLarge: the body or the headers are over their limit.
    """
    return msgspec.json.encode(to_properties(message))


def unpack(kept: bytes, body: bytes) -> Message:
    """Decode a stored message.

    Raises:
        Malformed: it was written by another program.
    """
    return from_properties(_decode_properties(kept), body)


def show(kept: bytes, body: bytes) -> Message:
    """Decode a stored message for display, even if it is malformed."""
    try:
        return salvage(_decode_properties(kept), body)
    except Malformed as error:
        return replace(salvage({}, body), reason=error.message)


def mark(kept: bytes, body: bytes, **fields: Any) -> bytes:
    """Set fields of a message in its stored properties; unreadable ones are left unchanged."""
    try:
        return pack(replace(unpack(kept, body), **fields))
    except FlowError:
        return kept


def _decode_properties(kept: bytes) -> dict[str, Any]:
    try:
        return _PROPERTIES.decode(kept)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, TypeError) as error:
        raise Malformed(f"unreadable properties: {error}") from error
