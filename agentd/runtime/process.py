"""Kernel settings and search paths of the executor process."""

from __future__ import annotations

import mmap
import os
import sys
from contextlib import suppress
from io import FileIO

# Bound now: gevent, eventlet and the mocks of users replace them.
from os import close as _close
from os import open as _open
from os import read as _read
from typing import NoReturn

from . import system

POSITION_OF_ENV = 10
"""Among the arguments of `Popen`."""
TOKEN_VARIABLE = "FLOWCTL_EXECUTOR"
"""Variable of every executor and its descendants; the value begins with the token of the worker."""
_LEAST_EXCESS = 256 << 10
"""Bytes above the present memory from which the kernel's record of the peak is reset."""
_reset_peaks = [0]
"""The highest of the peaks that the kernel no longer has."""


def die_with(parent: int) -> None:
    """Have the kernel kill this process when its parent ends."""
    system.kill_at_end_of_parent()  # the end of the socket shows it as well
    if os.getppid() != parent:
        os._exit(0)


def limit_resources() -> None:
    """Make this process the first victim of memory pressure, and disable core files."""
    system.resource.setrlimit(system.resource.RLIMIT_CORE, (0, 0))
    with suppress(OSError), open("/proc/self/oom_score_adj", "w") as file:
        file.write("500")


def activate_environment() -> None:
    """Let programs of the packages in this virtual environment be run by name."""
    if sys.prefix != sys.base_prefix:
        os.environ["VIRTUAL_ENV"] = sys.prefix
        prepend("PATH", system.scripts_folder())


def prepend(variable: str, folder: str) -> None:
    """Add a folder to the beginning of a search path."""
    default = os.defpath if variable == "PATH" else ""
    folders = [folder, os.environ.get(variable, default)]
    os.environ[variable] = os.pathsep.join(filter(None, folders))


def allow_open_files() -> None:
    """Raise the limit of open files as far as allowed: each of many calls may have a connection."""
    with suppress(ValueError, OSError):
        hard = system.resource.getrlimit(system.resource.RLIMIT_NOFILE)[1]
        system.resource.setrlimit(system.resource.RLIMIT_NOFILE, (hard, hard))


def peak_memory() -> int:
    """Return the most bytes that this process has had in use.

    `getrusage` would include the peak of its parent.
    """
    return max(present_peak(), _reset_peaks[0])


def present_peak() -> int:
    """Return the same since the last `take_excess_memory`."""
    return _status_bytes(_read_own("status"), b"VmHWM:")


def take_excess_memory() -> int:
    """Return the bytes by which the peak since the last call exceeds the present memory."""
    status = _read_own("status")
    peak = _status_bytes(status, b"VmHWM:")
    excess = peak - _status_bytes(status, b"VmRSS:")
    if excess < _LEAST_EXCESS:
        return 0

    is_new = peak > _reset_peaks[0]
    _reset_peaks[0] = max(peak, _reset_peaks[0])
    try:
        with FileIO("/proc/self/clear_refs", "w") as file:
            file.write(b"5")
    except OSError:  # as in some sandboxes; the peak may then be that of an earlier call
        return excess if is_new else 0
    return excess


def huge_page_faults() -> int | None:
    """Return how many huge pages this host has given to processes; None if that is hidden."""
    counters = _read_proc("vmstat")
    value = counters.partition(b"\nthp_fault_alloc ")[2].split(None, 1)
    return int(value[0]) if value else 0 if counters else None


def private_memory() -> int:
    """Return the bytes that this process has in use, without mapped files."""
    pages = _read_own("statm").split()  # several times as fast as `status`
    return (int(pages[1]) - int(pages[2])) * mmap.PAGESIZE if pages else 0


def faults_of_thread(thread: int) -> int:
    """Return the page faults of a thread of this process, given the kernel's ID."""
    fields = _read_own(f"task/{thread}/stat").rpartition(b")")[2].split()
    return int(fields[7]) if fields else 0


def _status_bytes(status: bytes, name: bytes) -> int:
    value = status.partition(name)[2].split(None, 1)
    return int(value[0]) << 10 if value else 0


def _read_own(name: str) -> bytes:
    return _read_proc(f"self/{name}")


def _read_proc(name: str) -> bytes:
    """Return a file of /proc; nothing without that folder, or without a free descriptor."""
    try:
        descriptor = _open(f"/proc/{name}", os.O_RDONLY)
    except OSError:
        return b""
    try:
        return _read(descriptor, 8192)
    finally:
        _close(descriptor)


def open_descriptors() -> set[int]:
    """Return the descriptors of this process."""
    listed = os.listdir("/proc/self/fd")  # with that of the listing itself
    return {int(name) for name in listed if os.path.lexists(f"/proc/self/fd/{name}")}


def thread_ids() -> set[int]:
    """Return the kernel's IDs of all threads of this process."""
    return set(map(int, os.listdir("/proc/self/task")))


def lift(number: int) -> int:
    """Move a file to a high descriptor that child processes do not inherit."""
    soft = system.resource.getrlimit(system.resource.RLIMIT_NOFILE)[0]
    high = system.fcntl.fcntl(number, system.fcntl.F_DUPFD_CLOEXEC, min(900, max(soft - 16, 3)))
    os.close(number)
    return high


def become(parent: int, command: list[str]) -> NoReturn:
    """Replace this process by a program that ends with `parent`, in a separate process group."""
    os.setpgid(0, 0)
    die_with(parent)
    if "FLOWCTL_PRELOAD" in os.environ:  # container.py keeps it from Python
        os.environ["LD_PRELOAD"] = os.environ.pop("FLOWCTL_PRELOAD")
    try:
        os.execvp(command[0], command)
    except OSError as error:
        os.write(2, f"{command[0]}: {error.strerror}\n".encode())
        os._exit(127)
