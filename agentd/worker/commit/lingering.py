"""Decides how long outcomes wait for others, to share a commit and an acknowledgement with them.

Both cost more cpu time than the rest of a short call. While all executors are busy, their manager
knows when the next outcomes come. Under steady load, calls arrive one at a time and only the recent
past tells.
"""

from __future__ import annotations

from collections.abc import Sequence, Sized
from math import inf

from agentd.worker.commit.batches import Commit
from agentd.worker.intake.admission import Admission
from agentd.worker.intake.consumer import Consumer
from agentd.worker.intake.partition_demand import MAX_LINGER
from flowctl.clock import Clock
from flowctl.system.backoff import Backoff

STEADY_LINGER = 0.08
"""Seconds for which the first outcome of a group waits under steady load."""
MAX_GAP = STEADY_LINGER / 2
"""Seconds without an outcome after which the load is not steady."""
PAUSES = Backoff(0.1, 10.0, factor=4.0)
"""Seconds without a group after groups that have waited in vain."""


class Lingering:
    """Used by the thread that has the turn of the worker."""

    def __init__(
        self, admission: Admission, consumer: Consumer, in_flight: Sized, clock: Clock
    ) -> None:
        self._admission = admission
        self._consumer = consumer
        self._in_flight = in_flight
        self._clock = clock
        self._steady_load = SteadyLoad()

    def seconds(self, commits: Sequence[Commit], while_busy: float) -> float:
        """Return how long outcomes may wait; `while_busy` is the executor manager's answer."""
        if self._admission.has_partitions:
            return min(while_busy, MAX_LINGER)
        if while_busy or not all(map(_is_final, commits)):
            return while_busy
        seconds = self._steady_load.linger(self._clock.monotonic())
        return seconds if len(self._in_flight) <= self._consumer.room_for_ended() else 0.0


class SteadyLoad:
    """Groups outcomes that follow each other closely. Pure.

    A sender may poll the record of its call before it sends the next one. The worker sees only that
    no further outcomes come while one waits, and then forms no group for a while.
    """

    def __init__(self) -> None:
        self._last_end = -inf
        self._group_due: float | None = None
        self._failures = 0
        self._paused_until = -inf

    def linger(self, now: float) -> float:
        """Return how long an outcome of this moment may wait for others."""
        previous = self._last_end
        self._last_end = now
        if self._group_due is not None:
            if now < self._group_due:
                return STEADY_LINGER  # the commit is due earlier, with the first outcome
            self._end_group(now, was_in_vain=self._group_due - previous > MAX_GAP)
        if now - previous > MAX_GAP or now < self._paused_until:
            return 0.0
        self._group_due = now + STEADY_LINGER
        return STEADY_LINGER

    def _end_group(self, now: float, *, was_in_vain: bool) -> None:
        self._group_due = None
        if was_in_vain:
            self._failures += 1
            self._paused_until = now + PAUSES.delay(self._failures)
        else:
            self._failures = 0


def _is_final(commit: Commit) -> bool:
    """Return whether nothing is known to wait for a commit: no sender, call or place in a lane."""
    call = commit.item
    finished = commit.finished
    if call.is_awaited or call.stream or call.route.has_lane:
        return False
    return not (finished.outgoing or finished.launch or finished.chord_call)
