"""Decides which queue gets the next free slot, by the time that its calls have used. Pure.

With one call for each turn, 20 calls of a millisecond would wait for 20 rounds of long calls. So a
turn is `TURN` seconds of a slot: one long call, or several short ones. This is start-time fair
queueing: each queue has a mark on a virtual clock, which its calls advance, and the lowest is next.
"""

from collections.abc import Iterable
from math import inf

from flowctl.model.addresses import QueueName, whole_queue

TURN = 0.3
RESERVED = 0.1
"""Seconds for which a free slot waits for the lane whose turn it is."""
_FETCH = 0.01
"""Seconds that even the shortest call uses, because its slot waits for the next one."""


class TaskTurns:
    """The marks of the queues; `mark_of` may be called from any thread."""

    def __init__(self) -> None:
        self._marks: dict[QueueName, float] = {}
        self._now = 0.0

    def note_received(self, queue: QueueName) -> None:
        """Count a call as a whole turn; a queue saves no turns up while it is empty."""
        self._now = max(self._now, self._marks.get(queue, 0.0))
        self._marks[queue] = self._now + TURN

    def note_ended(self, queue: QueueName, duration: float) -> None:
        """Give back the rest of the turn of a short call."""
        if queue in self._marks:
            self._marks[queue] -= max(0.0, TURN - duration - _FETCH)

    def mark_of(self, queue: QueueName) -> float:
        """Return a number that is lowest for the queue whose turn it is."""
        return self._marks.get(whole_queue(queue), 0.0)

    def clear(self) -> None:
        """Make all queues equal."""
        self._marks = {}


class LaneTurns:
    """Reserves the next free slot for a lane whose call had to return.

    All lanes are asked for a free slot. A returned call is looked up first, so it would lose each
    time against the backlog of another lane.
    """

    def __init__(self) -> None:
        self._owed: dict[str, float] = {}
        """When each lane had to return a call, in that order."""
        self.expires_at = inf
        """When the reservation ends, because another worker has probably taken the call."""

    @property
    def next_lane(self) -> str | None:
        """The lane for which a slot is reserved."""
        return next(iter(self._owed), None)

    def note_returned(self, lanes: Iterable[str], now: float) -> None:
        """Note that waiting calls of these lanes went back to their queues."""
        for lane in lanes:
            self._owed.setdefault(lane, now)

    def update(self, started: Iterable[tuple[str, float]], now: float, *, is_unused: bool) -> None:
        """End reservations by the lanes and starts of calls; `is_unused`: a slot waits in vain."""
        before = self.next_lane
        for lane, start in started:
            if start > self._owed.get(lane, inf):
                del self._owed[lane]
        if is_unused and before and now >= self.expires_at:
            self._owed.pop(before, None)

        if not is_unused or self.next_lane != before:
            self.expires_at = inf
        if is_unused and self._owed:
            self.expires_at = min(self.expires_at, now + RESERVED)
