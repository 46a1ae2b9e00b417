"""Counts the sends that an executor has collected for a call. Pure.

The calls that a function sends wait in its executor, and leave only if the attempt succeeds. The
executor reports their number in COLLECTED frames, so that the record of a failed call can state how
many were dropped. It reports only at each power of two and at a failure, so the number is a lower
bound (not `is_exact`) if the executor was killed.
"""

from typing import NamedTuple

from agentd.execution.frames import Frame, Kind
from flowctl.model.calls.dropped_sends import DroppedSends
from flowctl.model.calls.messages import Failure

_REASONS = {
    "Retry": "the attempt requested a retry",
    "timeout": "the attempt timed out",
    "cancelled": "the call was cancelled",
    "killed": "the executor was killed",
    "interrupted": "the worker was stopped",
    "send": "one of the calls that the attempt sent was refused",
}
"""By the type of the failure."""


class Collected(NamedTuple):
    """How many sends of an attempt wait for its outcome."""

    number: int = 0
    is_exact: bool = True

    def dropped(self, attempt: int, reason: str) -> tuple[DroppedSends, ...]:
        """Return the entry for the record of the call; none without sends."""
        if not self.number:
            return ()
        entry = DroppedSends(
            attempt=attempt, count=self.number, is_exact=self.is_exact, reason=reason
        )
        return (entry,)


NONE_COLLECTED = Collected()


def reported(frame: Frame) -> Collected:
    """Return the content of a COLLECTED frame; the user's code can write any frame."""
    number = frame.head.get("count")
    if not isinstance(number, int) or number < 0:
        return NONE_COLLECTED
    return Collected(number, is_exact=bool(frame.head.get("is_final")))


def with_discarded(collected: Collected, outcome: Frame) -> Collected:
    """Add the sends in the DONE or FAILED frame of an interrupted call, which is discarded."""
    sends = outcome.head.get("sends")
    if not isinstance(sends, list):
        return collected
    # Only a DONE frame has those that were counted before.
    others = 0 if outcome.kind is Kind.DONE else collected.number
    return Collected(len(sends) + others)


def reason_for_drop(failure: Failure) -> str:
    """Return why the sends of an attempt with this failure are dropped."""
    return _REASONS.get(failure.type) or f"the attempt failed ({failure.type[:100]})"
