"""Finds out whether the previous run of a schedule has ended, for `overlap`."""

from __future__ import annotations

from datetime import datetime

from flowctl.errors import BrokerUnavailable, NotFound
from flowctl.model.cluster.reports import Fire
from flowctl.services.calls import queued
from flowctl.services.calls.run_progress import RunProgress
from flowctl.services.control import Control
from flowctl.services.queues import queues, stored_calls

_SHORTEST_PAUSE = 0.2
_PAUSE_FACTOR = 20
"""How many times as long as a check the pause after it is: a check reads all calls of the run."""


class ScheduledRun:
    """A run that a schedule started, followed until it has ended."""

    def __init__(self, control: Control, fire: Fire) -> None:
        self._control = control
        self.fire = fire
        self._progress = RunProgress(control, fire.call_id, is_awaited=False)
        self._queued_at = fire.sent_at or fire.due_at
        """When the first call was last known to be queued."""
        self.has_ended = False
        self.check_at = 0.0
        """The monotonic time of the next regular check."""

    def check(self, now: datetime) -> None:
        """Update `has_ended`."""
        clock = self._control.clock
        began = clock.monotonic()
        try:
            self.has_ended = self.has_ended or self._is_over(now)
        except BrokerUnavailable:
            self._queued_at = now  # other schedules must still be recorded
        ended = clock.monotonic()
        self.check_at = ended + min(max(_SHORTEST_PAUSE, (ended - began) * _PAUSE_FACTOR), 5.0)

    def _is_over(self, now: datetime) -> bool:
        try:
            return self._progress.check().done
        except NotFound:
            pass
        # No record: the call is queued or about to start, or it was purged or is not tracked.
        unsent = stored_calls.unsent_owners(self._control, [self.fire.socket])
        waiting = queues.count_waiting(self._control, [self.fire.socket], with_delayed=False)
        if self.fire.call_id in unsent or waiting:
            self._queued_at = now
        return (now - self._queued_at).total_seconds() > queued.RECORDED_WITHIN
