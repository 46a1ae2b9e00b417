"""Lines of stdin for commands that work while the input is still open."""

import io
import os
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, BinaryIO

from flowctl.base.system.pipe_reader import PipeReader, is_seekable
from flowctl.errors import InvalidInput

if TYPE_CHECKING:
    from _typeshed import WriteableBuffer

OnIdle = Callable[[], float | None]
"""Called while no input is available; returns the seconds until its next call, or None."""
_LONGEST = 1.0
"""Seconds of one wait for input: on Windows, Ctrl-C does not interrupt it."""


class _Pipe(io.RawIOBase):
    """Reads a file descriptor, and lets its reader do other work instead of blocking."""

    def __init__(self, descriptor: int, on_idle: OnIdle) -> None:
        self._reader = PipeReader(descriptor)
        self._on_idle = on_idle

    def readable(self) -> bool:
        """Return True."""
        return True

    def readinto(self, buffer: WriteableBuffer) -> int:
        """Read what is available, at least one byte; 0 at the end."""
        target = memoryview(buffer)
        pause: float | None = 0.0
        while (
            content := self._reader.read(len(target), _LONGEST if pause is None else pause)
        ) is None:
            pause = self._on_idle()

        target[: len(content)] = content
        return len(content)


def open_input(data: str | None, on_idle: OnIdle | None = None) -> BinaryIO:
    """Return DATA as a stream, or stdin for `-` and None. Only pipes and the like are not seekable.

    Raises:
        InvalidInput: stdin is a terminal, so nothing was piped in.
    """
    if data is not None and data != "-":
        return io.BytesIO(os.fsencode(data))
    if sys.stdin.isatty():
        raise InvalidInput("nothing was piped in", remedy="pipe lines, or give them as an argument")

    stream = sys.stdin.buffer
    if is_seekable(stream) or not (on_idle or stream.seekable()):
        return stream
    return io.BufferedReader(_Pipe(stream.fileno(), on_idle or (lambda: None)))
