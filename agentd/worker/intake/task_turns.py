"""Decides which queue gets the next free slot, by the time that its calls have used. Pure.

With one call for each turn, 20 calls of a millisecond would wait for 20 rounds of long calls. So a
turn is `TURN` seconds of a slot: one long call, or several short ones. This is start-time fair
queueing: each queue has a mark on a virtual clock, which its calls advance, and the lowest is next.
"""

from __future__ import annotations

from flowctl.model.addresses import QueueName, whole_queue

TURN = 0.3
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
