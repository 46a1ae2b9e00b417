"""A call that this worker holds, from its delivery to its acknowledgement."""

from __future__ import annotations

from datetime import datetime

from msgspec import Struct, field

from agentd.worker.call.emitted_events import EmittedEvents
from agentd.worker.call.masking import NO_SECRETS, Mask
from agentd.worker.call.routing import CallOutput, Route
from agentd.worker.call.transcript import Transcript
from flowctl.broker.base import Delivery
from flowctl.model.calls.inputs import ARGUMENTS, StoredInput, keep
from flowctl.model.calls.messages import Gather, Message, Outgoing
from flowctl.model.calls.values import NULL, Value

DOUBTED_AFTER = 3
"""Redeliveries of a message after which its call is suspect."""


class ActiveCall(Struct):
    """One delivery that becomes one execution."""

    tags: list[tuple[int, int]]
    """Its unacknowledged deliveries; an eager step begins with that of the step before it."""
    message: Message
    route: Route
    received_at: datetime
    input: Value = NULL
    """The input of the function; a join combines it from several messages."""
    named: bool = False
    """The body is an object of argument names and values."""
    parts: tuple[tuple[str, str, int], ...] = ()
    """Name, content type and length of the values in the body, if a join contains bytes."""
    checked: bool = False
    """Whether it was validated against the schemas of its socket."""
    gathers: tuple[Gather, ...] | None = None
    """The scatters that its outputs belong to, if a gather ended some."""
    joined: tuple[Message, ...] = ()
    """Other messages whose senders wait for the reply: duplicates, and those combined by a join."""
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
    transcript: Transcript | None = None
    """What it printed; None if nothing."""
    redelivered: bool = False
    """Another consumer may have received it and may still run it."""
    suspect: bool = False
    """It was redelivered so often that it may crash its worker: its start is recorded first."""
    begun: bool = False
    """Its record has the status running."""
    is_recorded: bool = False
    """Its worker died while it ran: the start of this attempt is already on record."""
    claimed: bool = False
    """It is, or is about to be, held by a lease in the database."""
    outbox_entry: Outgoing | None = None
    """For an eager step, its message, which stays in the outbox instead of being published."""

    @property
    def may_be_duplicate(self) -> bool:
        """Whether its call may be running elsewhere, or have ended."""
        return self.redelivered or self.message.again or self.message.keyed

    @property
    def is_awaited(self) -> bool:
        """Whether its sender or a canvas waits for the outcome."""
        if self.message.reply_to or self.message.canvas:
            return True
        return bool(self.joined) and any(message.reply_to for message in self.joined)

    def merge(self, delivery: Delivery) -> bool:
        """Add another delivery of the message; return whether it is a duplicate to be acknowledged.

        After a lost connection it is the same delivery again, and replaces the old one. For an eager step
        it replaces the entry in the outbox, which somebody has published.
        """
        if self.outbox_entry is not None and not self.claimed:
            self.outbox_entry = None
            valid = [tag for tag in self.take_tags() if tag[0] == delivery.tag[0]]
            self.tags += [*valid, delivery.tag]
            return False
        if self.tags and self.tags[0][0] != delivery.tag[0]:
            self.tags.clear()
            self.tags.append(delivery.tag)
            return False
        if delivery.message.reply_to != self.message.reply_to:
            self.joined += (delivery.message,)
        return True

    def take_tags(self) -> list[tuple[int, int]]:
        """Remove and return the deliveries that are to be acknowledged or returned now."""
        given = []
        while self.tags:  # one by one: the worker's thread may add another meanwhile
            given.append(self.tags.pop())
        return given

    def given(self) -> StoredInput:
        """Return the input of the call for its record."""
        if self.parts:
            return StoredInput()
        return keep(Value(self.input.body, ARGUMENTS) if self.named else self.input)


def active_call_of(delivery: Delivery, route: Route, received_at: datetime) -> ActiveCall:
    """Return the call for a delivery."""
    message = delivery.message
    item = ActiveCall([delivery.tag], message, route, received_at, input=message)
    item.redelivered = delivery.redelivered
    item.suspect = delivery.deliveries > DOUBTED_AFTER
    if message.content_type == ARGUMENTS:
        item.input, item.named = Value(message.body), True
    return item
