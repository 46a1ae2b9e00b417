"""When a worker that is to end stops waiting for its running calls."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from agentd.worker_timeouts import current
from flowctl.clock import Clock

DRAIN_SECONDS = current().drain_timeout


class Shutdown:
    """`on_change` is called whenever the worker is told to end, perhaps in a signal handler."""

    def __init__(self, clock: Clock, on_change: Callable[[], None]) -> None:
        self._clock, self._on_change = clock, on_change
        self._deadline, self._was_requested = inf, False

    @property
    def has_begun(self) -> bool:
        """Whether the worker is to end."""
        return self._deadline < inf

    def begin(self, seconds: float = DRAIN_SECONDS) -> None:
        """End the worker when its calls have ended, at the latest after these seconds."""
        self._deadline = min(self._deadline, self._clock.monotonic() + seconds)
        self._on_change()

    def request(self) -> None:
        """Begin on request from outside; a second request does not wait for calls."""
        self.begin(0.0 if self._was_requested else DRAIN_SECONDS)
        self._was_requested = True

    def is_complete(self, has_calls: Callable[[], object]) -> bool:
        """Return whether the worker ends now."""
        return self.has_begun and (self._clock.monotonic() >= self._deadline or not has_calls())
