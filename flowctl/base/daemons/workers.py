"""How programs on a host find workers and the files of their agents, and interrupt workers."""

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from flowctl.base.config.paths import Paths
from flowctl.base.system import file_locks, process_groups
from flowctl.base.system.processes import command_lines

CUT_SIGNAL = process_groups.USER_SIGNAL
"""Makes a worker interrupt its calls and end."""
CANCELLATION_SIGN = b"c"
"""Wakes a worker for a cancellation; after any other byte, it also reads its assignment."""


class WorkerProcess(NamedTuple):
    """A running worker, as its arguments describe it."""

    pid: int
    python: str
    assignment: Path
    """A file in the folder of its agent."""


def agent_folder(paths: Paths, agent: str) -> Path:
    """Return the folder with the files of the workers of an agent."""
    return paths.run / f"agentd-{quote(agent, safe='')}"


def agent_lock(folder: Path) -> Path:
    """Return the file that the agent with this folder keeps locked while it runs."""
    return folder.with_name(f"{folder.name}.lock")


def is_locked(file: Path) -> bool:
    """Return whether a process holds the lock of a file, or that cannot be tested."""
    try:
        return file_locks.is_held(file)
    except OSError as error:
        return not isinstance(error, FileNotFoundError)


def agent_heartbeat(folder: Path) -> Path:
    """Return the file that the agent with this folder rewrites while it works."""
    return folder.with_name(f"{folder.name}.alive")


def agent_watch_sign(folder: Path) -> Path:
    """Return the file that an agent renews while it watches the database for its workers."""
    return folder.with_name(f"{folder.name}.watches")


def stop_marker(paths: Paths, pid: int, started: str) -> Path:
    """Return the file that exists once a daemon has been signalled to stop.

    `flowctl down` sends no signal while it exists: at a second one, an agent interrupts running
    calls.
    """
    return paths.run / f"up-{pid}-{quote(started, safe='')}.stopping"


def running_workers() -> Iterator[WorkerProcess]:
    """Yield the workers of all agents on this host."""
    for pid, arguments in command_lines():
        if "agentd.worker" in arguments:
            yield WorkerProcess(pid, arguments[0], Path(arguments[-1]))
