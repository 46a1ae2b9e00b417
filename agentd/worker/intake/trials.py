"""Finds the call that ends its worker among those that have died with it. Pure.

Calls with lost starts run on trial, one at a time, while all other calls run as usual. So a lost
trial has one suspect. A trial ends with its call, or when the call has run for longer than its
earlier workers have lived; the call then continues, and the next trial begins.

Before its trial or its failure, a call waits until the worker has lived for its `calm` seconds. So
other calls get on between two crashes, and a call is not blamed while workers die without it.
`commit/start_counts.py` decides which calls need a trial, and when one fails.
"""

from math import inf

from agentd.worker.call.active_call import ActiveCall, CallState


class Trials:
    """The call that is on trial, and those that wait for theirs."""

    def __init__(self) -> None:
        self.current: ActiveCall | None = None
        self.waiting: list[ActiveCall] = []
        self._since = inf
        """When the first call has asked for its trial."""

    def admits(self, call: ActiveCall, now: float) -> bool:
        """Return whether a call may start its trial now; if so, no other may."""
        self._since = min(self._since, now)
        if self.current is None and now >= self._due(call):
            self.current = call
        return self.current is call

    def end_current(self, now: float) -> list[ActiveCall]:
        """End the present trial if it is over; return its call if that is still running."""
        call = self.current
        # Not at its outcome: a crash before the commit would count against the call.
        if call is None or call.state is CallState.RELEASED:
            self.current = None
            return []

        if not call.started or now - call.started < call.trial:
            return []

        self.current = None
        call.trial = 0.0
        return [call]

    def take_next(self, now: float) -> list[ActiveCall]:
        """Remove and return the call for the next trial, if that can begin: the most suspect."""
        due = [] if self.current else [call for call in self.waiting if now >= self._due(call)]
        if not due:
            return []

        self.current = max(due, key=lambda call: call.lost_starts)
        self.waiting = [call for call in self.waiting if call is not self.current]
        return [self.current]

    def next_due(self) -> float:
        """Return when a waiting call may begin its trial; `inf` while another is on trial."""
        return inf if self.current else min(map(self._due, self.waiting), default=inf)

    def _due(self, call: ActiveCall) -> float:
        return self._since + call.calm

    def withdraw(self) -> list[ActiveCall]:
        """Remove and return the waiting calls."""
        calls = self.waiting
        self.waiting = []
        return calls
