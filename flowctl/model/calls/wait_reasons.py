"""The reasons why an open call waits, and their names in the different views of a run.

The enums are separate, because some of their values are stored or public, and their orders differ.
"""

from collections.abc import Mapping
from enum import StrEnum
from typing import NamedTuple

from flowctl.model.calls.held_calls import HoldReason


class RunStatus(StrEnum):
    """Where a run is; if its calls have several of these, the first one counts."""

    RUNNING = "running"
    APPROVAL = "approval"
    RETRYING = "retrying"
    EVENT = "event"
    KEPT = "kept"  # an event that no step has received yet
    JOIN = "join"
    HELD = "held"  # by a limit, for its turn, or by a debounce
    DELAYED = "delayed"
    QUEUED = "queued"
    DEAD = "dead letter"  # only `find` looks up the dead letters that tell it from `FAILED`
    FAILED = "failed"
    PARTIAL = "partial"  # a gather or join continued without a value
    CANCELLED = "cancelled"
    DONE = "done"
    UNKNOWN = "unknown"


class WaitKind(StrEnum):
    """What calls of a run wait for; those that need a person come first."""

    APPROVAL = "approval"
    REPAIR = "repair"  # the retry of a failed call
    WORKER = "worker"  # its task is paused or removed, or no worker runs it
    RETRY = "retry"
    LIMIT = "limit"  # also a turn or a debounce
    DELAY = "delay"
    EVENT = "event"
    KEPT = "kept"  # it is an event, and waits for a step
    JOIN = "join"
    QUEUE = "queue"  # a free executor


class Activity(StrEnum):
    """What time was spent on. A record does not say why its call started late, if it has."""

    RUNNING = "running"
    QUEUE = "queue"
    QUEUE_OR_DELAY = "queue or delay"
    LIMIT = "limit"
    LIMIT_OR_QUEUE = "limit or queue"
    DELAY = "delay"
    RETRY = "retry"
    REPAIR = "waiting for a repair"
    PERSON = "person"
    EVENT = "event"
    JOIN = "join"
    OTHER = "other calls"


class WaitReason(NamedTuple):
    """One reason for waiting."""

    kind: WaitKind
    """Its name in listings of runs."""
    activity: Activity
    """Its name in the explanation of a duration."""
    phrase: str
    """Its words after a number of calls."""
    holds: tuple[HoldReason, ...] = ()
    """The reasons with which such calls are held in the database."""


WAIT_REASONS: Mapping[RunStatus, WaitReason] = {
    RunStatus.APPROVAL: WaitReason(
        WaitKind.APPROVAL, Activity.PERSON, "waiting for a decision", (HoldReason.APPROVAL,)
    ),
    RunStatus.RETRYING: WaitReason(
        WaitKind.RETRY, Activity.RETRY, "waiting for a retry", (HoldReason.RETRY,)
    ),
    RunStatus.EVENT: WaitReason(
        WaitKind.EVENT, Activity.EVENT, "waiting for an event", (HoldReason.EVENT,)
    ),
    RunStatus.KEPT: WaitReason(
        WaitKind.KEPT, Activity.EVENT, "kept until a step receives the event", (HoldReason.KEPT,)
    ),
    RunStatus.JOIN: WaitReason(WaitKind.JOIN, Activity.JOIN, "waiting for other values"),
    RunStatus.HELD: WaitReason(
        WaitKind.LIMIT,
        Activity.LIMIT,
        "held",
        (HoldReason.LIMIT, HoldReason.FAIR, HoldReason.DEBOUNCE),
    ),
    RunStatus.DELAYED: WaitReason(WaitKind.DELAY, Activity.DELAY, "delayed"),
    RunStatus.QUEUED: WaitReason(WaitKind.QUEUE, Activity.QUEUE, "not started"),
}
STATUS_OF_HELD: Mapping[str, RunStatus] = {
    "running": RunStatus.RUNNING,  # a call keeps its row, and so its place, while it runs
    **{hold: status for status, reason in WAIT_REASONS.items() for hold in reason.holds},
}
"""The status of a call, by the reason in its row of the held calls."""
