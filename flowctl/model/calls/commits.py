"""The data that a worker commits for a delivery, and what is on record of it before.

`state/calls/commit.py` writes the data.
"""

from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING

from msgspec import UNSET, Struct, structs

from flowctl.model.addresses import QueueName
from flowctl.model.calls.call_events import EMITTED
from flowctl.model.calls.calls import Answer, Call, Event
from flowctl.model.calls.canvas import Launch
from flowctl.model.calls.held_calls import LimitPlace
from flowctl.model.calls.inputs import StoredInput
from flowctl.model.calls.messages import Failure, Message, Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.model.states import TERMINAL, CallStatus

if TYPE_CHECKING:
    from flowctl.model.calls.tag_requests import TagRequest
    from flowctl.model.networks.stored_schedules import ScheduleFilter, StoredSchedule
    from flowctl.portable.celery.entries import Entry


class ScheduleToSave(Struct, frozen=True):
    """A run-time schedule that a function creates or replaces."""

    schedule: StoredSchedule
    keeps_pause: bool


type AppRequest = TagRequest | ScheduleToSave | ScheduleFilter
"""A change that a function requests; the filter selects schedules to delete."""


class Finished(Struct, kw_only=True):
    """The commit of one delivery: the record of the call, its result and the messages it sends."""

    call: Call
    result: Value | None = None
    outgoing: tuple[Outgoing, ...] = ()
    sent: tuple[Call, ...] = ()
    """The records of the calls in `outgoing` that the function sent; the commit removes repeats
    from both fields.
    """
    keys: Mapping[CallId, tuple[str, str]] = {}
    """The scope and the key of those that have one."""
    may_repeat: bool = False
    """Whether such repeats get new IDs instead, as Celery runs a task as often as it is sent."""
    may_have_sent: bool = False
    """Whether sends of this or an earlier attempt may be on record; the commit adds them to its
    `outputs`.
    """
    further_calls: tuple[tuple[str, str], ...] = ()
    """The `own_call_id` and the ID of those in `sent` that have got a new ID already."""
    requests: tuple[AppRequest, ...] = ()
    events: tuple[Event, ...] = ()
    given: StoredInput = StoredInput()
    """The input of the call."""
    input_size: int = 0
    """Its size in bytes, also if it is too large to be recorded."""
    is_reported: bool = False
    """Whether the start of this attempt was reported as an event."""
    has_claim: bool = False
    """Whether the commit is known to end a claim; that only saves an attempt at one statement."""
    is_scheduled: bool = False
    """Whether its message has a due time, and so may count in its run while it is queued."""
    traceparent: str = ""
    tracestate: str = ""
    """Those of the message."""
    is_retried: bool = False
    """See `Message.retried`."""
    pointer: str = ""
    """The node of a canvas that the call executes."""
    canvas_failure: Failure | None = None
    """The failure of a step with its whole input, for the error plugs of its canvas."""
    is_poll: bool = False
    """Whether the attempt is a poll: `Retry(after=...)` in a composition with a deadline."""
    reraises: bool = False
    """Whether it is a handler that has finished by raising the failure which it had received."""
    launch: Launch | None = None
    """The canvas that starts with this call."""
    failed_canvas: CallId | None = None
    """The canvas whose failure the call reports; the commit supersedes the call if that canvas has
    continued.
    """
    record: bool = True
    """False if `track` excludes this call: only its outbox is stored."""
    place: LimitPlace | None = None
    """The place in a partition that the call has, and that the commit frees."""
    retry: Outgoing | None = None
    """The next attempt, if it keeps that place instead of being sent."""
    entries: Sequence[Entry] = ()
    """What the result backend of a Celery task stores with this outcome."""
    chord_call: Callable[[str], tuple[Call, Outgoing]] | None = None
    """Returns the call to send for a chord that `entries` complete."""

    @property
    def separate_calls(self) -> list[Call]:
        """Those in `sent` that start runs."""
        return [call for call in self.sent if not call.parent]

    @property
    def sent_messages(self) -> list[Outgoing]:
        """The messages of the calls in `sent`."""
        ids = {call.id for call in self.sent}
        return [sent for sent in self.outgoing if sent.message.id in ids]

    def omit_payloads(self) -> None:
        """Reduce the record of a failed or cancelled attempt to what `track: none` keeps.

        Its messages stay whole. So does the record of a step, from which its canvas continues.
        """
        failure = self.call.failure
        if failure is None or self.pointer:
            return
        failure = structs.replace(failure, input=None, task_input=UNSET, details=None)
        self.call = structs.replace(self.call, failure=failure, output="")
        self.given = StoredInput()
        self.events = tuple(event for event in self.events if event.action not in EMITTED)


