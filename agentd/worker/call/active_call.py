"""A call that this worker holds, from its delivery to its acknowledgement.

The README of agentd draws the states.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from enum import StrEnum
from itertools import accumulate
from math import inf

from msgspec import Raw, Struct, field, json, structs

from agentd.worker.call.collected_sends import NONE_COLLECTED, Collected
from agentd.worker.call.emitted_events import EmittedEvents
from agentd.worker.call.masking import NO_SECRETS, Mask
from agentd.worker.call.routing import CallEnd, CallOutput, CallRoute, running_record
from agentd.worker.call.streams import Stream
from agentd.worker.call.transcript import Transcript
from flowctl.broker.base import Delivery
from flowctl.model.calls.calls import Call
from flowctl.model.calls.dropped_sends import DroppedSends
from flowctl.model.calls.field_paths import Scalar, StoredField, with_fields
from flowctl.model.calls.held_calls import LimitPlace
from flowctl.model.calls.inputs import ARGUMENTS, as_json
from flowctl.model.calls.messages import Failure, Gather, Message, Outgoing
from flowctl.model.calls.pointers import read_pointer
from flowctl.model.calls.tag_requests import TagRule
from flowctl.model.calls.tags import TagRow
from flowctl.model.calls.tickets import ABSENT
from flowctl.model.calls.values import BYTES, HIDDEN, JSON, NULL, Value
from flowctl.model.networks.nodes import CANVASES, ProcessorType
from flowctl.portable.formats.references import ids_in

SUSPECT_AFTER = 3
"""Redeliveries of a message after which its call is suspect."""


class CallState(StrEnum):
    """The stage of a call in its worker. The committer's thread never changes it."""

    RECEIVED = "received"
    JOINING = "joining"  # the committer stores its value in a join
    LOOKING_UP = "looking up"  # the committer checks whether it has ended or runs elsewhere
    STORING = "storing"  # the committer stores it as a held call
    WAITING = "waiting"  # for the rules that let it start
    SUSPECT = "suspect"  # its input is valid; it waits for a free executor
    COUNTING = "counting"  # the committer records its start: it is suspect, or starts once
    READY = "ready"  # its input is valid; any executor may take it
    QUEUED = "queued"  # in an executor, behind a running call
    RUNNING = "running"
    SHOWN = "shown"  # running, and recorded as such
    CLAIMED = "claimed"  # shown, and held by a claim instead of its delivery
    ENDED = "ended"  # the committer records its outcome and sends what follows
    RELEASED = "released"  # acknowledged, or returned to its queue


_S = CallState
TRANSITIONS: dict[CallState, set[CallState]] = {
    _S.RECEIVED: {_S.WAITING, _S.JOINING, _S.LOOKING_UP, _S.STORING, _S.ENDED, _S.RELEASED},
    _S.JOINING: {_S.WAITING, _S.STORING, _S.ENDED, _S.RELEASED},
    _S.LOOKING_UP: {_S.WAITING, _S.ENDED, _S.RELEASED},
    _S.STORING: {_S.RELEASED},
    _S.WAITING: {_S.READY, _S.SUSPECT, _S.STORING, _S.ENDED, _S.RELEASED},
    _S.SUSPECT: {_S.COUNTING, _S.ENDED, _S.RELEASED},
    _S.COUNTING: {_S.READY, _S.ENDED, _S.RELEASED},
    _S.READY: {_S.RUNNING, _S.QUEUED, _S.ENDED, _S.RELEASED},
    _S.QUEUED: {_S.RUNNING, _S.READY},
    _S.RUNNING: {_S.SHOWN, _S.ENDED, _S.READY},
    _S.SHOWN: {_S.CLAIMED, _S.ENDED, _S.READY},
    _S.CLAIMED: {_S.ENDED, _S.READY},
    _S.ENDED: {_S.RELEASED},
    _S.RELEASED: set(),
}
"""The states that may follow each state."""
_RUNNING = CallState.RUNNING  # to look up a member takes as long as a call of a function


class TagCheck(Struct):
    """Whether cancellations by tags keep a call from starting; only the database knows."""

    rules: set[TagRule]
    """Those whose tags the call has."""
    is_requested: bool = False
    is_answered: bool = False
    refusal: Failure | None = None


