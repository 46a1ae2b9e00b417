"""Finds and stops the workers on this machine whose agent no longer runs.

A worker outlives its agent by minutes, so that a restart of the agent interrupts no call.
"""

from __future__ import annotations

import fcntl
import signal
from pathlib import Path
from urllib.parse import unquote

from flowctl.clock import Clock
from flowctl.config.paths import Paths
from flowctl.process.workers import CUT_SIGNAL, agent_lock, running_workers
from flowctl.services.hosts import local_daemons
from flowctl.services.hosts.local_daemons import Member


def find(paths: Paths) -> list[Member]:
    """Return the workers of this home that have no agent."""
    return list(_status_files(paths))


def _status_files(paths: Paths) -> dict[Member, Path]:
    """Return these workers, each with the file that it rewrites as its heartbeat."""
    found = {}
    for worker in running_workers():
        folder = worker.assignment.parent
        is_ours = folder.is_absolute() and folder.parent.resolve() == paths.run.resolve()
        if is_ours and not _is_locked(agent_lock(folder)):
            name = unquote(worker.assignment.stem)
            started = local_daemons.start_of(worker.pid)
            member = Member(name=name, program="worker", pid=worker.pid, started=started, log="")
            found[member] = worker.assignment.with_suffix(".status")
    return found


def _is_locked(file: Path) -> bool:
    try:
        with file.open("rb") as stream:
            fcntl.flock(stream, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return not isinstance(error, FileNotFoundError)
    return False


def stop(paths: Paths, clock: Clock, *, force: bool) -> list[Member]:
    """Stop these workers as `local_daemons.stop` stops agents; return the workers that had to be killed."""
    workers = _status_files(paths)
    for worker in workers:
        local_daemons.signal_member(worker, CUT_SIGNAL if force else signal.SIGTERM)
    return local_daemons.await_end(workers, clock, lambda: None)
