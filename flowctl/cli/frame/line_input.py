"""Lines of stdin for commands that work while the input is still open."""

from __future__ import annotations

import io
import os
import select
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, BinaryIO

from flowctl.errors import InvalidInput

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

OnIdle = Callable[[], float | None]
"""Called while no input is available; returns the seconds until its next call, or None."""


class _Pipe(io.RawIOBase):
    """Reads a file descriptor, and lets its reader do other work instead of blocking."""

    def __init__(self, descriptor: int, on_idle: OnIdle) -> None:
        self._descriptor = descriptor
        self._on_idle = on_idle

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        """Read what is available, at least one byte; 0 at the end."""
        pause: float | None = 0.0
        while not select.select([self._descriptor], [], [], pause)[0]:
            pause = self._on_idle()
        return os.readv(self._descriptor, [buffer])


def open_input(data: str | None, on_idle: OnIdle | None = None) -> BinaryIO:
    """Return DATA as a stream, or stdin for `-` and None. Only pipes and the like are not seekable.

    Raises:
        InvalidInput: stdin is a terminal, so nothing was piped in.
    """
    if data is not None and data != "-":
        return io.BytesIO(os.fsencode(data))
    if sys.stdin.isatty():
        raise InvalidInput("nothing was piped in", remedy="pipe lines, or give them as an argument")
    if on_idle is None or sys.stdin.buffer.seekable():
        return sys.stdin.buffer
    return io.BufferedReader(_Pipe(sys.stdin.fileno(), on_idle))
