"""A fair write lock for SQLite files, and the oldest supported release of SQLite.

Processes that wait for SQLite's own lock sleep and try again, so a busy process could starve the
others for seconds. Here they wait in the kernel, first for the file `turn`, then for `write`, so
that a process that has just written cannot overtake the next one. The kernel releases both if a
process dies. Only fairness depends on this: SQLite still uses its own locks.
"""

import os
import sqlite3
import threading
from pathlib import Path

from flowctl.base.system import file_locks
from flowctl.errors import Misconfigured

OLDEST = (3, 34)
"""The release in RHEL 9 and Debian 11."""


def check_sqlite(release: tuple[int, ...] = ()) -> None:
    """Check the release of SQLite before a file is created.

    Raises:
        Misconfigured: it is too old.
    """
    release = release or sqlite3.sqlite_version_info
    if release < OLDEST:
        version, oldest = (".".join(map(str, numbers)) for numbers in (release, OLDEST))
        raise Misconfigured(
            f"SQLite {version} is too old: flowctl needs {oldest} or newer",
            remedy="use a Python with a newer SQLite (`uv python install` provides one), "
            "or use Postgres and RabbitMQ",
        )


class Gate:
    """A lock that one process of this host holds at a time, in the order of their requests."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._next_writer: TimedLock | None = None
        self._write: TimedLock | None = None

    def enter(self, timeout: float) -> None:
        """Acquire the lock.

        Raises:
            TimeoutError: another process holds it for too long.
        """
        next_writer, write = self._open()
        if not next_writer.take(timeout):
            raise TimeoutError(0, "another process holds the write lock for too long")
        entered = write.take(timeout)
        next_writer.give()
        if not entered:
            raise TimeoutError(0, "another process holds the write lock for too long")

    def leave(self) -> None:
        """Release the lock."""
        if self._write is not None:
            self._write.give()

    def close(self) -> None:
        """Close the files."""
        for lock in (self._next_writer, self._write):
            if lock is not None:
                lock.close()
        self._next_writer = self._write = None

    def _open(self) -> tuple[TimedLock, TimedLock]:
        if self._next_writer is None or self._write is None:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            # If opening the second fails, the first must not be opened again.
            self._next_writer = self._next_writer or TimedLock(self._folder / "turn")
            self._write = TimedLock(self._folder / "write")
        return self._next_writer, self._write


class TimedLock:
    """A file lock with a timeout, for use by one thread.

    `flock` has no timeout, so a helper thread waits, and releases the lock if it arrives too late.
    """

    def __init__(self, path: Path) -> None:
        self._file = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._waits = False
        """Whether the helper thread is in `flock`, perhaps still for a `take` that timed out."""
        self._is_requested = False
        """Whether a `take` waits for the helper, which resets this to hand over the lock."""

    def take(self, timeout: float) -> bool:
        """Acquire the lock; return False after the timeout."""
        with self._lock:
            if not self._waits:
                if file_locks.try_lock(self._file):
                    return True
                self._waits = True
                threading.Thread(target=self._wait, name="gate", daemon=True).start()
            self._is_requested = True
            came = self._changed.wait_for(lambda: not self._is_requested, timeout)
            self._is_requested = False
            return came

    def give(self) -> None:
        """Release the lock."""
        file_locks.unlock(self._file)

    def close(self) -> None:
        """Close the file, unless the helper thread still uses its descriptor."""
        with self._lock:
            if not self._waits:
                os.close(self._file)

    def _wait(self) -> None:
        file_locks.lock(self._file)
        with self._lock:
            self._waits = False
            if self._is_requested:
                self._is_requested = False
                self._changed.notify()
            else:
                self.give()
