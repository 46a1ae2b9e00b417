"""Finds the run with which the next one of a schedule would overlap.

That is usually the last one, but a retry can reopen any earlier run, and its delayed sends become
due.
"""

from __future__ import annotations

from datetime import datetime, timedelta

from flowctl.model.addresses import QueueName
from flowctl.services.calls import run_states
from flowctl.services.control import Control

NEWEST_RUNS = 1000
"""The runs of a schedule that are searched each time."""
SEARCH_ALL_AFTER = timedelta(minutes=1)
"""The interval of searches among all its runs, of which a fast schedule has very many."""
_SHORTEST_PAUSE = 0.2
_LONGEST_PAUSE = 5.0
_PAUSE_FACTOR = 20
"""The pause after a check of a run, as a multiple of its duration."""


class ScheduledRuns:
    """The runs of one schedule that allows no overlap."""

    def __init__(self, control: Control, socket: QueueName) -> None:
        self._control = control
        self._socket = socket
        self._searched_all_at: datetime | None = None
        self.holding: list[str] = []
        """The runs that were in the way at the last check, or have started since."""
        self.check_at = 0.0
        """The monotonic time of the next regular check."""

    def check(self) -> None:
        """Forget the runs that no longer hold the schedule."""
        clock = self._control.clock
        began = clock.monotonic()
        states = self._control.store.traffic.runs.states(self.holding)
        self.holding = [state.id for state in states.values() if state.holds_schedule]
        ended = clock.monotonic()
        pause = max(_SHORTEST_PAUSE, (ended - began) * _PAUSE_FACTOR)
        self.check_at = ended + min(pause, _LONGEST_PAUSE)

    def find_busy(self, now: datetime) -> str:
        """Return the ID of a run that holds the schedule; empty if there is none."""
        self.check()
        if not self.holding:
            last = self._searched_all_at
            is_full = last is None or abs(now - last) >= SEARCH_ALL_AFTER
            newest = 0 if is_full else NEWEST_RUNS
            states = run_states.holding_schedule(self._control, self._socket, newest)
            self.holding = [state.id for state in states]
            if is_full and not states:  # else others may have reopened when these have ended
                self._searched_all_at = now
        return next(iter(self.holding), "")
