"""Named pipes by which processes of one host wake each other.

A notification is one byte: the receiver reads the new state from its usual source. Receivers also
poll, so a lost notification only causes a delay.
"""

import errno
import logging
import os
import sys
from contextlib import suppress
from pathlib import Path

from flowctl.base.system.files import NONBLOCK

_log = logging.getLogger(__name__)
_SIGN = b"."


def open_pipe(pipe: Path) -> int:
    """Open the pipe at this path, creating it if missing; return its non-blocking descriptor.

    Raises:
        OSError: the pipe cannot be created.
    """
    if sys.platform == "win32":
        raise OSError(errno.ENOSYS, "Windows has no named pipes in folders")

    with suppress(FileExistsError):
        os.mkfifo(pipe, 0o600)
    # Opened for reading and writing, so that it never reports end of file.
    return os.open(pipe, os.O_RDWR | NONBLOCK)


def try_open_pipe(pipe: Path) -> int:
    """Open the pipe at this path; log a warning and return -1 if that is impossible."""
    try:
        return open_pipe(pipe)
    except OSError as error:
        _log.warning("cannot open the wakeup pipe %s: %s", pipe, error)
        return -1


def open_pipe_in(folder: Path, name: str) -> tuple[Path, int]:
    """Create a pipe that `notify_all` writes to; return its path and its descriptor.

    Raises:
        OSError: the pipe cannot be created.
    """
    folder.mkdir(mode=0o700, exist_ok=True)
    pipe = folder / name
    hidden = folder / f".{name}"
    number = open_pipe(hidden)
    # `notify_all` removes pipes without a reader, so the name appears only after opening.
    hidden.rename(pipe)
    return pipe, number


def drain(number: int) -> bytes:
    """Read and return pending notifications."""
    try:
        return os.read(number, 4096)
    except BlockingIOError:  # another reader of the same pipe was faster
        return b""


def notify(pipe: Path, sign: bytes = _SIGN) -> None:
    """Wake the reader of a pipe, if there is one."""
    with suppress(OSError):
        _notify(pipe, sign)


def notify_all(folder: Path, sign: bytes = _SIGN, *, ending: str = "") -> None:
    """Wake the readers of the pipes in a folder whose names end so; remove pipes without one."""
    with suppress(OSError):
        for pipe in sorted(folder.glob(f"[!.]*{ending}")):
            try:
                _notify(pipe, sign)
            except OSError as error:
                if error.errno == errno.ENXIO:
                    pipe.unlink(missing_ok=True)


def _notify(pipe: Path, sign: bytes) -> None:
    number = os.open(pipe, os.O_WRONLY | NONBLOCK)
    try:
        os.write(number, sign)
    finally:
        os.close(number)
