"""Records of calls: their state, result and events."""

from collections.abc import Sequence
from datetime import datetime
from enum import Enum, auto
from typing import Annotated

from msgspec import Struct

from flowctl.model.addresses import SocketName, has_socket
from flowctl.model.calls.messages import DEADLINE, OMITTED, REJECTED, REMOVED, RESULT_PLUG, Failure
from flowctl.model.calls.pointers import is_in_caught_part, read_pointer
from flowctl.model.calls.timing import WorkerTimes
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import CallStatus


class Trait(Enum):
    """A property of a field of `Call`."""

    FROM_MESSAGE = auto()
    """Its value is the attribute of the same name of the message."""
    FREE_TEXT = auto()
    """Characters that a database cannot store are replaced."""


class Call(Struct, frozen=True):
    """The record of one execution of a socket.

    Each field is a column of the table `call`; a new one needs a default and a migration.
    """

    id: Annotated[CallId, Trait.FROM_MESSAGE]
    run_id: Annotated[RunId, Trait.FROM_MESSAGE]
    parent: Annotated[str, Trait.FROM_MESSAGE]
    network: str
    socket: SocketName
    plug: Annotated[str, Trait.FROM_MESSAGE]
    argument: Annotated[str, Trait.FROM_MESSAGE]
    status: CallStatus
    attempt: Annotated[int, Trait.FROM_MESSAGE]
    worker: str
    agent: str
    sent_at: Annotated[datetime | None, Trait.FROM_MESSAGE]
    received_at: datetime | None
    started_at: datetime | None
    finished_at: datetime | None
    duration: float | None
    """Duration of the function in seconds."""
    outputs: int
    """Number of messages that it sent."""
    failure: Failure | None = None
    output: Annotated[str, Trait.FREE_TEXT] = ""
    """Output of the function, truncated; empty in listings."""
    size: int = 0
    """Size of the result in bytes."""
    replays: Annotated[str, Trait.FROM_MESSAGE] = ""
    """The call that this one repeated."""
    version: int = 0
    """The `network_version` of the processor that ran its last attempt; 0 if none did, or it is
    unknown.
    """
    canvas: Annotated[str, Trait.FROM_MESSAGE] = ""
    """For a step, and for a pattern in a caught part: its position, as `Pointer.text`."""
    sender: Annotated[str, Trait.FROM_MESSAGE] = ""
    """The account or token of the role `caller` that has sent its run."""

    @property
    def is_unrun(self) -> bool:
        """Whether it ended without a worker.

        Its message expired, was purged, or lost its consumer.
        """
        has_ended = self.status in (CallStatus.FAILED, CallStatus.CANCELLED)
        return has_ended and not self.worker and self.started_at is None

    @property
    def is_omitted(self) -> bool:
        """Whether it records that a gather or join lacks a value, which makes its run partial."""
        is_cancelled = self.status is CallStatus.CANCELLED
        return is_cancelled and self.failure is not None and self.failure.type == OMITTED

    @property
    def is_rejected(self) -> bool:
        """Whether a person or a gate has rejected this very call."""
        is_own = self.started_at is not None and not self.fails_with_step
        return is_own and self.failure is not None and self.failure.reason == REJECTED

    @property
    def is_caught(self) -> bool:
        """Whether it is a step without a result, and a task of its composition deals with that.

        A step whose task was removed is not caught: its composition waits for it.
        """
        is_removed = self.failure is not None and self.failure.reason == REMOVED
        has_no_result = self.status in (CallStatus.FAILED, CallStatus.CANCELLED)
        return has_no_result and not is_removed and is_in_caught_part(self.canvas)

    @property
    def is_handler(self) -> bool:
        """Whether it is the task of a `catch` or `always`."""
        pointer = read_pointer(self.canvas)
        return pointer is not None and pointer.is_handler

    @property
    def is_clean_up_step(self) -> bool:
        """Whether it is a handler, or a step of a composition that follows from a handler."""
        pointer = read_pointer(self.canvas)
        return pointer is not None and pointer.cleans_up

    @property
    def fails_with_step(self) -> bool:
        """Whether it has failed only because a step of its composition has."""
        has_failed = self.status is CallStatus.FAILED
        return has_failed and self.failure is not None and self.failure.is_of_step

    @property
    def has_returned(self) -> bool:
        """Whether its function has returned a result, or a composition that is not cancelled."""
        is_overdue = self.failure is not None and self.failure.type == DEADLINE
        depends_on_steps = self.status is CallStatus.WAITING or self.fails_with_step or is_overdue
        return self.status is CallStatus.FINISHED or (bool(self.outputs) and depends_on_steps)

    @property
    def failed_step(self) -> str:
        """The ID of that step; empty for other calls, and for the patterns inside a composition."""
        if self.failure and isinstance(self.failure.step, str):
            return self.failure.step
        return ""

    @property
    def may_be_replaced_round(self) -> bool:
        """Whether it is a round of a loop that a later one has replaced, unless it has a result.

        The outcome of such a round is that of its parent, the first call of the loop.
        """
        has_finished = self.status is CallStatus.FINISHED
        is_step = bool(self.canvas) and has_socket(self.socket)
        return has_finished and is_step and bool(self.outputs) and not self.size

    @property
    def is_relay(self) -> bool:
        """Whether it has only passed on the outcome of a composition; see `RESULT_PLUG`.

        If that went wrong, it counts as a call.
        """
        if self.plug != RESULT_PLUG:
            return False
        return self.status in (CallStatus.FINISHED, CallStatus.SUPERSEDED) or self.fails_with_step


