"""Kernel settings and search paths of the executor process."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from typing import NoReturn

from . import system

POSITION_OF_ENV = 10
"""Among the arguments of `Popen`."""
TOKEN_VARIABLE = "FLOWCTL_EXECUTOR"
"""Variable of every executor and its descendants; the value begins with the token of the worker."""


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
    return _status_bytes(b"VmHWM:")


def private_memory() -> int:
    """Return the bytes that this process has in use, without mapped files."""
    return _status_bytes(b"RssAnon:")


def _status_bytes(name: bytes) -> int:
    """Return a field of the status of this process; 0 on systems without /proc."""
    with suppress(FileNotFoundError), open("/proc/self/status", "rb") as status:
        return next((int(line.split()[1]) << 10 for line in status if line.startswith(name)), 0)
    return 0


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
