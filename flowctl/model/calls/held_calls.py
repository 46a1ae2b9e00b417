"""Held calls: their messages wait in the database instead of a queue, and use no worker.

`state/calls/partitions.py` shows the stages of a held call.
"""

from collections.abc import Collection, Sequence
from datetime import datetime
from enum import StrEnum

from msgspec import Struct

from flowctl.model.addresses import NO_QUEUE, QueueName
from flowctl.model.calls.messages import Failure, Message


class HoldReason(StrEnum):
    """What a held call waits for.

    A call passes those of `debounce`, `limit` and `fair` in this order.
    """

    APPROVAL = "approval"  # a decision
    EVENT = "event"  # an event whose name is the partition
    KEPT = "kept"  # it is an event, and no step waits under its name
    DEBOUNCE = "debounce"  # a time without a later value of its partition
    LIMIT = "limit"  # a place in its partition, or the rate of its partition
    FAIR = "fair"  # a free executor, in turn with other partitions; it has its place
    RETRY = "retry"  # its next attempt, or the rate after it has returned; it keeps its place


UNTIL_DECIDED = (HoldReason.APPROVAL, HoldReason.EVENT, HoldReason.KEPT)
"""The reasons of the calls that only a decision releases (`state/calls/approvals.py`)."""


class HeldCall(Struct, frozen=True, kw_only=True):
    """A message that was acknowledged, and is stored until its call may run."""

    message: Message
    socket: QueueName
    queue: QueueName
    """The queue that it came from."""
    reason: HoldReason
    since: datetime
    partition: str = ""
    """The value of the field by which it waits; empty if there is none."""
    due_at: datetime | None = None
    """When it is checked again: at its timeout or expiry, or at the end of a debounce or of a
    retry's delay.
    """
    limit_name: str = ""
    """`network.name` for a limit with a name, else the socket; empty without a limit."""
    limit_partition: str = ""
    """Its partition by the field of `limit`."""
    fair_partition: str = ""
    """The partition in which it takes turns."""
    limit_by: str = ""
    """The `limit_field` of the limit that has chosen `limit_partition`; empty if it is unknown."""


class LimitPlace(Struct, frozen=True):
    """The row of a held call that a worker has taken."""

    socket: QueueName
    seq: int
    """The number of the row."""
    lease: str
    """The lease of the worker; the call returns to the waiting ones when that ends."""
    is_single: bool = False
    """Its limit was one call at a time, without a rate."""


class TakenCall(Struct, frozen=True):
    """A held call whose turn has come."""

    place: LimitPlace
    queue: QueueName
    message: Message
    starts: int
    """How often it was taken, and not returned: more than once if workers died."""
    has_expired: bool
    """It has no place in its partition, and must not run."""


Room = tuple[Sequence[QueueName], int]
"""Sockets, and how many of their calls a worker takes now."""


def superseded_by(call_id: str) -> Failure:
    """Return why a debounced call did not run; `call_id` is the call that runs instead."""
    return Failure(type="superseded", message=f"call {call_id} has a later value", call_id=call_id)


class HeldQuery(Struct, frozen=True):
    """Selects the held calls that match all conditions that are set."""

    network: str = ""
    socket: QueueName = NO_QUEUE
    """`network.processor.socket`."""
    queue: QueueName = NO_QUEUE
    reason: HoldReason | None = None
    partition: str | None = None
    ids: Collection[str] | None = None
    run_id: str = ""
    due_before: datetime | None = None
    is_undecided: bool = False
    """Whether to omit approvals that are decided, but not yet released."""


class HeldCount(Struct, frozen=True, kw_only=True):
    """The calls of a socket that are held for one reason, in one partition or in all."""

    socket: QueueName
    reason: HoldReason
    partition: str
    count: int
    oldest_at: datetime
