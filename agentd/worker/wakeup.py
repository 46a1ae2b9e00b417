"""Wakes the worker's thread from its selector: by other threads, and by the agent."""

from __future__ import annotations

import os
import selectors
from collections.abc import Callable
from pathlib import Path

from flowctl.process import wakeup
from flowctl.system.waker import Waker


class Wakeup:
    """A `Waker` for threads of this process and a named pipe for the agent."""

    def __init__(
        self, selector: selectors.BaseSelector, pipe: str, on_wakeup: Callable[[], None]
    ) -> None:
        self._waker = Waker()
        selector.register(self._waker, selectors.EVENT_READ, None)
        self._on_wakeup = on_wakeup
        self._pipe = wakeup.try_open_pipe(Path(pipe)) if pipe else -1
        if self.is_connected:
            selector.register(self._pipe, selectors.EVENT_READ, None)

    @property
    def is_connected(self) -> bool:
        """Whether the agent can wake this worker."""
        return self._pipe >= 0

    def ring(self) -> None:
        """Wake the worker's thread; may be called from any thread and from a signal handler."""
        self._waker.wake()

    def handle_events(self, number: int) -> None:
        """Read pending wake-ups from one of the two."""
        if number == self._pipe:
            wakeup.drain(number)
            self._on_wakeup()
        else:
            self._waker.drain()

    def close(self) -> None:
        """Close both; `ring` does nothing from now on."""
        self._waker.close()
        if self.is_connected:
            os.close(self._pipe)