class CallNotes(Struct, frozen=True, kw_only=True):
    """What a worker records about its calls beside their outcomes, in the same commit."""

    worker: str
    running: Sequence[Call] = ()
    inputs: Mapping[CallId, StoredInput] = {}
    """Those of some running calls."""
    leased: Sequence[CallId] = ()
    lease_seconds: float = 0.0
    released: Sequence[CallId] = ()
    """The calls whose leases end, also if they are in `leased`."""


class Passed(Struct, frozen=True):
    """The values that a stream has passed on."""

    count: int = 0
    checked: int = 0
    """How many of them the checksum covers; less than `count` if 0.5.0 began the stream."""
    checksum: bytes = b""


class Yielded(Struct):
    """The commit of values of a stream, whose call still runs."""

    call_id: CallId
    start: int
    """The position of the first value."""
    values: Sequence[Value]
    outgoing: Sequence[Sequence[Outgoing]]
    """The messages of each value."""
    record: bool = True
    """False if `track` excludes the values: only their number and their outbox are stored."""
    checksum: bytes = b""
    """That of all values of the call up to the last of these."""


class Committed(Struct):
    """What a commit has recorded, and what is to be sent beside the outputs of its calls."""

    won: set[CallId]
    """The calls whose outcome on record is the one in this commit."""
    next_steps: dict[CallId, tuple[Outgoing, ...]] = {}
    """The messages that canvases send, by the call that causes them; they are in the outbox."""
    answers: list[tuple[Message, Answer]] = []
    """Replies to senders that wait for a canvas."""
    delayed_steps: list[Outgoing] = []
    """The further messages of canvases, which have become timers."""
    leased: set[CallId] = set()
    """Those of `CallNotes.leased` that no other worker owns."""


class Claim(Struct, frozen=True, kw_only=True):
    """A long call whose message was acknowledged; it is queued again if the lease expires."""

    call_id: CallId
    queue: QueueName
    message: Message
    worker: str
    expires_at: datetime


class Known(Struct, frozen=True, kw_only=True):
    """The record of a call whose message was delivered again."""

    status: CallStatus
    attempt: int
    outgoing: tuple[Outgoing, ...] = ()
    """Committed outputs that may not have been published."""
    is_unrun: bool = False
    """Whether this attempt has ended without a worker; it runs if its message returns."""

    def covers(self, attempt: int, *, keyed: bool = False) -> bool:
        """Return whether attempt number `attempt` has ended and must not run again."""
        if self.is_unrun:  # its key is free, and a new send begins with the first attempt
            return self.attempt > attempt and not keyed
        if self.status is CallStatus.RETRYING:
            return self.attempt >= attempt
        # The call has started a canvas, and waits for its steps.
        has_launched = self.status is CallStatus.WAITING
        return self.status in TERMINAL or has_launched or self.attempt > attempt

    def has_ended(self, message: Message) -> bool:
        """Return whether a message must not run.

        A resent copy outlives its original in a queue with a `ttl`, but shares its failure.
        """
        is_copy = message.resent and not (message.keyed or message.reason)
        if is_copy and self.status is CallStatus.FAILED and self.attempt == message.attempt:
            return True
        return self.covers(message.attempt, keyed=message.keyed)

    def runs(self, attempt: int) -> bool:
        """Return whether attempt number `attempt` is recorded as running."""
        return self.status is CallStatus.RUNNING and self.attempt == attempt
