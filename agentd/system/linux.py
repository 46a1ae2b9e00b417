"""System calls of Linux that not every build of Python has.

Portable builds, such as those of conda and uv, are compiled for old systems and lack
`os.pidfd_open`, `signal.pidfd_send_signal`, `os.P_PIDFD` and `os.memfd_create`, whatever the host
can do.
"""

import ctypes
import os
from functools import cache

P_PIDFD = 3
"""The kind of ID with which `os.waitid` takes a pidfd."""
_PIDFD_SEND_SIGNAL = 424
_PIDFD_OPEN = 434
"""Numbers of system calls; the C library has functions for them only from glibc 2.36 on."""
_MFD_CLOEXEC = 1


@cache
def _libc() -> ctypes.CDLL:
    """Load it at its first use: local runs import this module on other systems, too."""
    return ctypes.CDLL(None, use_errno=True)


def pidfd_open(pid: int) -> int:
    """Return a descriptor that refers to a process, and becomes readable when it ends."""
    return _system_call(_PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Send a signal to the process of a pidfd."""
    _system_call(_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def memfd_create(name: str) -> int:
    """Return the descriptor of a new file in memory."""
    return _check(_libc().memfd_create(os.fsencode(name), _MFD_CLOEXEC))


def _system_call(*arguments: int) -> int:
    return _check(_libc().syscall(*map(ctypes.c_long, arguments)))


def _check(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result