def workerless_call(
    call_id: CallId,
    *,
    run_id: RunId,
    parent: str,
    network: str,
    socket: SocketName,
    status: CallStatus = CallStatus.WAITING,
    started_at: datetime | None = None,
    canvas: str = "",
) -> Call:
    """Return a call that no worker has received: a composition, a pattern or a queued step."""
    return Call(
        id=call_id,
        run_id=run_id,
        parent=parent,
        network=network,
        socket=socket,
        plug="",
        argument="",
        status=status,
        attempt=1,
        worker="",
        agent="",
        sent_at=None,
        received_at=started_at,
        started_at=started_at,
        finished_at=None,
        duration=None,
        outputs=0,
        canvas=canvas,
    )


def own_failures(calls: Sequence[Call]) -> list[Call]:
    """Return the failed calls of a run, without those that are caught or only fail with a step.

    If the record of that step was deleted, the outermost of them stands for it.
    """
    failed = [call for call in calls if call.status is CallStatus.FAILED and not call.is_caught]
    if original := [call for call in failed if not call.fails_with_step]:
        return original
    recorded = {str(call.id) for call in calls}
    return [call for call in failed if call.failed_step and call.failed_step not in recorded][:1]


def count_caught(calls: Sequence[Call]) -> int:
    """Return the number of steps that have failed or were dropped in caught parts."""
    return sum(
        call.is_caught and has_socket(call.socket) and not call.fails_with_step for call in calls
    )


class Result(Value, frozen=True, kw_only=True):
    """The result of a call."""

    call_id: CallId


class Answer(Struct, frozen=True, kw_only=True):
    """The outcome of a call, for a client that waits for it."""

    id: CallId
    socket: SocketName
    status: CallStatus
    failure: Failure | None = None
    result: Value | None = None
    """None if there is none, or if only the record contains it."""
    times: WorkerTimes | None = None
    """Set if the sender requested it."""


class Event(Struct, frozen=True, kw_only=True):
    """A recorded event of an object."""

    id: int
    at: datetime
    kind: str
    """The noun: call, worker, deployment, processor, agent, network, schedule, user ..."""
    object: str
    """The name (or call id) of the object."""
    action: str
    """received, prerun, postrun, failed, retried, status, applied, scaled ..."""
    note: str
    network: str = ""
    run_id: str = ""
