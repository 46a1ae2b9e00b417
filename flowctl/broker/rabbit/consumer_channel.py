"""A channel with a consumer or a `basic.get`, and the deliveries that it holds.

The invariant: no consumer is cancelled while it has credit, or holds a delivery that its receiver
has not acknowledged. A quorum queue takes back the deliveries of a lost node only from consumers
that are not cancelled. All others would stay unacknowledged for ever.

So deliveries are returned only by closing their channel, which returns them in one step and in
their order. A channel that is to be closed is *retired*: it passes nothing on, and sends no
acknowledgement, which would give credit. It closes when the receiver has settled what it got.

Consumers are started without pika, because pika cancels those that it knows before it closes a
channel. Only the loop's thread uses this module.
"""

from collections import deque
from collections.abc import Callable, Iterable
from itertools import takewhile
from math import inf
from typing import Any, Protocol

from msgspec import Struct
from pika.frame import Method
from pika.spec import Basic, Tx

from flowctl.broker.base import Broken, Delivery
from flowctl.broker.rabbit.amqp.codec import Delivered, encode_acks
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


class Fetched(Struct, eq=False):
    """A delivery whose acknowledgement is not sent."""

    channel: ConsumerChannel
    number: int
    consumer: QueueConsumer | None
    """None for the answer to a `basic.get`."""
    delivery: Delivery | Broken
    arrived_at: float


class ChannelListener(Protocol):
    """Receives the events of channels."""

    def on_message(self, channel: ConsumerChannel, delivered: Delivered) -> None:
        """Handle a delivery, or the answer to a `basic.get`."""

    def on_empty(self, channel: ConsumerChannel) -> None:
        """Handle the answer that the queue of a `basic.get` is empty."""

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
        self.gets: deque[QueueName] = deque()
        """The queues of the `basic.get` requests that have no answer yet."""
        self.unacked: dict[int, Fetched] = {}
        """By delivery number, in the order of arrival."""
        self.passed: set[Fetched] = set()
        """Those of them that the receiver has and has not settled."""
        self.done: list[Fetched] = []
        """Those of them that the receiver has acknowledged."""

        self.is_retired = False
        self.is_closing = False
        self._listener = listener
        self._unsent: list[bytes] = []
        self._burst: tuple[QueueName, float] = NO_QUEUE, -inf
        self._barrier: QueueConsumer | None = None
        """The consumer whose confirmation the close waits for."""

        self._channel = connection.channel(on_open_callback=self._on_open)
        self._channel.add_on_close_callback(lambda _, error: listener.on_closed(self, error))

    @property
    def is_unused(self) -> bool:
        """Whether it can serve another queue."""
        return not (self.consumers or self.gets or self.unacked or self.is_retired)

    @property
    def _is_open(self) -> bool:
        # While pika reports the channels of a lost connection, the others still count as open.
        return bool(self._channel.is_open and self._channel.connection.is_open)

    @property
    def may_return(self) -> bool:
        """Whether it holds or may still get deliveries that the receiver will not acknowledge."""
        has_unwanted = len(self.unacked) > len(self.passed) + len(self.done)
        has_credit = any(consumer.credit > 0 for consumer in self.consumers.values())
        return has_unwanted or has_credit or bool(self.gets)

    def queues(self) -> set[QueueName]:
        """Return the queues that it consumes, has asked, or holds deliveries of."""
        consumed = (consumer.queue for consumer in self.consumers.values())
        held = (fetched.delivery.queue for fetched in self.unacked.values())
        return {*consumed, *self.gets, *held}

    def consume(self, queue: QueueName, tag: str, prefetch: int, now: float) -> QueueConsumer:
        """Start a consumer."""
        consumer = self.consumers[tag] = QueueConsumer(self, queue, tag, prefetch, prefetch, now)
        self._send(Basic.Qos(prefetch_count=prefetch), Basic.Consume(queue=queue, consumer_tag=tag))
        return consumer

    def get(self, queue: QueueName) -> None:
        """Ask a queue for one message."""
        self.gets.append(queue)
        self._send(Basic.Get(queue=queue))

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
        """Cancel one of `finished_consumers`, so that its acknowledgements give it no credit."""
        del self.consumers[consumer.tag]
        self._send(Basic.Cancel(consumer_tag=consumer.tag, nowait=True))

    def send_acks(self, now: float) -> None:
        """Acknowledge the deliveries that are `done`."""
        numbers = {fetched.number for fetched in self.done}
        oldest = list(takewhile(numbers.__contains__, self.unacked))
        alone = sorted(numbers.difference(oldest))
        if len(alone) > _BURST:
            self._burst = self.done[0].delivery.queue, now

        for fetched in self.done:
            del self.unacked[fetched.number]
            if consumer := fetched.consumer:
                consumer.credit += 1
                consumer.credited_at = now
        self.done = []

        number = self._channel.channel_number
        self._emit([encode_acks(number, oldest[-1] if oldest else 0, alone)])

    def close(self, now: float) -> None:
        """Send the withheld acknowledgements, and return all other deliveries."""
        self.is_closing = True
        if self.done:
            for consumer in self.finished_consumers():
                self.cancel(consumer)
            # As one command, they give their credit before the consumer below gets a message.
            self._send(Tx.Select())  # type: ignore[no-untyped-call]
            self.send_acks(now)
            self._send(Tx.Commit())  # type: ignore[no-untyped-call]

        # The broker's channel holds acknowledgements back while 32 are on their way to a queue,
        # and would drop them when it closes. The queue confirms a consumer only after those 32.
        queue, burst_at = self._burst
        if now - burst_at < _BURST_SECONDS:
            # RabbitMQ 3 takes messages back in the order of the tags of their consumers.
            self._barrier = self.consume(queue, max(self.consumers, default="") + "~", 1, now)
        self.continue_closing()

    def continue_closing(self) -> None:
        """Close the channel once it is open and all requests are answered."""
        if self.is_closing and not (self.gets or self._barrier) and self._is_open:
            self._channel.close()

    def _on_open(self, channel: Any) -> None:
        def on(method: type, act: Callable[[Any], object]) -> None:
            channel.add_callback(lambda frame: act(frame.method), [method], one_shot=False)

        channel.connection.read(channel, self._on_message)
        for ignored in (Basic.QosOk, Tx.SelectOk, Tx.CommitOk):
            on(ignored, lambda _: None)
        on(Basic.GetEmpty, lambda _: self._listener.on_empty(self))
        on(Basic.ConsumeOk, self._on_started)
        channel.add_on_cancel_callback(self._on_cancelled)

        if self.is_closing:  # its requests were not sent, so it holds nothing
            self._channel.close()
        else:
            self._emit(self._unsent)

    def _on_message(self, delivered: Delivered) -> None:
        self._listener.on_message(self, delivered)

    def _on_started(self, method: Any) -> None:
        if consumer := self.consumers.get(method.consumer_tag):
            self._listener.on_started(consumer)
            if consumer is self._barrier:
                self._barrier = None
                self.continue_closing()

    def _on_cancelled(self, frame: Any) -> None:
        if consumer := self.consumers.get(frame.method.consumer_tag):
            self._listener.on_cancelled(consumer)

    def _send(self, *methods: Any) -> None:
        number = self._channel.channel_number
        self._emit([Method(number, method).marshal() for method in methods])

    def _emit(self, frames: Iterable[bytes]) -> None:
        if self._channel.is_opening:
            self._unsent += frames
        elif self._is_open and (data := b"".join(frames)):
            self._channel.connection.emit(data)
