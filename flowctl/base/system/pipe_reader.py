"""Reads a pipe with a timeout."""

import os
import sys
from contextlib import suppress
from typing import BinaryIO

if sys.platform == "win32":
    import stat
    import threading
    from queue import Empty, SimpleQueue

    def is_seekable(stream: BinaryIO) -> bool:
        """Return whether a stream can be read again; `seekable` is true for pipes here."""
        with suppress(OSError):  # it has no descriptor
            return stat.S_ISREG(os.fstat(stream.fileno()).st_mode)
        return stream.seekable()

    class PipeReader:
        """Reads in a thread, because `select` takes only sockets."""

        def __init__(self, descriptor: int) -> None:
            self._descriptor = descriptor
            self._outcomes: SimpleQueue[bytes | OSError] = SimpleQueue()
            self._is_reading = False

        def read(self, size: int, timeout: float) -> bytes | None:
            """Return up to `size` bytes; none at the end, and None after the timeout.

            After a timeout, the next `size` must be no smaller.
            """
            if not self._is_reading:
                self._is_reading = True
                threading.Thread(target=self._read, args=(size,), name="pipe", daemon=True).start()

            try:
                outcome = self._outcomes.get(timeout=timeout)
            except Empty:
                return None

            self._is_reading = False
            if isinstance(outcome, OSError):
                raise outcome
            return outcome

        def _read(self, size: int) -> None:
            try:
                self._outcomes.put(os.read(self._descriptor, size))
            except OSError as error:
                self._outcomes.put(error)

else:
    import select

    def is_seekable(stream: BinaryIO) -> bool:
        """Return whether a stream can be read again."""
        return stream.seekable()

    class PipeReader:
        """Reads a descriptor when it is readable."""

        def __init__(self, descriptor: int) -> None:
            self._descriptor = descriptor

        def read(self, size: int, timeout: float) -> bytes | None:
            """Return up to `size` bytes; none at the end, and None after the timeout."""
            is_readable = select.select([self._descriptor], [], [], timeout)[0]
            return os.read(self._descriptor, size) if is_readable else None
