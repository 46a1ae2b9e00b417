"""Wakes the worker's thread from its selector: by other threads, and by the agent."""

from __future__ import annotations

import os
import selectors
import socket
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from flowctl.process import wakeup


class Wakeup:
    """A socket pair for threads of this process and a named pipe for the agent."""

    def __init__(
        self, selector: selectors.BaseSelector, pipe: str, rung: Callable[[], None]
    ) -> None:
        self._wake, self._bell = socket.socketpair()
        self._wake.setblocking(False)
        self._bell.setblocking(False)
        selector.register(self._wake, selectors.EVENT_READ, None)
        self._rung = rung
        self._pipe = wakeup.try_open_pipe(Path(pipe)) if pipe else -1
        if self.is_connected:
            selector.register(self._pipe, selectors.EVENT_READ, None)

    @property
    def is_connected(self) -> bool:
        """Whether the agent can wake this worker."""
        return self._pipe >= 0

    def ring(self) -> None:
        """Wake the worker's thread; may be called from any thread and from a signal handler."""
        with suppress(OSError):  # full: a wake-up is pending already; closed: the worker has ended
            self._bell.send(b"\0")

    def handle_events(self, number: int) -> None:
        """Read pending wake-ups from one of the two."""
        if number == self._pipe:
            wakeup.drain(number)
            self._rung()
        else:
            self._wake.recv(65536)

    def close(self) -> None:
        """Close both; `ring` does nothing from now on."""
        self._wake.close()
        self._bell.close()
        if self.is_connected:
            os.close(self._pipe)
