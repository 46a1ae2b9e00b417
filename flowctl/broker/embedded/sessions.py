"""Sessions of consumers, and how other processes detect at once that one has died.

A *session* is the consumers of one broker object, and owns the messages that they have received and
not acknowledged. Whoever finds a dead session returns its messages to their queues.

A session locks a file beside the database: the kernel releases the lock when the process dies. A
hung process keeps its lock, so there is a lease as well. Sleeping sessions are woken through
datagram sockets named after them.

A power cut may undo the last reservations of a session (`writer.py`), whose calls may have run. So
the locked file names the boot of the machine, and a session of another boot leaves all messages of
its queues flagged as redelivered.
"""

import fcntl
import os
import socket
import sqlite3
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec import Struct

from flowctl.base.clock import boot_id
from flowctl.broker.embedded.rows import Transaction, flag_waiting, release_all
from flowctl.model.ids import new_id

LEASE = 10.0
"""Seconds without renewal after which a session counts as hung."""
RENEW = 3.0
"""Seconds between renewals of the lease."""
_WATCHED = 2
"""How many living sessions each session checks; see `dead_successors`."""


class KnownSession(Struct, frozen=True, kw_only=True):
    """A session as seen by others."""

    id: int
    lease_until: float


class Presence:
    """The locked file and the socket of this session."""

    def __init__(self, path: Path) -> None:
        folder = sessions_folder(path)
        folder.mkdir(mode=0o700, exist_ok=True)
        # Random, so that it is unique even if the database file is replaced.
        # 0 is no valid ID: as the owner of a message, it means ready.
        self.id = int(new_id()[-15:], 16) + 1
        self._file = lock_file(path, self.id)
        self._lock = os.open(self._file, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        with suppress(OSError):  # on a full disk; its messages are then flagged needlessly
            os.write(self._lock, boot_id().encode())
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.socket.setblocking(False)
        self.socket.bind(_address(self.id))

    def close(self) -> None:
        """Remove files and socket."""
        self.socket.close()
        _remove_files(self._file)
        os.close(self._lock)


class SessionWaker:
    """Wakes sessions."""

    def __init__(self) -> None:
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.setblocking(False)

    def ring(self, sessions: Iterable[int]) -> None:
        """Wake these sessions, whose queues have new messages.

        Those that are gone or have a pending wake-up are skipped.
        """
        for session in sessions:
            with suppress(OSError):
                self._socket.sendto(b"n", _address(session))

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()


def sessions_folder(path: Path) -> Path:
    """Return the folder of the locked files."""
    return path.with_name(path.name + ".sessions")


def lock_file(path: Path, session: int) -> Path:
    """Return the path of the file that this session keeps locked."""
    return sessions_folder(path) / f"{session:x}.lock"


def is_dead(path: Path, session: int) -> bool:
    """Return whether the process of this session has ended."""
    try:
        lock = os.open(lock_file(path, session), os.O_RDWR | os.O_CLOEXEC)
    except FileNotFoundError:
        return True
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    finally:
        os.close(lock)
    return True


def dead_successors(path: Path, own: int, others: Iterable[int]) -> set[int]:
    """Return the dead sessions after `own` in the ring of all IDs, up to the second living one.

    So two living sessions look after each, and the work of all does not grow with the square of
    their number. Among 2, 5, 7 and 9, session 5 checks in the order 7, 9, 2.
    """
    dead: set[int] = set()
    living = 0
    for session in sorted(others, key=lambda other: (other < own, other)):
        if is_dead(path, session):
            dead.add(session)
        elif (living := living + 1) == _WATCHED:
            break
    return dead


def sessions(connection: sqlite3.Connection) -> list[KnownSession]:
    """Return all recorded sessions."""
    rows = connection.execute("SELECT id, lease_until FROM session").fetchall()
    return [KnownSession(id=row[0], lease_until=row[1]) for row in rows]


def enter(tx: Transaction, session: int, name: str) -> None:
    """Record a session."""
    tx.execute(
        "INSERT INTO session (id, name, pid, lease_until) VALUES (?, ?, ?, ?)",
        (session, name, os.getpid(), tx.uptime + LEASE),
    )


def renew(tx: Transaction, session: int) -> bool:
    """Renew the lease; False if others have removed the session as dead."""
    changed = tx.execute(
        "UPDATE session SET lease_until = ? WHERE id = ?", (tx.uptime + LEASE, session)
    )
    return changed.rowcount > 0


def is_present(tx: Transaction, session: int) -> bool:
    """Return whether this session is recorded."""
    return tx.execute("SELECT 1 FROM session WHERE id = ?", (session,)).fetchone() is not None


def leave(tx: Transaction, session: int) -> None:
    """Delete the record of a session and return its messages."""
    release_all(tx, session)
    tx.execute("DELETE FROM consumer WHERE session = ?", (session,))
    tx.execute("DELETE FROM session WHERE id = ?", (session,))


def remove_dead(tx: Transaction, path: Path, ids: Sequence[int]) -> None:
    """Return the messages of dead sessions and delete their records."""
    for session in ids:
        if _has_lost_writes(path, session):
            flag_waiting(tx, session)
        leave(tx, session)
        tx.after.append(partial(_remove_files, lock_file(path, session)))


def add_consumer(tx: Transaction, session: int, number: int, queues: Iterable[int]) -> None:
    """Record that a consumer reads these queues."""
    tx.executemany(
        "INSERT OR IGNORE INTO consumer VALUES (?, ?, ?)",
        [(session, number, queue) for queue in queues],
    )


def remove_consumer(tx: Transaction, session: int, number: int, queues: Iterable[int]) -> None:
    """Record that a consumer no longer reads these queues."""
    tx.executemany(
        "DELETE FROM consumer WHERE session = ? AND number = ? AND queue = ?",
        [(session, number, queue) for queue in queues],
    )


def lost_queues(connection: sqlite3.Connection, session: int) -> list[int]:
    """Return the ids of deleted queues that this session consumes."""
    rows = connection.execute(
        "SELECT DISTINCT c.queue FROM consumer c LEFT JOIN queue q ON q.id = c.queue"
        " WHERE c.session = ? AND q.id IS NULL",
        (session,),
    )
    return [row[0] for row in rows.fetchall()]


def has_work(connection: sqlite3.Connection, session: int) -> bool:
    """Return whether a queue that this session consumes has ready messages."""
    row = connection.execute(
        "SELECT 1 FROM consumer c JOIN queue q ON q.id = c.queue"
        " WHERE c.session = ? AND q.ready > 0 LIMIT 1",
        (session,),
    ).fetchone()
    return row is not None


def sessions_to_wake(tx: Transaction) -> list[int]:
    """Return the other sessions that consume the queues changed by this transaction.

    `tx.awake` is the ID of the session of this process, or 0.
    """
    if not tx.touched:
        return []
    rows = tx.execute(
        "SELECT DISTINCT session FROM consumer"
        " WHERE queue IN (SELECT value FROM json_each(?)) AND session != ?",
        (msgspec.json.encode(list(tx.touched)).decode(), tx.awake),
    )
    return [row[0] for row in rows.fetchall()]


def _has_lost_writes(path: Path, session: int) -> bool:
    """Return whether a dead session may have ended with its machine."""
    try:
        return lock_file(path, session).read_text(errors="replace") != boot_id()
    except OSError:
        return True


def _remove_files(lock: Path) -> None:
    lock.with_suffix(".socket").unlink(missing_ok=True)  # of a session of an earlier release
    lock.unlink(missing_ok=True)


def _address(session: int) -> bytes:
    return b"\0flowctl-broker-%x" % session
