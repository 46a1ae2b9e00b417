"""Finds the runs with which the next runs of schedules would overlap.

That is usually the last run of a schedule, but a retry can reopen any earlier run, and its delayed
sends become due.
"""

from collections.abc import Collection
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
"""The pause after a check of runs, as a multiple of its duration."""


class ScheduledRuns:
    """The runs of the schedules that allow no overlap, by the `fire_name` of these."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._searched_all: set[QueueName] = set()
        self._searched_since: datetime | None = None
        """The start of the period in which all runs of these schedules were searched."""
        self.holding: dict[QueueName, list[str]] = {}
        """The runs for whose end due times wait; no list is empty."""
        self.check_at = 0.0
        """The monotonic time of the next regular check."""

    def check(self) -> None:
        """Forget the runs that no longer hold their schedules."""
        clock = self._control.clock
        began = clock.monotonic()
        self.holding = self._still_holding(self.holding)
        ended = clock.monotonic()
        pause = max(_SHORTEST_PAUSE, (ended - began) * _PAUSE_FACTOR)
        self.check_at = ended + min(pause, _LONGEST_PAUSE)

    def find_busy(self, names: Collection[QueueName], now: datetime) -> dict[QueueName, list[str]]:
        """Return the runs that hold these schedules; a free schedule is omitted."""
        if self._searched_since is None or abs(now - self._searched_since) >= SEARCH_ALL_AFTER:
            self._searched_all = set()
            self._searched_since = now
        busy = self._still_holding(self.holding.keys() & names)
        unknown = set(names) - busy.keys()
        in_full = unknown - self._searched_all
        for searched, newest in ((in_full, 0), (unknown - in_full, NEWEST_RUNS)):
            found = run_states.holding_schedules(self._control, searched, newest)
            busy |= {name: [state.id for state in states] for name, states in found.items()}
        # When the runs of a busy schedule have ended, others may have reopened.
        self._searched_all |= in_full - busy.keys()
        return busy

    def _still_holding(self, names: Collection[QueueName]) -> dict[QueueName, list[str]]:
        if not names:
            return {}
        run_ids = [run_id for name in names for run_id in self.holding[name]]
        states = self._control.store.traffic.runs.states(run_ids)
        held = {state.id for state in states.values() if state.holds_schedule}
        left = {name: [run for run in self.holding[name] if run in held] for name in names}
        return {name: runs for name, runs in left.items() if runs}
