"""Finds what a forked process would lose or share: threads, connections and open files.

Each obstacle is a phrase that continues "the import leaves".
"""

from __future__ import annotations

import gc
import os
import socket
import sys
import threading
from collections.abc import Collection
from contextlib import suppress

from . import greenlets
from .log_files import is_appending, is_locked
from .native_threads import python_threads, unsafe_libraries
from .process import open_descriptors

_STATELESS = ("/dev/null", "/dev/zero", "/dev/random", "/dev/urandom")


def find_fatal_obstacles(own_threads: Collection[int]) -> list[str]:
    """Return the obstacles that Python code cannot repair after a fork."""
    if library := greenlets.library():
        return [f"the patches of {library}"]
    return [f"threads of {library}" for library in unsafe_libraries(own_threads)]


def find_obstacles(own_threads: Collection[int], own_descriptors: Collection[int]) -> list[str]:
    """Return all obstacles, the fatal ones first; the arguments are from before the import."""
    obstacles = find_fatal_obstacles(own_threads)
    if greenlets.library():
        return obstacles
    others = (thread for thread in python_threads() if thread is not threading.main_thread())
    obstacles += [f'the thread "{thread.name}"' for thread in others]
    for descriptor in sorted(open_descriptors().difference(own_descriptors)):
        with suppress(OSError):  # a thread has closed it
            obstacles.append(_describe(descriptor))
    return list(dict.fromkeys(filter(None, obstacles)))


def has_temporary_folder() -> bool:
    """Return whether the exit of this process will remove a `TemporaryDirectory`."""
    kind = getattr(sys.modules.get("tempfile"), "TemporaryDirectory", ())
    folders = (value for value in gc.get_objects() if issubclass(type(value), kind))
    return any(os.path.isdir(folder.name) for folder in folders)


def _describe(descriptor: int) -> str:
    """Return what a descriptor refers to; empty if each executor can use it, as it can a log."""
    target = os.readlink(f"/proc/self/fd/{descriptor}")
    if target.startswith("socket:"):
        return _describe_socket(descriptor)
    if target in _STATELESS:
        return ""
    if is_locked(descriptor):
        return f"a lock on {target}"
    if is_appending(descriptor) and os.access(f"/proc/self/fd/{descriptor}", os.W_OK):
        return ""
    if target.startswith("/"):
        return f"the open file {target}"
    return "a pipe" if target.startswith("pipe:") else "an event loop"


def _describe_socket(descriptor: int) -> str:
    is_blocking = os.get_blocking(descriptor)
    with socket.socket(fileno=os.dup(descriptor)) as connection:
        os.set_blocking(descriptor, is_blocking)  # a default timeout changes it for both
        if connection.type == socket.SOCK_DGRAM:  # as for syslog and statsd
            return ""
        try:
            return f"a connection to {_address(connection.getpeername())}"
        except OSError:
            return f"a socket at {_address(connection.getsockname())}"


def _address(address: object) -> str:
    if isinstance(address, tuple):
        return f"{address[0]}:{address[1]}"
    return str(address or "a local process")
