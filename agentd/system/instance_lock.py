"""Lock file that allows one agent per name and home; the kernel releases it on any exit."""

import fcntl
import os
from pathlib import Path

from flowctl.errors import Conflict


def acquire(path: Path, name: str) -> int:
    """Lock the file for the lifetime of this process; return its descriptor.

    Raises:
        Conflict: another process holds the lock.
    """
    path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    number = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(number, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        holder = os.read(number, 32).decode(errors="replace").strip()
        os.close(number)
        raise Conflict(
            f'agent "{name}" is already running on this host, pid {holder or "unknown"}',
            remedy="use another --name or stop the other agent",
        ) from error
    os.ftruncate(number, 0)
    os.pwrite(number, str(os.getpid()).encode(), 0)
    return number