class ActiveCall(Struct):
    """One delivery that becomes one execution."""

    tags: list[tuple[int, int]]
    """The tags of its unacknowledged deliveries; an eager step takes over the previous step's."""
    message: Message
    route: CallRoute
    received_at: datetime
    state: CallState = CallState.RECEIVED
    """Changed only by `move`."""
    input: Value = NULL
    """The input of the function; a join combines it from several messages."""
    named: bool = False
    """The body is an object of argument names and values."""
    parts: tuple[tuple[str, str, int], ...] = ()
    """Name, content type and length of the values in the body, if a join contains bytes."""
    fetched: Sequence[bytes] | Failure | None = None
    """Set when executors can read the large values of its input.

    It is the JSON of its parts, if a schema needs that.
    """
    gathers: tuple[Gather, ...] | None = None
    """The tickets of its values, if it has completed a join or gather."""
    forwarded: Sequence[Outgoing] | None = None
    """The inputs and absences that it sends if it completed one, but does not run the function."""
    joined: tuple[Message, ...] = ()
    """Other messages whose senders wait for the reply: duplicates, and those combined by a join."""
    members: Sequence[ActiveCall] = ()
    """If it stands for a batch in an executor: the calls in it."""
    delivered: float = 0.0
    """Monotonic seconds at which the broker delivered it."""
    started: float = 0.0
    """Monotonic seconds; 0 before it starts."""
    started_at: datetime | None = None
    outputs: list[CallOutput] | None = None
    yielded: int = 0
    """Approximate bytes of its outputs in memory."""
    emitted: EmittedEvents = field(default_factory=EmittedEvents)
    """Events that it emitted on channels."""
    mask: Mask = NO_SECRETS
    """Hides the secrets of the executor that runs it."""
    hides_input: bool = False
    """Its socket or its sender keeps its input out of records and logs."""
    open_input: Value | None = None
    """Its `input` once that was found to have no secret argument, so that it is searched once."""
    version: int = 0
    """The `network_version` of the executor that runs it; until one takes it, that of its route."""
    transcript: Transcript | None = None
    """What it printed; None if nothing."""
    line: str = ""
    """Where its executor last reported its function to be."""
    own_timeout: float = 0.0
    """The time limit that its executor reported with the line, if the task has its own."""
    redelivered: bool = False
    """Another consumer may have received it and may still run it."""
    may_be_held: bool = False
    """This worker has tried to store it as a held call, so another may have taken and run it."""
    suspect: bool = False
    """It was redelivered so often that it may crash its worker: its start is recorded first."""
    lost_starts: int = 0
    """Of a suspect call: its recorded starts without an outcome."""
    trial: float = 0.0
    """Seconds for which its next start is on trial (`intake/trials.py`); 0 if it needs none."""
    calm: float = 0.0
    """Seconds for which this worker must have lived without it before that trial."""
    verdict: Failure | None = None
    """Its failure after that time, instead of a further trial."""
    is_counted: bool = False
    """Its start is recorded as that of a suspect, or is about to be."""
    starts_once: bool = False
    """Its socket has `at_most_once`: its start is stored first (`commit/single_starts.py`)."""
    has_period: bool = False
    """Its socket has `period`, whose record it enters first (`commit/period_claims.py`)."""
    start_token: str = ""
    """Identifies that start; set when an executor is free for it."""
    is_given_up: bool = False
    """It returns to its queue, so that start must not be stored any more."""
    refusal: Failure | None = None
    """Why it must not start: it may have started before."""
    answer: CallEnd | None = None
    """Its outcome, if it does not become the run of its period."""
    is_recorded: bool = False
    """The start of this attempt is on record, by this worker or by one that died."""
    was_claimed: bool = False
    """Whether it has passed the state `CLAIMED`."""
    outbox_entry: Outgoing | None = None
    """For an eager step, its message, which stays in the outbox instead of being published."""
    place: LimitPlace | None = None
    """For a held call that this worker has taken, its row; it has no delivery."""
    has_expired: bool = False
    """It expired while it was held."""
    stream: Stream | None = None
    """Its values, if they leave when they are yielded."""
    keyed_tags: Sequence[TagRow] = ()
    """If it has a key and is to be held: the tags that its run gets unless it is a repeat."""
    tag_check: TagCheck | None = None
    """Set if it has the tags of a cancellation, and its message does not decide."""
    unread: Sequence[StoredField] = ()
    """The fields of stored values that are being read for its admission."""
    collected: Collected = NONE_COLLECTED
    """The sends that wait in its executor for its outcome."""
    dropped: tuple[DroppedSends, ...] = ()
    """The sends that were dropped because this attempt had to start again."""
    has_sent_early: bool = False
    """Sends of this attempt may have left before its outcome."""
    has_met_outage: bool = False
    """Its delivery or its lease may be lost, so another process may publish its outputs, too."""
    deferred_tags: tuple[tuple[int, int], ...] = ()
    """Deliveries that came while it was being stored; they return to the queue at its release."""

    def move(self, state: CallState) -> None:
        """Change its state.

        Raises:
            RuntimeError: `TRANSITIONS` does not allow it.
        """
        if state not in TRANSITIONS[self.state]:
            raise RuntimeError(f"call {self.message.id} is {self.state} and cannot become {state}")
        self.state = state

    def start(self, now: float, at: datetime) -> None:
        """Move it to RUNNING; `now` is in monotonic seconds."""
        self.move(_RUNNING)
        self.started = now
        self.started_at = at

    def reset(self) -> None:
        """Move a running call back to READY, to run the same attempt again.

        This happens when another call has ended its executor.
        """
        self.move(CallState.READY)
        self.outputs = None
        self.yielded = 0
        self.transcript = None
        for call in self.members or [self]:
            call.drop_sends("its executor ended, and the attempt started again")
        if self.stream:
            self.stream.restart()

    def drop_sends(self, reason: str) -> None:
        """Note that the sends collected by its executor are lost: its function starts again."""
        self.dropped += self.collected.dropped(self.message.attempt, reason)
        self.collected = NONE_COLLECTED

    @property
    def may_be_duplicate(self) -> bool:
        """Whether its call may be running elsewhere, or have ended.

        A sender that ends twice, by a purge and after its undo, repeats an absence without a flag.
        A dead letter that is sent again reopens its call, also for a duplicate in the queue.
        A call that needs a query before its start for another reason counts, too.
        """
        message = self.message
        if self.redelivered or self.starts_once or self.has_period:
            return True
        if message.scheduled and self.needs_its_schedule:
            return True
        is_repeat = message.again or message.keyed or message.reason != ""
        return (is_repeat or message.content_type == ABSENT) and self.place is None

    @property
    def may_follow_claim(self) -> bool:
        """Whether it may repeat a long call whose worker died; brokers do not count that."""
        return self.message.again and self.message.attempt > 1

    @property
    def needs_its_schedule(self) -> bool:
        """Whether it must not start if its run-time schedule was paused or deleted."""
        message = self.message
        return message.scheduled and bool(message.schedule_id) and message.attempt == 1

    @property
    def is_to_be_held(self) -> bool:
        """Whether it has to wait for its partition in the database."""
        return self.place is None and self.route.socket.spec.has_partitions

    @property
    def has_successor_on_failure(self) -> bool:
        """Whether its canvas continues if it fails, with a handler or without its result."""
        pointer = read_pointer(self.message.canvas) if self.message.canvas else None
        return pointer is not None and (pointer.keep or pointer.cleans_up)

    @property
    def ends_with_function(self) -> bool:
        """Whether it must not end before its function has, because another call would overlap."""
        limit = self.route.socket.spec.limit
        if limit and limit.concurrency:
            return True
        return any(call.has_successor_on_failure for call in self.members or [self])

    @property
    def is_awaited(self) -> bool:
        """Whether its sender or a canvas waits for the outcome."""
        if self.message.reply_to or self.message.canvas:
            return True
        return bool(self.joined) and any(message.reply_to for message in self.joined)

    @property
    def needs_values(self) -> bool:
        """Whether stored values must be fetched before its start; not if it only passes them on."""
        spec = self.route.socket.spec
        kind = self.route.processor.spec.type
        passes = kind in CANVASES or (kind is ProcessorType.GATE and not spec.task)
        is_read = bool(spec.schemas) or not passes
        if self.fetched is not None or not is_read or self.input.content_type == BYTES:
            return False
        return bool(ids_in(self.input.body))

    def is_late(self, now: datetime) -> bool:
        """Return whether it has expired; a dead letter that is sent again does not."""
        expires = self.message.expires
        if expires is None or self.message.reason:
            return False
        return self.has_expired or expires.timestamp() <= now.timestamp()

    def input_parts(self) -> list[Value]:
        """Return the values of its `parts`, or else its whole input."""
        body = self.input.body
        ends = accumulate(size for _, _, size in self.parts)
        values = [
            Value(body[end - size : end], kind)
            for (_, kind, size), end in zip(self.parts, ends, strict=True)
        ]
        return values or [self.input]

    def add_fields(self, fields: Mapping[StoredField, Scalar | None] | Failure) -> None:
        """Note the values of `unread` in its input and its message, or why they cannot be read."""
        self.unread = ()
        if isinstance(fields, Failure):
            self.fetched = fields
            return

        is_message = self.input is self.message
        self.message = structs.replace(self.message, body=with_fields(self.message.body, fields))
        if is_message:
            self.input = self.message
            return

        bodies = [
            with_fields(part.body, fields) if part.content_type == JSON else part.body
            for part in self.input_parts()
        ]
        pairs = zip(self.parts, bodies, strict=False)
        self.parts = tuple((name, kind, len(body)) for (name, kind, _), body in pairs)
        self.input = Value(b"".join(bodies), self.input.content_type)

    @property
    def settings(self) -> CallRoute:
        """Its route with the timeout and the retries of the version that runs it."""
        return self.route.of_version(self.version)

    def time_limit(self, default: float) -> float:
        """Return the seconds that it may run, 0 for any: those of its socket, or else `default`."""
        of_socket = self.settings.socket.spec.timeout
        return default if of_socket is None else of_socket

    def time_out_at(self, default: float) -> float:
        """Return when it exceeds its time limit, in monotonic seconds.

        The time for which a stream waits does not count.
        """
        due = self.started + (self.time_limit(default) or inf)
        if self.stream is None:
            return due
        return inf if self.stream.is_waiting else due + self.stream.waited

    def merge(self, delivery: Delivery) -> list[tuple[int, int]]:
        """Add another delivery of the message; return the tags that are to be acknowledged now.

        A redelivery replaces the earlier delivery: after a lost connection or a partition, the new
        one is the only copy. For an eager step it replaces the entry in the outbox, which somebody
        has published.
        """
        generation = _generation(delivery.tag)
        if self.outbox_entry is not None and self.state is not CallState.CLAIMED:
            self.outbox_entry = None
            valid = [tag for tag in self.take_tags() if _generation(tag) == generation]
            self.tags += [*valid, delivery.tag]
            return []

        if delivery.message.reply_to != self.message.reply_to:
            self.joined += (delivery.message,)

        is_void = any(_generation(tag) != generation for tag in self.tags[:1])
        if not (is_void or (delivery.redelivered and self.tags)):
            return [delivery.tag]
        replaced = self.take_tags()
        self.tags.append(delivery.tag)
        return replaced

    def take_tags(self) -> list[tuple[int, int]]:
        """Remove and return the deliveries that are to be acknowledged or returned now."""
        given = []
        while self.tags:  # one by one: the worker's thread may add another meanwhile
            given.append(self.tags.pop())
        return given

    def running_record(self, now: datetime) -> Call:
        """Return its record while it runs."""
        started_at = self.started_at or now
        return running_record(self.route, self.message, self.received_at, started_at, self.version)

    def shown_input(self) -> Value:
        """Return its `whole_input` as records and failures contain it."""
        shown = self.stand_in() or (self.whole_input() if self.parts or self.named else self.input)
        text = self.mask.known.removed(shown.body)
        return shown if text is None else Value(text, HIDDEN)

    def stand_in(self) -> Value | None:
        """Return what records have in place of its input by its task's rules, if anything."""
        if self.open_input is self.input:
            return None

        shown = self.route.shown(self.whole_input() if self.parts else self.input)
        if shown.content_type == HIDDEN:
            return shown
        self.open_input = self.input
        return None

    def whole_input(self) -> Value:
        """Return the input as a message that would call the function with it, without a join."""
        if not self.parts:
            return Value(self.input.body, ARGUMENTS) if self.named else self.input
        values = [Raw(as_json(part)) for part in self.input_parts()]
        if not self.named:
            return Value(json.encode(values))
        names = [name for name, _, _ in self.parts]
        return Value(json.encode(dict(zip(names, values, strict=True))), ARGUMENTS)


def _generation(tag: tuple[int, int]) -> int:
    """Return the number of a delivery tag that changes with the connection to the broker."""
    return tag[0]


def active_call_of(delivery: Delivery, route: CallRoute, received_at: datetime) -> ActiveCall:
    """Return the call for a delivery."""
    message = delivery.message
    if route.priority and not message.priority:
        message = structs.replace(message, priority=route.priority)

    call = ActiveCall([delivery.tag], message, route, received_at, input=message)
    call.redelivered = delivery.redelivered
    call.version = route.processor.network_version
    call.suspect = delivery.deliveries > SUSPECT_AFTER

    spec = route.socket.spec
    call.hides_input = spec.hide_input
    call.starts_once = spec.at_most_once
    if spec.schedule:
        call.has_period = spec.has_period

    if spec.stream and not message.canvas:  # a step has one result: the list of values
        call.stream = Stream()
    if message.content_type == ARGUMENTS:
        call.input = Value(message.body)
        call.named = True
    return call
