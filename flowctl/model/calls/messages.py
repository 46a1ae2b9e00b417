"""Messages between processors, and why a call failed."""

from collections.abc import Callable, Sequence
from datetime import datetime, timedelta
from operator import attrgetter
from typing import Any

from msgspec import UNSET, Struct, UnsetType, field, structs

from flowctl.errors import InvalidInput
from flowctl.model.addresses import NO_QUEUE, QueueName, is_parked
from flowctl.model.calls.values import JSON, NULL, Value
from flowctl.model.ids import CallId, RunId
from flowctl.portable.formats.masked_originals import ORIGINAL
from flowctl.portable.tasks.durations import to_lifetime
from flowctl.portable.tasks.sending import PRIORITIES as PRIORITIES
from flowctl.portable.tasks.sending import ListItems, describe_invalid_key, to_priority
from flowctl.portable.tasks.tags import add_tags

BROKER_REASONS = ("expired", "delivery_limit", "maxlen")
"""The reasons of dead letters that a broker makes: a `ttl`, and limits that a policy of RabbitMQ
sets.
"""
PURGED, REMOVED = "purged", "removed"
"""Why a call is cancelled: a user purged its message, or removed its socket or plug."""
OMITTED = "omitted"
"""The type of the failure of a cancelled call that makes its run partial: a gather or join lacks a
value.
"""
DIVERGED = "diverged"
"""The type of the failure of a stream that yields other values than an earlier attempt has passed
on.
"""
INCOMPLETE = "incomplete"
"""The type of the failure of a gather or join that cannot run, because a value is missing."""
DEADLINE = "deadline"
"""The type of the failure of a part of a composition that has not ended in time."""
KEY_CONFLICT = "key"
"""The type of the failure of a send that its key keeps from running (`refused_sends.py`)."""
HIGH, NORMAL, LOW = PRIORITIES
_RANKS = {HIGH: 0, LOW: 2}


def rank_of(priority: str) -> int:
    """Return the position of a priority in `PRIORITIES`; lower ranks start first.

    Any other text is normal.
    """
    return _RANKS.get(priority, 1)


class Payload(Value, frozen=True, kw_only=True):
    """The input of a call."""

    argument: str = ""
    """The argument that it fills; empty means the whole input."""


class ObjectPayload(Payload, frozen=True, kw_only=True):
    """An input with parts that JSON cannot carry; it gets its body when it is sent."""

    value: object


class ParsedPayload(Payload, frozen=True, kw_only=True):
    """A large input with the JSON values of its body, so that storing it need not parse that."""

    value: object


class GivenNone(Payload, frozen=True, kw_only=True):
    """A `null` that a user has written, and that is not just the absence of an input."""


def as_given(payload: Payload) -> Payload:
    """Return an input that a user has written; a `null` becomes a `GivenNone`."""
    is_none = payload.body == NULL.body and payload.content_type == JSON and not payload.argument
    return GivenNone(payload.body) if is_none else payload


class Failure(Struct, frozen=True, kw_only=True):
    """The failure of a call; also the JSON document that error plugs forward."""

    type: str
    """The name of the exception, or one of `timeout`, `killed`, `memory`, `malformed`, `cancelled`,
    `result`, `output`, `send`, `schema`, `expired`, `purged`, `removed`, `diverged`,
    `deadline`, `key`."""
    message: str
    traceback: str = ""
    socket: str = ""
    call_id: str = ""
    run_id: str = ""
    attempt: int = 1
    worker: str = ""
    step: str | UnsetType = UNSET
    """Only if a call has failed with a step of its composition: the ID of that step, or empty for a
    pattern.
    """
    input: object = None
    """The input of the function; a record or a reply omits one above 64 KiB."""
    task_input: object = UNSET
    """Only for the error plugs of a task whose composition has failed: the input of that task."""
    details: object = None
    """Details as JSON; for `schema`, the violations with their paths."""
    is_raised: bool | UnsetType = UNSET
    """Only if a task has raised a `flowctl.Failure` with one of `RESERVED_TYPES`."""
    is_expected: bool | UnsetType = UNSET
    """Only if the task lists the exception as an ordinary answer: no dead letter, and no alert."""
    priority: str | UnsetType = UNSET
    traceparent: str | UnsetType = UNSET
    tracestate: str | UnsetType = UNSET
    """Those of the message, if it has them; a retry without a dead letter takes them from here."""
    original: str | UnsetType = field(default=UNSET, name=ORIGINAL)
    """Only for handlers: what masking has changed of a raised failure (`masked_originals.py`)."""

    @property
    def reason(self) -> str:
        """The type on which flowctl acts; empty if a task has raised a reserved type itself."""
        return "" if self.is_raised else self.type

    @property
    def is_of_step(self) -> bool:
        """Whether it only repeats the failure of a step of a composition."""
        return self.step is not UNSET

    def without_original(self) -> Failure:
        """Return this failure as records and replies contain it."""
        return self if self.original is UNSET else structs.replace(self, original=UNSET)

    def with_warning(self, warning: str) -> Failure:
        """Return this failure with a further clause, such as that the call may have had effects."""
        return structs.replace(self, message=f"{self.message}; {warning}")


