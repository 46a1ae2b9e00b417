"""Collects outcomes that nothing waits for, so that the worker processes several at once. Pure.

After a call of some milliseconds, the worker's code is no longer in the caches of the cpu: to
process one outcome takes nearly as long as to process ten.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from math import inf

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.intake.prefetch import AHEAD_SECONDS

MAX_COLLECTED = 16
COLLECT_SECONDS = 0.03
"""Maximum seconds that an outcome is kept here."""

Ended = Sequence[tuple[ActiveCall, CallEnd]]


class EndedCalls:
    """Outcomes that were read from executors and are not reported yet."""

    def __init__(self) -> None:
        self._ended: list[tuple[ActiveCall, CallEnd]] = []
        self.due = inf
        """When `give` must be called."""
        self.waited = 0.0
        """During `give`: seconds for which the oldest outcome was kept."""

    def add(self, ended: Ended, now: float) -> bool:
        """Add outcomes; return whether all may wait for further ones."""
        if not self._ended:
            self.due = now + COLLECT_SECONDS
        self._ended += ended
        if len(self._ended) >= MAX_COLLECTED:
            return False
        for call, outcome in ended:
            if call.is_awaited or call.route.outbound or outcome.failure:
                return False
            # The next outcome would come too late, or the pace of the calls has changed.
            if now + outcome.duration >= self.due or outcome.duration > AHEAD_SECONDS:
                return False
        return True

    def give(self, report: Callable[[Ended], None], now: float) -> None:
        """Remove the outcomes and report them, if there are any."""
        if ended := self._ended:
            self.waited = now - (self.due - COLLECT_SECONDS)
            self._ended = []
            self.due = inf
            report(ended)
            self.waited = 0.0
