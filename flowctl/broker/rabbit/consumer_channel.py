"""A channel with its consumers, and the deliveries that it holds.

The invariant: no consumer is cancelled while it has credit, or holds a delivery that its receiver
has not acknowledged. A quorum queue takes back the deliveries of a lost node only from consumers
that are not cancelled. All others would stay unacknowledged for ever.

So deliveries are returned only by closing their channel, which returns them in one step and in
their order. A channel that is to be closed is *retired*: it passes nothing on, and sends no
acknowledgement, which would give credit. It closes when the receiver has settled what it got.

No message is fetched by `basic.get`. RabbitMQ sends that only to the last known leader of a queue,
and closes the whole connection if that node has stopped.

Consumers are started without pika, because pika cancels those that it knows before it closes a
channel. Only the loop's thread uses this module.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable
from itertools import takewhile
from math import inf
from typing import Any, Protocol

from msgspec import Struct
from pika.frame import Method
from pika.spec import Basic, Queue, Tx

from flowctl.broker.base import Broken, Delivery
from flowctl.broker.rabbit.amqp.codec import (
    Delivered,
    encode_acks,
    encode_cancel,
    encode_consume,
    encode_count,
)
from flowctl.model.addresses import NO_QUEUE, QueueName

_BURST = 4
"""More acknowledgements than this in one write may pile up in the broker's channel."""
_BURST_SECONDS = 2.0


class QueueConsumer(Struct, eq=False):
    """A consumer; RabbitMQ reads its prefetch only when it starts."""

    channel: ConsumerChannel
    queue: QueueName
    tag: str
    prefetch: int
    credit: int
    """How many further messages its queue may deliver."""
    credited_at: float
    """When it last got credit."""
    is_turn: bool = False
    """Whether it was started for one message, while other queues wait for a place."""
    is_awaited: bool = False
    """Whether a place is reserved for its first delivery."""
    has_more: bool = False
    """For a turn: whether its queue has further messages."""
    timer: Any = None


class Fetched(Struct, eq=False):
    """A delivery whose acknowledgement is not sent."""

    channel: ConsumerChannel
    number: int
    consumer: QueueConsumer | None
    """None if this process had cancelled it."""
    delivery: Delivery | Broken
    arrived_at: float


class ChannelListener(Protocol):
    """Receives the events of channels."""

    def on_message(self, channel: ConsumerChannel, delivered: Delivered) -> None:
        """Handle a delivery."""

    def on_counted(self, consumer: QueueConsumer, ready: int) -> None:
        """Handle the answer to a `count`."""

    def on_started(self, consumer: QueueConsumer) -> None:
        """Handle the confirmation of a consumer."""

    def on_cancelled(self, consumer: QueueConsumer) -> None:
        """Handle the end of a consumer by the broker."""

    def on_closed(self, channel: ConsumerChannel, error: Exception) -> None:
        """Handle the end of a channel, whichever side has closed it."""