POLL = "Retry"
"""The type of the failure in the record of a call that polls, also with a subclass of `Retry`."""
REJECTED = "rejected"
"""The type of the failure of a call that a person or a gate has rejected."""
RESERVED_TYPES = frozenset(
    {*BROKER_REASONS, PURGED, REMOVED, OMITTED, INCOMPLETE, DEADLINE, REJECTED}
    | {"cancelled", "skipped", "join_timeout", "interrupted", "record", "segment", "TooLarge"}
)
"""The types that change what follows from a failure, or how it is counted."""
RESULT_PLUG = "(result)"
"""The `plug` of a message that brings the outcome of a composition to the task that returned it,
for its plugs. A composition sends one if its task was removed; those of 0.6.0 may still be queued.
"""

UNKNOWN_TOTAL = 2**62
"""The `total` of the values of a stream: an absence after the last one has the real number."""


Branch = tuple[int, int, str]
"""One division of a ticket: the index of the part, the number of parts, and a mark.

The mark is that of a generator or of a failure, and empty for a fork.
"""


class Gather(Struct, frozen=True, array_like=True):
    """Output `index` of the `total` that `call_id` sent from `socket`.

    It is a ticket for a gather or join (see `tickets.py`), or only a position.
    """

    socket: str
    """Empty in the ticket of a join."""
    call_id: str
    index: int
    total: int
    generator: str = ""
    """The ID of the socket, which a renaming keeps, or that of the join; empty in messages of early
    releases.
    """
    collector: str = ""
    """The gather or join that waits for it; empty if there is none, or a worker of 0.5.0 has passed
    it on.
    """
    branches: tuple[Branch, ...] = ()
    """How the ticket was divided further."""


class Due(Struct, frozen=True):
    """The due time of a run, as `Message.due` and `Message.due_zone`; empty if it has none."""

    text: str = ""
    zone: str = ""


NOT_DUE = Due()


UNKNOWN_SENDER = "?"
"""The `sender` of what an earlier release has sent or recorded; all callers of its task read it."""


class RunAttributes(Struct, frozen=True, kw_only=True):
    """The fields of `Message` that a sender sets and all later messages of the run inherit."""

    traceparent: str = ""
    tracestate: str = ""
    due: str = ""
    due_zone: str = ""
    priority: str = ""
    cleans_up: bool = False
    for_canary: int = 0
    sender: str = ""


class SendOptions(RunAttributes, frozen=True, kw_only=True):
    """The options of a send. One that has the name of a field of `Message` sets that field."""

    key: str = ""
    """The idempotency key: all sends with it run the function once while the call is on record."""
    delay: float = 0.0
    """Seconds for which the messages wait as timers."""
    run_id: str = ""
    """The run of the messages; empty if each starts a new one."""
    is_checked: bool = False
    """The sender has the code of the task, and checked the arguments by its annotations."""
    scheduled: bool = False
    schedule_id: str = ""
    replays: str = ""
    lifetime: float = 0.0
    """Seconds from the sending of each message until it expires; 0 for never."""
    tags: tuple[str, ...] = ()
    restart_failed: bool = False
    """The key starts a new call if its work has failed or was cancelled."""
    key_suffices: bool = False
    tolerates_outage: bool = False
    """The key names a delivery that nobody may repeat, so it is sent also without the database."""
    key_scope: str = ""
    """Replaces the scope of the socket's keys, where the key belongs to several sockets."""
    items: ListItems | None = None
    """For the values of a list: counts them, so that each gets a key by its content."""

    def __post_init__(self) -> None:
        if self.restart_failed and not self.key:
            raise InvalidInput("a send can restart failed work only with a key", remedy="add a key")
        try:
            str(self.key).encode()
        except UnicodeEncodeError:
            raise InvalidInput(describe_invalid_key(str(self.key))) from None

    def with_due(self, due: Due) -> SendOptions:
        """Return these options with a due time."""
        return structs.replace(self, due=due.text, due_zone=due.zone)

    def for_list(self) -> SendOptions:
        """Return these options for one list of values, which may be sent in several parts."""
        return structs.replace(self, items=ListItems()) if self.key else self

    def with_tags(self, tags: object) -> SendOptions:
        """Return these options with further tags, given as a mapping or texts `NAME=VALUE`.

        Raises:
            InvalidInput: one is invalid, or they are too many.
        """
        try:
            return self if tags is None else structs.replace(self, tags=add_tags(self.tags, tags))
        except ValueError as error:
            raise InvalidInput(str(error)) from error

    def with_urgency(self, priority: object, expires: object) -> SendOptions:
        """Return these options with a priority and a lifetime as users give them.

        "" and None mean none.

        Raises:
            InvalidInput: one of them is invalid.
        """
        if priority == "" and expires is None:
            return self
        try:
            lifetime = 0.0 if expires is None else to_lifetime(expires, self.delay)
            return structs.replace(self, priority=to_priority(priority), lifetime=lifetime)
        except ValueError as error:
            raise InvalidInput(str(error)) from error


