"""Finds the call that ends its worker among those that have died with it. Pure.

Calls with lost starts run on trial, one at a time, while all other calls run as usual. So a lost
trial has one suspect. A trial ends with its call, or when the call has run for longer than its
earlier workers have lived; the call then continues, and the next trial begins.
`commit/start_counts.py` decides which calls need a trial, and when one fails.
"""

from agentd.worker.call.active_call import ActiveCall, CallState


class Trials:
    """The call that is on trial, and those that wait for theirs."""

    def __init__(self) -> None:
        self.current: ActiveCall | None = None
        self.waiting: list[ActiveCall] = []

    def admits(self, call: ActiveCall) -> bool:
        """Return whether a call may start its trial now; if so, no other may."""
        if self.current is None:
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

    def take_next(self) -> list[ActiveCall]:
        """Remove and return the call for the next trial, if that can begin: the most suspect."""
        if self.current or not self.waiting:
            return []

        self.current = max(self.waiting, key=lambda call: call.lost_starts)
        self.waiting = [call for call in self.waiting if call is not self.current]
        return [self.current]

    def withdraw(self) -> list[ActiveCall]:
        """Remove and return the waiting calls."""
        calls = self.waiting
        self.waiting = []
        return calls
