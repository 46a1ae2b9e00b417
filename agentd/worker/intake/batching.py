"""Collects the admitted calls of sockets with `batch`, and decides when a batch starts. Pure.

An executor gets a batch as one call, whose `members` are the real ones. So every kind of executor
runs batches, and applies timeouts and memory limits to them as a whole.
"""

from bisect import insort
from collections.abc import Iterable, Sequence
from copy import copy
from dataclasses import dataclass, field
from datetime import datetime
from operator import attrgetter

from agentd.worker.call.active_call import ActiveCall, CallState
from flowctl.model.calls.values import Value
from flowctl.model.networks.limits import Batch
from flowctl.portable.formats.references import full_size

MAX_BYTES = 64 << 20
"""Of all inputs of a batch, with the stored values they refer to; one value may be larger."""
_REDELIVERED_WAIT = 0.05
"""Most seconds that a call waits for others if it may have done so in another worker."""
_BEFORE_EXPIRY = 1.0
"""Seconds by which a batch is due before one of its calls expires."""
_rank = attrgetter("route.rank")


@dataclass(slots=True)
class OpenBatch:
    """The calls of one socket that wait for the start of their batch, by priority."""

    rule: Batch
    calls: list[ActiveCall] = field(default_factory=list)
    due: float = 0.0
    """While it has calls: when it starts, in monotonic seconds."""
    fitted: int = 0
    """The length of the last batch if `MAX_BYTES` limited it, else 0."""
    _bytes: int = 0

    def add(self, call: ActiveCall) -> bool:
        """Add a call, unless a whole batch is ahead of it."""
        calls = self.calls
        if self.is_full() and _rank(calls[min(len(calls), self.rule.size) - 1]) <= _rank(call):
            return False
        self._insert(call)
        return True

    def take(self) -> list[ActiveCall]:
        """Remove and return the calls of the next batch."""
        calls = self.withdraw()
        count = 0
        total = 0
        for call in calls[: self.rule.size]:
            total += full_size(call.input.body)
            if count and total > MAX_BYTES:
                break
            count += 1
        self.fitted = count if total >= MAX_BYTES else 0
        self.extend(calls[count:])
        return calls[:count]

    def withdraw_expired(self, now: datetime) -> list[ActiveCall]:
        """Remove and return the calls that have expired."""
        if expired := [call for call in self.calls if call.message.expires and call.is_late(now)]:
            self.extend([call for call in self.withdraw() if not call.is_late(now)])
        return expired

    def withdraw(self) -> list[ActiveCall]:
        """Remove and return all calls."""
        calls = self.calls
        self.calls = []
        self._bytes = 0
        return calls

    def extend(self, calls: Iterable[ActiveCall]) -> None:
        """Add calls that it had before."""
        for call in calls:
            self._insert(call)

    def _insert(self, call: ActiveCall) -> None:
        wait = min(self.rule.wait, _REDELIVERED_WAIT) if call.redelivered else self.rule.wait
        if expires := call.message.expires:
            left = max(0.0, expires.timestamp() - call.received_at.timestamp())
            wait = min(wait, max(left / 2, left - _BEFORE_EXPIRY))
        due = call.delivered + wait
        self.due = min(self.due, due) if self.calls else due
        insort(self.calls, call, key=_rank)
        self._bytes += full_size(call.input.body)
        if self.is_full():
            self.due = min(self.due, call.delivered)

    def is_full(self) -> bool:
        """Return whether its calls fill a batch."""
        return len(self.calls) >= self.rule.size or self._bytes >= MAX_BYTES


def batch_of(members: Sequence[ActiveCall]) -> ActiveCall:
    """Return the call that runs these calls of one socket, with a copy of the first's message."""
    first = members[0]
    inputs = Value(b"".join([member.input.body for member in members]))
    batch = ActiveCall([], copy(first.message), first.route, first.received_at)
    batch.state = CallState.READY
    batch.input = inputs
    batch.members = members
    batch.hides_input = first.hides_input
    return batch