class ConsumerChannel:
    """Opens a channel; requests may be made at once."""

    def __init__(self, connection: Any, listener: ChannelListener) -> None:
        self.consumers: dict[str, QueueConsumer] = {}
        self.unacked: dict[int, Fetched] = {}
        """By delivery number, in the order of arrival."""
        self.passed: set[Fetched] = set()
        """Those of them that the receiver has and has not settled."""
        self.done: list[Fetched] = []
        """Those of them that the receiver has acknowledged."""

        self.is_shared = False
        self.is_transactional = False
        """Whether acknowledgements need a commit, which makes them one command for each queue."""
        self.is_blocked = False
        """Whether it should close, but the receiver has deliveries of it."""
        self.is_retired = False
        self.is_stuck = False
        """Whether it is retired, and has waited so long that its queues are served without it."""
        self.is_closing = False
        self._listener = listener
        self._unsent: list[bytes] = []
        self._cancels: list[bytes] = []
        """Frames for the next write of acknowledgements."""
        self._prefetch = 0
        """That of the next consumer."""
        self._counting: deque[QueueConsumer] = deque()
        self._burst: tuple[QueueName, float] = NO_QUEUE, -inf
        self._barrier: QueueConsumer | None = None
        """The consumer whose confirmation the close waits for."""

        self._channel = connection.channel(on_open_callback=self._on_open)
        self._number: int = self._channel.channel_number
        self._channel.add_on_close_callback(lambda _, error: listener.on_closed(self, error))

    @property
    def is_unused(self) -> bool:
        """Whether it can serve another queue."""
        return not (self.consumers or self.unacked or self.is_retired)

    @property
    def _is_open(self) -> bool:
        # While pika reports the channels of a lost connection, the others still count as open.
        return bool(self._channel.is_open and self._channel.connection.is_open)

    @property
    def may_return(self) -> bool:
        """Whether it holds or may still get deliveries that the receiver will not acknowledge."""
        has_unwanted = len(self.unacked) > len(self.passed) + len(self.done)
        has_credit = any(consumer.credit > 0 for consumer in self.consumers.values())
        return has_unwanted or has_credit

    def queues(self) -> set[QueueName]:
        """Return the queues that it consumes, or holds deliveries of."""
        consumed = (consumer.queue for consumer in self.consumers.values())
        held = (fetched.delivery.queue for fetched in self.unacked.values())
        return {*consumed, *held}

    def has_passed_all(self, queues: Collection[QueueName]) -> bool:
        """Return whether the consumers of these queues can end with the calls that they hold."""
        holding = {fetched.consumer for fetched in self.passed}
        return all(
            consumer.prefetch == 1 and consumer in holding
            for consumer in self.consumers.values()
            if consumer.queue in queues
        )

    def consume(self, queue: QueueName, tag: str, prefetch: int, now: float) -> QueueConsumer:
        """Start a consumer."""
        consumer = self.consumers[tag] = QueueConsumer(self, queue, tag, prefetch, prefetch, now)
        start = encode_consume(self._number, queue, tag, nowait=False)
        self._emit([self._set_prefetch(prefetch), start])
        return consumer

    def take_turn(self, queue: QueueName, tag: str, now: float, *, counts: bool) -> QueueConsumer:
        """Start a consumer for one message; if it `counts`, ask for the queue's length before."""
        consumer = QueueConsumer(self, queue, tag, 1, 1, now, is_turn=True, is_awaited=True)
        self.consumers[tag] = consumer

        start = encode_consume(self._number, queue, tag, nowait=True)
        self._emit([self._count(consumer) if counts else b"", self._set_prefetch(1), start])
        return consumer

    def count(self, consumer: QueueConsumer) -> None:
        """Ask for the number of ready messages in the queue of a consumer."""
        self._emit([self._count(consumer)])

    def _count(self, consumer: QueueConsumer) -> bytes:
        self._counting.append(consumer)
        return encode_count(self._number, consumer.queue)

    def _set_prefetch(self, prefetch: int) -> bytes:
        """Return the frame that gives the next consumer this prefetch, if one is needed."""
        if prefetch == self._prefetch:
            return b""
        self._prefetch = prefetch
        return bytes(Method(self._number, Basic.Qos(prefetch_count=prefetch)).marshal())

    def finished_consumers(self) -> list[QueueConsumer]:
        """Return the consumers that may be cancelled before the next `send_acks`."""
        if self.passed and len(self.consumers) == 1:  # the usual case of a large prefetch
            return []

        unfinished = {fetched.consumer for fetched in {*self.unacked.values()} - {*self.done}}
        return [
            consumer
            for consumer in self.consumers.values()
            if consumer.credit <= 0 and consumer not in unfinished
        ]

    def cancel(self, consumer: QueueConsumer) -> None:
        """Cancel one of `finished_consumers` before the next acknowledgements give it credit."""
        del self.consumers[consumer.tag]
        self._cancels.append(encode_cancel(self._number, consumer.tag))

    def send_acks(self, now: float) -> None:
        """Acknowledge the deliveries that are `done`."""
        numbers = {fetched.number for fetched in self.done}
        oldest = list(takewhile(numbers.__contains__, self.unacked))
        alone = sorted(numbers.difference(oldest))
        if len(alone) > _BURST:
            self._burst = self.done[0].delivery.queue, now
            if self.is_shared:  # the barrier of `close` can wait for only one of its queues
                self._use_transactions()

        for fetched in self.done:
            del self.unacked[fetched.number]
            if consumer := fetched.consumer:
                consumer.credit += 1
                consumer.credited_at = now
        self.done = []

        self._emit([*self._cancels, encode_acks(self._number, oldest[-1] if oldest else 0, alone)])
        self._cancels = []
        if self.is_transactional:
            self._send(Tx.Commit())  # type: ignore[no-untyped-call]

    def _use_transactions(self) -> None:
        if not self.is_transactional:
            self.is_transactional = True
            self._send(Tx.Select())  # type: ignore[no-untyped-call]

    def close(self, now: float) -> None:
        """Send the withheld acknowledgements, and return all other deliveries."""
        self.is_closing = True
        if self.done:
            for consumer in self.finished_consumers():
                self.cancel(consumer)
            # As one command, they give their credit before the consumer below gets a message.
            self._use_transactions()
            self.send_acks(now)

        # The broker's channel holds acknowledgements back while 32 are on their way to a queue,
        # and would drop them when it closes. The queue confirms a consumer only after those 32.
        queue, burst_at = self._burst
        if now - burst_at < _BURST_SECONDS:
            # RabbitMQ 3 takes messages back in the order of the tags of their consumers.
            self._barrier = self.consume(queue, max(self.consumers, default="") + "~", 1, now)
        self._continue_closing()

    def _continue_closing(self) -> None:
        """Close the channel once it is open and its barrier is confirmed."""
        if self.is_closing and not self._barrier and self._is_open:
            self._channel.close()

    def _on_open(self, channel: Any) -> None:
        def on(method: type, act: Callable[[Any], object]) -> None:
            channel.add_callback(lambda frame: act(frame.method), [method], one_shot=False)

        channel.connection.read(channel, self._on_message)
        for ignored in (Basic.QosOk, Tx.SelectOk, Tx.CommitOk):
            on(ignored, lambda _: None)
        on(Queue.DeclareOk, self._on_counted)
        on(Basic.ConsumeOk, self._on_started)
        channel.add_on_cancel_callback(self._on_cancelled)

        if self.is_closing:  # its requests were not sent, so it holds nothing
            self._channel.close()
        else:
            self._emit(self._unsent)

    def _on_message(self, delivered: Delivered) -> None:
        self._listener.on_message(self, delivered)

    def _on_counted(self, method: Any) -> None:
        self._listener.on_counted(self._counting.popleft(), method.message_count)

    def _on_started(self, method: Any) -> None:
        if consumer := self.consumers.get(method.consumer_tag):
            self._listener.on_started(consumer)
            if consumer is self._barrier:
                self._barrier = None
                self._continue_closing()

    def _on_cancelled(self, frame: Any) -> None:
        if consumer := self.consumers.get(frame.method.consumer_tag):
            self._listener.on_cancelled(consumer)

    def _send(self, method: Any) -> None:
        self._emit([Method(self._number, method).marshal()])

    def _emit(self, frames: Iterable[bytes]) -> None:
        if self._channel.is_opening:
            self._unsent += frames
        elif self._is_open and (data := b"".join(frames)):
            self._channel.connection.emit(data)