DEFAULT_OPTIONS = SendOptions()


class Message(Value, frozen=True, kw_only=True):
    """A value in a queue, with its attributes. Create one with `first`, `child` or `reply`.

    The body is the JSON value itself (or bytes, by content type); everything else is in AMQP
    properties and headers, so that any AMQP client can read and write it. The headers and the
    stored JSON are derived from these fields, so their names cannot change.
    """

    id: CallId
    """The call that this message starts."""
    run_id: RunId
    parent: str = ""
    """The call that sent this output; empty for messages from clients and schedules."""
    plug: str = ""
    """The plug; empty for direct calls."""
    argument: str = ""
    together: str = ""
    """If arguments were sent as one call: their names, separated by commas.

    A single name is given only if the sender could not check that the call is complete.
    """
    attempt: int = 1
    polls: int = 0
    """The attempts that do not count towards `retry`.

    These are the attempts before the last final failure, the interrupted ones, and, in a
    composition with a deadline, the attempts up to the last poll.
    """
    hops: int = 0
    """The number of plugs on the way to this message; a limit ends endless cycles."""
    round: int = 0
    """The round of a task that returns a call of itself; its first call is round 0."""
    gathers: tuple[Gather, ...] = ()
    """Its tickets for the gathers and joins that it can reach; see `tickets.py`."""
    canvas: str = ""
    """The node of a canvas that the call executes, in the format of `Pointer.text`."""
    reply_to: str = ""
    again: bool = False
    """The message may have been published before: check the record before running."""
    resent: bool = False
    """An earlier copy may lack `again`, so that another worker runs it without any check."""
    keyed: bool = False
    """The sender gave an idempotency key: the function runs once for all messages with it."""
    key_suffices: bool = False
    """The key alone identifies the work, like the ID of a webhook's delivery; inputs may differ."""
    resends: str = ""
    """In the dead letter of a refused send: the ID of the first call of its key."""
    traceparent: str = ""
    """The trace that the run belongs to: the W3C header of this name."""
    tracestate: str = ""
    """The same for what samplers and vendors have added to that trace."""
    sent_at: datetime | None = None
    due: str = ""
    """The due time of a scheduled run, as ISO text in the time zone of its schedule."""
    due_zone: str = ""
    """The name of that time zone; empty for UTC."""
    priority: str = ""
    """One of `PRIORITIES`; empty if neither the sender nor a socket or plug has set one."""
    cleans_up: bool = False
    """It is the task of a `catch` or `always`, or follows from one. The cancellation of its run
    does not concern it.
    """
    retried: bool = False
    """It is the retry of a failed call by a user. Any canary gets it, as it may be the repair."""
    for_canary: int = 0
    """It follows from such a retry during the canary of this version. Only that canary gets it,
    since the calls of a run may outlast many releases.
    """
    sender: str = ""
    """The account or token of the role `caller` that has sent its run, and may read it."""
    expires: datetime | None = None
    """The time after which its call must not start."""
    scheduled: bool = False
    """The scheduler sent it, so a pause of the schedule cancels it."""
    schedule_id: str = ""
    """The run-time schedule that sent it; empty for a declared schedule."""
    timed: bool = False
    """Its plug has delayed it, so a later change of that delay does not concern it."""
    passes_none: bool = False
    """Its body `null` is the value of a plug or a user, and not the absence of an input."""
    reason: str = ""
    """In a dead-letter queue: the reason."""
    origin: QueueName = NO_QUEUE
    """In a dead-letter queue: the original queue."""
    replays: str = ""
    """The call that this one repeats."""
    resumes: str = ""
    """An earlier call and a socket, with a space between them: the composition of this call begins
    at that step, with the inputs that it had in the earlier call.
    """
    tags: tuple[str, ...] = ()
    """Tags for its run, such as `order=4711`, that may not be on record yet."""
    tagged: int = 0
    """The `paths_checksum` of the paths by which its sender has recorded the tags of the input."""
    extra: dict[str, str] = {}
    """String headers of other programs, unchanged."""
    delayed_until: datetime | None = None
    """Only in listings of a queue: the due time of a delayed message."""

    @staticmethod
    def first(
        call_id: CallId,
        value: Value,
        options: SendOptions = DEFAULT_OPTIONS,
        *,
        sent_at: datetime | None = None,
        argument: str = "",
        together: str = "",
        reply_to: str = "",
    ) -> Message:
        """Return a message that comes from a sender, not from a call."""
        message = Message(
            value.body,
            value.content_type,
            id=call_id,
            run_id=RunId(options.run_id or call_id),
            argument=argument,
            together=together,
            reply_to=reply_to,
            keyed=bool(options.key),
            passes_none=type(value) is GivenNone,
            sent_at=sent_at,
        )

        attributes = _sender_attributes(options)
        if options.lifetime and sent_at:
            attributes["expires"] = sent_at + timedelta(seconds=options.lifetime)
        return structs.replace(message, **attributes) if attributes else message

    def child(
        self,
        call_id: CallId,
        value: Value,
        *,
        plug: str = "",
        argument: str = "",
        hops: int | None = None,
        gathers: tuple[Gather, ...] = (),
        canvas: str = "",
        sent_at: datetime | None = None,
    ) -> Message:
        """Return a message that the call of this one sends, with its run and its `RunAttributes`.

        By default it is one hop further.
        """
        message = Message(
            value.body,
            value.content_type,
            id=call_id,
            run_id=self.run_id,
            parent=self.id,
            plug=plug,
            argument=argument,
            hops=self.hops + 1 if hops is None else hops,
            gathers=gathers,
            canvas=canvas,
            sent_at=sent_at,
        )

        attributes = run_attributes(self)
        return structs.replace(message, **attributes) if attributes else message

    def reply(self, value: Value, headers: dict[str, str]) -> Message:
        """Return the message for the `reply_to` address.

        It starts no call, so it only names call and trace.
        """
        return Message(
            value.body,
            value.content_type,
            id=self.id,
            run_id=self.run_id,
            traceparent=self.traceparent,
            tracestate=self.tracestate,
            extra=headers,
        )


