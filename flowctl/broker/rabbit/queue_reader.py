"""Reads a queue in a script: RabbitMQ has no browsing, so messages are fetched and returned.

Meanwhile no other consumer sees them, and afterwards they are flagged `redelivered` and their
delivery count is one higher. flowctl never relies on those two alone.

Consumers are ten times as fast as single gets. They obey the invariant of `consumer_channel.py`, so
they stay until their channel closes, which returns their messages. Three rules keep the order:

- Only the newest consumer has credit, so each consumer holds later messages than the one before.
- A closed channel returns the messages of its consumers in their order, if it has at most 32.
- A quorum queue keeps returned messages in a separate list before the others, and appends to that
  list. So the list is fetched completely, which is up to the first message without the flag.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from pika.exceptions import ChannelClosedByBroker
from pika.frame import Method
from pika.spec import Basic

from flowctl.broker.base import Depth
from flowctl.broker.rabbit.amqp.codec import Delivered, encode_acks
from flowctl.broker.rabbit.arguments import refusal
from flowctl.broker.rabbit.channel_script import (
    Script,
    Step,
    close,
    consume,
    leave_channel,
    passive,
    pause,
)
from flowctl.broker.rabbit.connection import is_missing
from flowctl.errors import NotFound
from flowctl.model.addresses import QueueName

MAX_FETCHED = 2000
"""Maximum prefetch of one consumer: quorum queues may not grant more."""
SILENCE = 0.5
"""Seconds without a message after which the queue is asked whether it has any."""
_MAX_SILENCES = 20
_RETURN_PAUSES = (0.002, 0.004, 0.008, *[0.02] * 50)
"""Seconds between the checks whether returned messages are ready again."""


@dataclass(slots=True)
class _Holder:
    """A channel, with the numbers of its consumers and of its unacknowledged messages."""

    channel: Any
    consumers: int = 0
    messages: int = 0

    @property
    def is_full(self) -> bool:
        """Whether it may get no further consumer."""
        return bool(self.consumers >= self.channel.connection.limits.consumers)


class QueueReader:
    """Holds the messages that it fetches until `give_back`, but keeps none of them in memory."""

    def __init__(self, queue: QueueName) -> None:
        self._queue = queue
        self._holders: list[_Holder] = []
        self._started = 0
        self._prefetch = self._credit = 0
        """Of the newest consumer; 0 if it has ended."""
        self._arrived: list[Delivered] = []
        self._on_arrival: Callable[[], None] | None = None
        self._may_have_returned = False
        """Whether the next message of the queue may be in its list of returned ones."""

    def fetch(self, most: int) -> Script[list[Delivered]]:
        """Return up to `most` further messages; none only if the queue has no more."""
        if not (self._arrived or self._credit):
            yield from self._add_consumer(min(most, MAX_FETCHED))

        count = min(most, len(self._arrived) + self._credit)
        for _ in range(_MAX_SILENCES):
            if len(self._arrived) < count:
                yield from on_queue(self._queue, partial(self._await_messages, count))
            # Messages that are on their way arrive before the depth.
            if self._arrived or not (yield from depth_of(self._queue)).ready:
                break

        fresh, self._arrived = self._arrived[:most], self._arrived[most:]
        return fresh

    def acknowledge(self, done: Sequence[Delivered]) -> Script[None]:
        """Delete messages of the last `fetch`."""
        if not done:
            return

        # A transaction makes them one command for the queue. Of many commands, the broker's channel
        # would hold some back, and drop them when it closes.
        yield lambda channel, callback: channel.tx_select(callback)
        holder = self._holders[-1]
        number = holder.channel.channel_number
        frames = encode_acks(number, 0, [raw.number for raw in done])

        holder.messages -= len(done)
        if len(done) == self._prefetch:  # it has no credit, and holds nothing else
            frames = Method(number, Basic.Cancel(done[0].consumer, nowait=True)).marshal() + frames
            holder.consumers -= 1
            self._prefetch = 0
        else:
            self._credit += len(done)

        holder.channel.connection.emit(frames)
        yield lambda channel, callback: channel.tx_commit(callback)

    def give_back(self) -> Script[None]:
        """Return all other messages to their positions, and wait until they are ready."""
        if not self._holders:
            return

        if not self._prefetch:  # the queue confirms a consumer only after the acknowledgements
            yield from self._add_consumer(1)
        yield from self._fetch_returned()

        if self._credit and len(self._holders) > 1:
            # The newest consumer would receive the oldest messages. Others take over what it holds.
            yield from self._close([self._holders.pop()])
            self._credit = 0
            self._may_have_returned = True
            yield from self._fetch_returned()

        yield from self._close(self._holders)

    def _add_consumer(self, prefetch: int) -> Script[None]:
        if not self._holders:
            yield self._add_holder
        elif self._holders[-1].is_full:
            yield leave_channel
            yield self._add_holder

        self._holders[-1].consumers += 1
        self._started += 1
        self._prefetch = self._credit = prefetch
        tag = f"reader:{self._started:09}"  # RabbitMQ 3 sorts consumers by their tags
        yield from on_queue(self._queue, consume(self._queue, tag, prefetch))

    def _add_holder(self, channel: Any, callback: Callable[..., None]) -> None:
        self._holders.append(holder := _Holder(channel))
        channel.connection.read(channel, partial(self._on_message, holder))
        callback()

    def _on_message(self, holder: _Holder, raw: Delivered) -> None:
        holder.messages += 1
        self._credit = max(0, self._credit - 1)
        self._may_have_returned = raw.redelivered
        self._arrived.append(raw)
        if self._on_arrival:
            self._on_arrival()

    def _await_messages(self, count: int, channel: Any, callback: Callable[..., None]) -> None:
        """Wait for `count` messages, or for `SILENCE`: another consumer may have received them."""

        def end() -> None:
            if self._on_arrival is on_arrival and channel.is_open:
                self._on_arrival = None
                callback()

        def on_arrival() -> None:
            if len(self._arrived) >= count:
                end()

        self._on_arrival = on_arrival
        channel.connection.ioloop.call_later(SILENCE, end)

    def _fetch_returned(self) -> Script[None]:
        step = 1
        while self._may_have_returned:
            self._arrived.clear()
            ready = (yield from depth_of(self._queue)).ready
            if not (ready and (yield from self.fetch(min(step, ready)))):
                return
            step = min(2 * step, MAX_FETCHED)

    def _close(self, holders: Sequence[_Holder]) -> Script[None]:
        """Close channels, each when the queue has taken back the messages of the one before."""
        yield leave_channel
        for holder in holders:
            before = yield from depth_of(self._queue)
            yield close(holder.channel)

            # Workers change both numbers, so neither sign is certain to appear.
            for seconds in _RETURN_PAUSES:
                now = yield from depth_of(self._queue)
                are_ready = 0 < holder.messages <= now.ready - before.ready
                if are_ready or now.consumers <= before.consumers - holder.consumers:
                    break
                yield pause(seconds)


def first_messages(queue: QueueName, count: int) -> Script[list[Delivered]]:
    """Read up to `count` ready messages, and return them to the queue."""
    reader = QueueReader(queue)
    found: list[Delivered] = []
    while len(found) < count and (fresh := (yield from reader.fetch(count - len(found)))):
        found += fresh

    yield from reader.give_back()
    return found


def depth_of(queue: QueueName) -> Script[Depth]:
    """Return the ready messages and the consumers of a queue."""
    (frame,) = yield from on_queue(queue, passive(queue))
    return Depth(ready=frame.method.message_count, consumers=frame.method.consumer_count)


def on_queue(queue: QueueName, step: Step) -> Script[Any]:
    """Run a step that raises `NotFound` if the queue is missing."""
    try:
        return (yield step)
    except ChannelClosedByBroker as error:
        if is_missing(error):
            raise NotFound("queue", queue) from error
        raise refusal(queue, error.reply_code, error.reply_text) from error
