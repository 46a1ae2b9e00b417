"""Start, identify, signal and reap processes; no decisions.

Pids are reused, so a process is identified by boot, pid, start time and a token among its
arguments. From then on it is referred to by a pidfd, which never refers to another process.
"""

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import psutil
from msgspec import Struct

from agentd.execution.launch import ROUNDS, is_marked
from agentd.system import linux
from flowctl.base.clock import boot_id as boot_id
from flowctl.base.system import procfs
from flowctl.base.system.processes import arguments, command_lines

_TEMPORARY = frozenset({"/tmp", "/var/tmp"})
_ADJUSTMENT = 300
"""Under memory pressure the kernel kills workers before their agent, which restarts them."""


class Identity(Struct, frozen=True):
    """Identifies one process among all that ever ran on this host."""

    boot_id: str
    pid: int
    started: int
    """Clock ticks after boot."""


def identify(pid: int) -> Identity | None:
    """Return the identity of the process with this pid; None if it has ended."""
    stat = procfs.stat(pid)
    return Identity(boot_id(), pid, stat.started) if stat else None


def has_token(pid: int, token: str) -> bool | None:
    """Return whether the process has this token among its arguments; None if that is unknown."""
    command_line = arguments(pid)
    return token in command_line if command_line else None


def kill_family(token: str) -> int:
    """Kill all processes left by the executors of the worker with this token; return how many."""
    killed: set[int] = set()
    for _ in range(ROUNDS):
        marked = [pid for pid in psutil.pids() if is_marked(pid, token)]
        killed.update(marked)
        for pid in marked:
            _kill_if(pid, token)
        if not marked:
            break
    return len(killed)


def has_lost_tmp(token: str) -> bool:
    """Return whether the temporary folder of a worker's executors was removed.

    systemd removes the one of a unit with PrivateTmp= when the unit stops, but workers keep
    running.
    """
    for pid in psutil.pids():
        if is_marked(pid, token) and (mounts := list(procfs.mounts(procfs.folder_of(pid)))):
            return any(
                mount.root.endswith("//deleted") and mount.place in _TEMPORARY for mount in mounts
            )
    return False


def _kill_if(pid: int, token: str) -> None:
    with contextlib.suppress(OSError):
        pidfd = linux.pidfd_open(pid)
        try:
            # Checked again after opening: from here on the pidfd cannot refer to another process.
            if is_marked(pid, token):
                send(pidfd, signal.SIGKILL)
        finally:
            os.close(pidfd)


def scan(folder: Path) -> Iterator[tuple[int, Path]]:
    """Yield pid and assignment file of all processes whose last argument is a file in `folder`."""
    for pid, command_line in command_lines():
        if command_line and (path := Path(command_line[-1])).parent == folder:
            yield pid, path


def spawn(command: Sequence[str], environment: Mapping[str, str], log: Path) -> int:
    """Start a process in a separate session that writes into `log`; return its pid.

    Raises:
        OSError: it cannot be started, or the log cannot be opened.
    """
    log.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)

    try:
        # Not `os.posix_spawn`: in portable builds of Python it cannot start a session.
        process = subprocess.Popen(
            command,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            start_new_session=True,
        )
    finally:
        os.close(output)

    process.returncode = 0  # else `subprocess` would reap it, and `reap` would get no exit code
    prefer_for_killing(process.pid)
    return process.pid


def prefer_for_killing(pid: int) -> None:
    """Have the kernel kill this process, and those that it forks, before the agent."""
    procfs.set_oom_adjustment(pid, _ADJUSTMENT)


def open_pidfd(identity: Identity) -> int | None:
    """Return a pidfd of exactly this process; None if it has ended."""
    try:
        pidfd = linux.pidfd_open(identity.pid)
    except OSError:
        return None
    # Checked after opening: if the pid was reused, the start time differs.
    if identify(identity.pid) == identity:
        return pidfd
    os.close(pidfd)
    return None


def send(pidfd: int, number: signal.Signals) -> None:
    """Send a signal to a process; no error if it has ended."""
    with contextlib.suppress(ProcessLookupError):
        linux.pidfd_send_signal(pidfd, number)


def reap(pidfd: int) -> int | None:
    """Reap a process that has ended and return its exit code.

    The code is the negative signal number if a signal ended it, and None if this process did
    not start it.
    """
    try:
        result = os.waitid(linux.P_PIDFD, pidfd, os.WEXITED | os.WNOHANG)
    except ChildProcessError:
        return None
    finally:
        os.close(pidfd)
    if result is None:
        return None
    return result.si_status if result.si_code == os.CLD_EXITED else -result.si_status


def count_descriptors() -> int:
    """Return the number of open file descriptors of this process."""
    return psutil.Process().num_fds()


def running_users() -> set[int]:
    """Return the users that have a process on this host."""
    return {
        uids.real for process in psutil.process_iter(["uids"]) if (uids := process.info["uids"])
    }