def _attribute_reader(names: Sequence[str]) -> Callable[[Message | RunAttributes], dict[str, Any]]:
    """Return a function that reads attributes as keyword arguments; none if all are defaults."""
    get = attrgetter(*names)
    defaults = get(DEFAULT_OPTIONS)

    def read(source: Message | RunAttributes) -> dict[str, Any]:
        values = get(source)
        return {} if values == defaults else dict(zip(names, values, strict=True))

    return read


run_attributes = _attribute_reader(RunAttributes.__struct_fields__)
"""Return the `RunAttributes` of a message, a canvas or the options of a send as keyword arguments.
"""
_sender_attributes = _attribute_reader(
    sorted({*SendOptions.__struct_fields__} & {*Message.__struct_fields__} - {"run_id"})
)


class Outgoing(Struct, frozen=True, kw_only=True):
    """A message to publish to a queue; with a `delay` in seconds it becomes a `Timer` first."""

    queue: QueueName
    message: Message
    publisher: str = ""
    """In the outbox: the worker process that has written it, and publishes it unless it dies."""
    delay: float = 0.0
    restart_failed: bool | UnsetType = UNSET
    """Only for a send of a function with this option; the commit of the sender applies it."""

    @property
    def is_for_broker(self) -> bool:
        """Whether it is published after its commit, and not stored as a timer or parked."""
        return not (self.delay or is_parked(self.queue))

    def as_repeat(self) -> Outgoing:
        """Return it flagged as a repeat: its receiver first checks whether the call was done."""
        return structs.replace(self, message=structs.replace(self.message, again=True))

    def as_resent(self) -> Outgoing:
        """Return a repeat of this message, which may have reached its queue without `again`."""
        message = self.message
        if message.again or message.keyed:  # the receivers of both copies check them
            return self.as_repeat()
        return structs.replace(self, message=structs.replace(message, again=True, resent=True))


class Timer(Struct, frozen=True):
    """A message that waits in the database until it is due."""

    queue: QueueName
    message: Message
    due_at: datetime
    place: int = 0
    """The order among messages that were sent together."""

    @property
    def outgoing(self) -> Outgoing:
        """The message to publish when it is due."""
        return Outgoing(queue=self.queue, message=self.message)
