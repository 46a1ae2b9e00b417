"""Gives each forked executor a separate opening of the files that the import appends to.

A lock of `flock` belongs to the opening, which a fork shares. So executors that inherit one would
all hold an exclusive lock at once.
"""

from __future__ import annotations

import fcntl
import os
import stat
from collections.abc import Iterable
from contextlib import suppress


def is_appending(descriptor: int) -> bool:
    """Return whether a descriptor was opened for appending."""
    return bool(fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_APPEND)


def is_locked(descriptor: int) -> bool:
    """Return whether this process holds a lock through a descriptor."""
    with open(f"/proc/self/fdinfo/{descriptor}", "rb") as details:
        return b"\nlock:" in details.read()


def open_again(descriptors: Iterable[int]) -> None:
    """Replace those of unlocked files that are open for appending; their numbers stay."""
    for descriptor in descriptors:
        with suppress(OSError):  # `fork_obstacles.py` has reported a file that cannot be opened
            is_file = stat.S_ISREG(os.fstat(descriptor).st_mode)
            if is_file and is_appending(descriptor) and not is_locked(descriptor):
                flags = fcntl.fcntl(descriptor, fcntl.F_GETFL) & ~os.O_NOFOLLOW
                separate = os.open(f"/proc/self/fd/{descriptor}", flags)
                os.lseek(separate, os.lseek(descriptor, 0, os.SEEK_CUR), os.SEEK_SET)
                os.dup2(separate, descriptor, inheritable=os.get_inheritable(descriptor))
                os.close(separate)
