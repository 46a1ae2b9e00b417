"""Stops a process as if it hung."""

import sqlite3
from contextlib import closing
from pathlib import Path

import psutil

from tests.support.cluster import until


def freeze(pid):
    """Stop a process at a moment when it locks no SQLite file; otherwise all other writers would hang, too."""
    process = psutil.Process(pid)

    def is_frozen_without_lock():
        process.suspend()
        until(lambda: process.status() == psutil.STATUS_STOPPED, "the process stops")
        logs = [file.path for file in process.open_files() if file.path.endswith("-wal")]
        if all(_is_writable(log.removesuffix("-wal")) for log in logs) and not _has_gate(process):
            return True
        process.resume()
        return False

    until(is_frozen_without_lock, "the process stops outside of a transaction")


def _has_gate(process):
    """Return whether a process holds a lock of a `Gate`, which it takes before a transaction and releases after it."""
    gates = [file for file in process.open_files() if Path(file.path).name in ("turn", "write")]
    return any(
        "FLOCK" in Path(f"/proc/{process.pid}/fdinfo/{file.fd}").read_text() for file in gates
    )


def _is_writable(path):
    with closing(sqlite3.connect(path, timeout=1, isolation_level=None)) as connection:
        try:
            connection.execute("BEGIN IMMEDIATE")
        except sqlite3.OperationalError:
            return False
    return True
