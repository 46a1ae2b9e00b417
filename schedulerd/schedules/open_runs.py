"""Watches the runs of due times until their outcomes are recorded.

Workers and repairs open such runs too, and report that to nobody. So `look_for_new` reads one
entry of an index in each regular check of the schedules.
"""

from math import inf

from flowctl.model.cluster.due_records import DueRecord
from flowctl.services.calls import due_outcomes
from flowctl.services.control import Control

_SHORTEST_PAUSE = 0.05
_LONGEST_PAUSE = 5.0
_QUIET_FACTOR = 0.25
"""The pause as a part of the time since a run has last begun or ended."""
_COST_FACTOR = 5
"""The least pause as a multiple of the duration of a check."""


class OpenDueRuns:
    """The checks of one term; each reads one page of the runs."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._last = ""
        """The run after which the next page begins."""
        self._needs_round = False
        """Whether a run of the earlier pages of this round is open, or may be."""
        self._changed_at = 0.0
        self.check_at = inf
        """The monotonic time of the next check."""

    def expect(self) -> None:
        """Note that a run may have begun."""
        self._changed_at = self._control.clock.monotonic()
        self._needs_round = bool(self._last)
        self.check_at = min(self.check_at, self._changed_at + _SHORTEST_PAUSE)

    def look_for_new(self) -> None:
        """Make a check due, if a run has begun while none was watched."""
        if self.check_at == inf and self._control.store.due_records.running(limit=1):
            self.expect()
            self.hurry()

    def hurry(self) -> None:
        """Make a check due, if any run may be open."""
        if self.check_at < inf:
            self.check_at = 0.0

    @property
    def is_due(self) -> bool:
        """Whether it is time for a check."""
        return self.check_at <= self._control.clock.monotonic()

    def check(self) -> list[DueRecord]:
        """Record the outcomes of the runs that have ended, and return their records."""
        clock = self._control.clock
        began = clock.monotonic()
        page = self._control.store.due_records.running(self._last, due_outcomes.PAGE)
        ended = due_outcomes.record_ended(self._control, page)
        now = clock.monotonic()
        if ended:
            self._changed_at = now

        is_full = len(page) == due_outcomes.PAGE
        has_more = is_full or self._needs_round or len(ended) < len(page)
        self._needs_round = is_full and (self._needs_round or len(ended) < len(page))
        self._last = page[-1].run_id if is_full else ""

        quiet = 0.0 if is_full else (now - self._changed_at) * _QUIET_FACTOR
        pause = max(_SHORTEST_PAUSE, quiet, (now - began) * _COST_FACTOR)
        self.check_at = now + min(pause, _LONGEST_PAUSE) if has_more else inf
        return ended
