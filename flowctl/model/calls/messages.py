"""Messages between processors, and why a call failed."""

from __future__ import annotations

from datetime import datetime

from msgspec import Struct, structs

from flowctl.model.ids import CallId, RunId

MOST_SENT = 16 * 1024 * 1024
"""Maximum size of the body of a message in bytes; RabbitMQ 4 refuses larger ones by default."""

BROKER_REASONS = ("expired", "delivery_limit", "maxlen")
"""The reasons of dead letters that a broker makes: a `ttl`, and limits that a policy of RabbitMQ sets."""
PURGED, REMOVED = "purged", "removed"
"""Why a call is cancelled whose message a user removed, or whose socket or plug."""


class Payload(Struct, frozen=True, kw_only=True):
    """The input of a call."""

    body: bytes
    content_type: str = "application/json"
    argument: str = ""
    """The argument that it fills; empty means the whole input."""


class Failure(Struct, frozen=True, kw_only=True):
    """The failure of a call; also the JSON document that error plugs forward."""

    type: str
    """The name of the exception, or one of `timeout`, `killed`, `memory`, `malformed`, `cancelled`,
    `result`, `output`, `schema`, `expired`, `purged`, `removed`."""
    message: str
    traceback: str = ""
    socket: str = ""
    call_id: str = ""
    run_id: str = ""
    attempt: int = 1
    worker: str = ""
    input: object = None
    """The JSON input, if it is small enough."""
    details: object = None
    """Details as JSON; for `schema`, the violations with their paths."""


class Gather(Struct, frozen=True, array_like=True):
    """One level of a scatter: output `index` of the `total` that `call_id` sent from `socket`."""

    socket: str
    call_id: str
    index: int
    total: int
    generator: str = ""
    """The ID of the socket, which a renaming keeps; empty in messages of earlier releases."""


class Message(Struct, frozen=True, kw_only=True):
    """A message in a queue: its body and properties.

    The body is the JSON value itself (or bytes, by content type); everything else is in AMQP
    properties and headers, so that any AMQP client can read and write it.
    """

    id: CallId
    """The call that this message starts."""
    run_id: RunId
    body: bytes
    content_type: str = "application/json"
    parent: str = ""
    """The call that sent this output; empty for messages from clients and schedules."""
    plug: str = ""
    """The plug; empty for direct calls."""
    argument: str = ""
    together: str = ""
    """If several arguments were sent as one call: their names, separated by commas."""
    attempt: int = 1
    hops: int = 0
    gathers: tuple[Gather, ...] = ()
    canvas: str = ""
    """The node of a canvas that the call executes, in the format of `Pointer.text`."""
    reply_to: str = ""
    again: bool = False
    """The message may have been published before: check the record before running."""
    keyed: bool = False
    """The sender gave an idempotency key: the function runs once for all messages with it."""
    traceparent: str = ""
    sent_at: datetime | None = None
    due: str = ""
    """The due time of a scheduled run, as ISO text in the time zone of its schedule."""
    scheduled: bool = False
    """The scheduler sent it, so a pause of the schedule cancels it."""
    reason: str = ""
    """In a dead-letter queue: the reason."""
    origin: str = ""
    """In a dead-letter queue: the original queue."""
    replays: str = ""
    """The call that this one repeats."""
    extra: dict[str, str] = {}
    """String headers of other programs, unchanged."""
    delayed_until: datetime | None = None
    """Only in listings of a queue: the due time of a delayed message."""


class Outgoing(Struct, frozen=True, kw_only=True):
    """A message to publish to a queue; with a `delay` in seconds it becomes a `Timer` first."""

    queue: str
    message: Message
    delay: float = 0.0

    def repeated(self) -> Outgoing:
        """Return it flagged as a repeat: its receiver first checks whether the call was done."""
        return structs.replace(self, message=structs.replace(self.message, again=True))


class Timer(Struct, frozen=True):
    """A message that waits in the database until it is due."""

    queue: str
    message: Message
    due_at: datetime
    place: int = 0
    """The order among messages that were sent together."""

    @property
    def outgoing(self) -> Outgoing:
        """The message to publish when it is due."""
        return Outgoing(queue=self.queue, message=self.message)
