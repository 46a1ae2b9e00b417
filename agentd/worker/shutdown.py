"""How a worker ends: after its running calls, however long they take, unless it cuts them short."""

from collections.abc import Callable
from math import inf

from agentd.runtime.interrupts import GRACE
from flowctl.base.clock import Clock

CUT_SECONDS = GRACE + 2.0
"""Seconds after the request to cut calls short at which the remaining executors are killed."""
ACKNOWLEDGE_SECONDS = 5.0
"""Maximum seconds for publishing the last outputs; after that, their calls are delivered again."""


class Shutdown:
    """`on_change` is called at each request to end, perhaps in a signal handler."""

    def __init__(self, clock: Clock, on_change: Callable[[], None]) -> None:
        self._clock = clock
        self._on_change = on_change
        self._deadline = self._acknowledge_by = inf
        self.has_begun = False
        """Whether the worker is to end."""

    @property
    def is_cut_short(self) -> bool:
        """Whether running calls are to be interrupted."""
        return self._deadline < inf

    def begin(self) -> None:
        """End the worker after its calls; a repeated request changes nothing."""
        if not self.has_begun:
            self.has_begun = True
            self._on_change()

    def cut_short(self) -> None:
        """End the worker without waiting for the results of its calls."""
        self.has_begun = True
        self._deadline = min(self._deadline, self._clock.monotonic() + CUT_SECONDS)
        self._on_change()

    def is_complete(self, *, has_executors: bool, has_deliveries: bool) -> bool:
        """Return whether the worker, which is to end, does so now."""
        now = self._clock.monotonic()
        if has_executors:
            return now >= self._deadline
        self._acknowledge_by = min(self._acknowledge_by, self._deadline, now + ACKNOWLEDGE_SECONDS)
        return not has_deliveries or now >= self._acknowledge_by
