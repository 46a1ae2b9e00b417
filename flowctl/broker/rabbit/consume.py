"""Subscriptions: one channel each, deliveries in batches, merged acks.

The prefetch is shared among the queues (`prefetch.py`). Deliveries beyond the prefetch are buffered
here until there is room: at most one per idle queue, and those in transit when the prefetch was
reduced. They count as unacknowledged, and are returned as soon as deliveries are paused. A pause
cancels all consumers, unless the receiver sets `is_busy`.

A quorum queue delivers returned messages in the order of their return, so they are returned oldest
first. It still shuffles them if there are more than about 32 at once.

Each new channel increases `_generation`. The broker redelivers the messages of earlier channels, so
tags of an earlier generation are ignored.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Sequence
from threading import Event, Lock
from typing import Any

from pika import spec
from pika.exceptions import AMQPError

from flowctl.base.clock import time_left
from flowctl.broker.base import Broken, Delivery
from flowctl.broker.rabbit.amqp.codec import Delivered, encode_acks
from flowctl.broker.rabbit.arguments import refused_name
from flowctl.broker.rabbit.channel_script import ScriptRunner, try_consuming
from flowctl.broker.rabbit.connection import RabbitConnection, channel_loss, refusal_of
from flowctl.broker.rabbit.loop import Loop
from flowctl.broker.rabbit.prefetch import QueueConsumers, SubscriptionConsumers, cancel, shares
from flowctl.broker.rabbit.read import parse_delivery
from flowctl.broker.rabbit.received import TrackedDeliveries
from flowctl.broker.rabbit.topology import Topology, ensure
from flowctl.broker.rabbit.window import UnackedDeliveries
from flowctl.errors import FlowError, NotFound
from flowctl.model.addresses import QueueName
from flowctl.model.ids import new_id

CALM = 1.0
"""Seconds between checks which queues are active."""
MISSING_PAUSE = 2.0
"""Seconds between checks for a missing queue."""
FLUSH_WITHIN = 3.0
_REOPEN = 0.5
_OVERTAKE_AFTER = 0.25
"""Seconds for which unwanted deliveries wait until the receiver has returned the earlier ones."""
_Tags = Sequence[tuple[int, int]]

_log = logging.getLogger(__name__)
CLOSE_WITHIN = 3.0
"""Seconds after which the channel is closed although cancels were not confirmed."""
REFUSED_PAUSE = 15.0
"""Seconds between attempts to consume a queue that this user may not read."""


class RabbitSubscription:
    """A consumer of some queues; its private methods, except `_later`, run in the loop's thread."""

    def __init__(
        self,
        loop: Loop,
        link: RabbitConnection,
        topology: Topology,
        *,
        prefetch: int,
        on_delivery: Callable[[Sequence[Delivery | Broken]], None],
        on_state: Callable[[bool, str], None] | None,
        name: str,
    ) -> None:
        self._loop = loop
        self._link = link
        self._topology = topology
        self._on_delivery = on_delivery
        self._on_state = on_state
        self._consumers = SubscriptionConsumers(name or new_id()[-8:])
        self.deliveries = TrackedDeliveries(prefetch)
        self._refused = RefusedQueues(loop, link, self._permit)
        self._channel: Any = None
        self._generation = 0
        self.closed = False
        self._flushing = False
        self._lost = False
        self._is_below_share = False
        """Whether a queue has less than its share, as while ended consumers still use some."""
        self._is_busy = False
        """Whether a closed window opens again when the receiver has room."""
        self._awaiting = 0
        """The number of drops and pauses that still wait in `_await_returns`."""
        self._pending_acks: list[tuple[bool, _Tags]] = []
        self._pending_acks_lock = Lock()
        self.subscribed = Event()
        """Set once every queue of the beginning is consumed or was found missing."""
        self.fault: FlowError | None = None

    def begin(self, queues: Iterable[QueueName]) -> None:
        """Start consuming; call it in the loop's thread."""
        for queue in queues:
            self._consumers.by_queue[queue] = QueueConsumers(queue)
        self._link.on_up.append(self._on_up)
        self._link.on_down.append(self._on_down)
        self._loop.later(CALM, self._tick)
        if self._link.connection is not None:
            self._on_up(self._link.connection)
        else:
            self._link.open()

    def add(self, queues: Iterable[QueueName]) -> None:
        """Consume from these queues as well; missing ones are looked up periodically."""
        names = list(queues)
        self._loop.call(lambda: self._add(names))

    def drop(self, queues: Iterable[QueueName]) -> None:
        """Stop consuming from these queues; deliveries already made stay valid."""
        names = set(queues)
        self._loop.call(lambda: self._drop(names))

    def window(self, prefetch: int, *, is_busy: bool = False) -> None:
        """Set the prefetch: at most `prefetch` unacknowledged deliveries; 0 pauses deliveries."""
        self._loop.call(lambda: self._resize(prefetch, is_busy=is_busy))

    def ack(self, tags: _Tags) -> None:
        """Acknowledge deliveries; tags of a lost connection are ignored."""
        self._later(True, tags)

    def nack(self, tags: _Tags) -> None:
        """Return deliveries to their queues."""
        self._later(False, tags)

    def flush(self) -> None:
        """Wait until earlier acknowledgements and returns are sent."""
        self._loop.call_and_wait(self._flush_acks, FLUSH_WITHIN)

    def close(self) -> None:
        """Stop consuming and return all unacknowledged deliveries."""
        done = Event()
        self._loop.call(lambda: self._close(done.set))
        if not self._loop.inside:
            done.wait(time_left(5.0))

    def count_unacked(self) -> dict[QueueName, int]:
        """Return the number of unsettled deliveries by queue; call it in the loop's thread."""
        return dict(self.deliveries.per_queue)

    # ---------------------------------------------------------------- connection and channel

    def _on_up(self, connection: Any) -> None:
        if not self.closed:
            connection.channel(on_open_callback=self._on_channel)

    def _on_channel(self, channel: Any) -> None:
        if self.closed:
            channel.close()
            return
        self._generation += 1
        self._channel = channel
        channel.connection.read(channel, self._on_message)
        channel.add_on_close_callback(self._on_channel_closed)
        channel.add_on_cancel_callback(self._on_cancel)
        channel.add_callback(self._on_over, [spec.Basic.CancelOk], one_shot=False)
        if self._lost and not self._refused:
            self._lost = False
            self._notify(True, "reconnected")
        for consumers in list(self._consumers.by_queue.values()):
            self._seek(consumers)
        self._check_subscribed()

    def _on_down(self, why: str) -> None:
        if self._channel is not None:
            self._forget(why)

    def _on_channel_closed(self, channel: Any, error: Exception) -> None:
        if channel is not self._channel:
            return
        if refusal := refusal_of(error):
            self._refused.add(QueueName(refused_name(refusal)))
        self._forget(refusal or f"no channel to the broker: {channel_loss(error)}")
        self._loop.later(_REOPEN, lambda: self._reopen(channel.connection))

    def _reopen(self, connection: Any) -> None:
        # Not on a new connection: it may be opening its own channel, and two would stall this one.
        if self._channel is None and connection is self._link.connection and connection.is_open:
            self._on_up(connection)

    def _forget(self, why: str) -> None:
        """Mark all deliveries as void: the broker redelivers them."""
        self._channel = None
        self.deliveries.clear()
        self._consumers.clear()
        if not self.closed:
            self._lost = True
            self._notify(False, why)

    def _on_cancel(self, frame: Any) -> None:
        """Handle a cancel by the broker: the queue was deleted, or moved to another node."""
        consumers = self._consumers.end_consumer(frame.method.consumer_tag)
        self._give_back()
        if consumers is not None:
            self._seek(
                consumers, f'the broker ended the consumer of "{consumers.queue}"', cancelled=True
            )

    def _on_over(self, frame: Any) -> None:
        self._consumers.over(frame.method.consumer_tag)
        self._give_back()
        if self._is_below_share and not self.closed:
            self._share_out()

    def _notify(self, connected: bool, why: str) -> None:
        if self._on_state is not None:
            try:
                self._on_state(connected, why)
            except Exception:  # noqa: BLE001 - it must not end the thread
                _log.exception("the callback for connection changes failed")

    # ---------------------------------------------------------------- queues

    def _seek(self, consumers: QueueConsumers, why: str = "", *, cancelled: bool = False) -> None:
        """Make sure that the queue exists, then consume from it."""
        if consumers.is_looked_up or self._channel is None:
            return
        consumers.is_looked_up = True
        if consumers.queue in self._refused:
            return
        generation = self._generation

        def on_found(exists: bool | None, error: Exception | None) -> None:
            if generation == self._generation and self._channel is not None:
                consumers.is_looked_up = False
                self._on_found(consumers, bool(exists), error, why)

        spec = self._topology.specs.get(consumers.queue)
        ScriptRunner(
            self._link.connection, ensure(consumers.queue, spec, cancelled=cancelled), on_found
        )

    def _on_found(
        self, consumers: QueueConsumers, exists: bool, error: Exception | None, why: str
    ) -> None:
        if self._consumers.by_queue.get(consumers.queue) is not consumers:
            return
        if exists:
            if why or consumers.is_reported:
                self._notify(True, f"{why or consumers.queue}; consuming again")
            consumers.is_reported = False
            self._share_out()
        else:
            self._on_missing(consumers, error, why)
        self._check_subscribed()

    def _on_missing(self, consumers: QueueConsumers, error: Exception | None, why: str) -> None:
        if not self.subscribed.is_set():
            fault = error if isinstance(error, FlowError) else None
            self.fault = self.fault or fault or NotFound("queue", consumers.queue)
            del self._consumers.by_queue[consumers.queue]
            return
        if not consumers.is_reported:
            consumers.is_reported = True
            self._notify(True, f"{why or 'waiting'}: {error or NotFound('queue', consumers.queue)}")
        self._loop.later(MISSING_PAUSE, lambda: self._seek(consumers))

    def _check_subscribed(self) -> None:
        all_consumers = self._consumers.by_queue.values()
        if not any(
            consumers.is_looked_up and consumers.queue not in self._refused
            for consumers in all_consumers
        ):
            self.subscribed.set()

    def _permit(self, queue: QueueName) -> None:
        """Consume from a queue that was refused before."""
        if (consumers := self._consumers.by_queue.get(queue)) is not None:
            consumers.is_looked_up = False
            self._seek(consumers, why=f'permission to read "{queue}" was granted')

    def _share_out(self, *, eager: bool = True) -> None:
        """Assign each queue its share of the prefetch; unless `eager`, only on large changes."""
        if self._channel is None or not self._channel.is_open:
            return
        self._is_below_share = False
        if self._is_busy and not self.deliveries.window:
            self._consumers.while_busy(
                self._channel, self.deliveries, self.deliveries.buffered_queues()
            )
            return
        ready = [
            consumers
            for consumers in self._consumers.by_queue.values()
            if not consumers.is_looked_up
        ]
        active = [consumers.queue for consumers in ready if consumers.active]
        allotted = shares(self.deliveries.window, [consumers.queue for consumers in ready], active)
        for consumers in ready:
            share = allotted[consumers.queue]
            least = 1 if eager else max(1, share // 4)
            self._consumers.grant(self._channel, consumers, share, self.deliveries, least=least)
            self._is_below_share |= consumers.granted < share

    def _tick(self) -> None:
        if self.closed:
            return
        self._loop.later(CALM, self._tick)
        all_consumers = self._consumers.by_queue.values()
        if not (
            self._is_below_share
            or self.deliveries.unacked
            or any(consumers.active for consumers in all_consumers)
        ):
            return  # agents watch thousands of empty queues
        for consumers in all_consumers:
            consumers.active = self.deliveries.per_queue[consumers.queue] > 0
        self._share_out()

    def _add(self, queues: Iterable[QueueName]) -> None:
        for queue in queues:
            if queue not in self._consumers.by_queue and not self.closed:
                consumers = self._consumers.by_queue[queue] = QueueConsumers(queue)
                self._seek(consumers)

    def _drop(self, queues: set[QueueName]) -> None:
        for queue in queues:
            consumers = self._consumers.by_queue.pop(queue, None)
            if consumers is not None and self._channel is not None:
                self._consumers.stop(self._channel, consumers)
        self.deliveries.park(queues)
        if queues:
            self._await_returns()
        self._give_back()
        self._share_out()

    def _resize(self, prefetch: int, *, is_busy: bool) -> None:
        self._is_busy = is_busy
        self.deliveries.window = prefetch
        if not prefetch:
            self._await_returns()
        self._share_out()
        self._give_back()
        self._schedule_delivery()

    # ---------------------------------------------------------------- deliveries

    def _on_message(self, delivered: Delivered) -> None:
        queue = self._consumers.queue_of(delivered.consumer)
        delivery = parse_delivery(self._generation, queue, delivered)
        self.deliveries.add(delivered.number, queue, delivered.consumer, delivery)
        consumers = self._consumers.by_queue.get(queue)
        if consumers is None:
            self.deliveries.park({queue})
            self._give_back()
            return
        if self.closed:
            return
        if self.deliveries.window == 0:
            if consumers.parts:
                self._share_out()
            return
        if not consumers.active:
            consumers.active = True
            if len(self._consumers.by_queue) > 1:
                self._loop.call(self._share_out)
        self._schedule_delivery()

    def _schedule_delivery(self) -> None:
        """Pass on deliveries in the thread of the loop: one batch for each read of the socket."""
        if self.deliveries.has_buffered and not self._flushing:
            self._flushing = True
            self._loop.call(self._deliver)

    def _deliver(self) -> None:
        self._flushing = False
        batch = self.deliveries.due()
        if batch and not self.closed:
            try:
                self._on_delivery(batch)
            except Exception:  # noqa: BLE001 - the flow of all others must go on
                _log.exception("the callback failed; its messages will be redelivered")

    def _later(self, done: bool, tags: _Tags) -> None:
        """Queue acknowledgements (`done`) or returns for the loop's thread."""
        with self._pending_acks_lock:
            self._pending_acks.append((done, tags))
            first = len(self._pending_acks) == 1
        if first:
            self._loop.call(self._flush_acks)

    def _flush_acks(self) -> None:
        with self._pending_acks_lock:
            todo = self._pending_acks
            self._pending_acks = []
        acknowledged = [tag for is_acknowledged, tags in todo if is_acknowledged for tag in tags]
        returned = [tag for is_acknowledged, tags in todo if not is_acknowledged for tag in tags]
        self._acknowledge(acknowledged, requeue=False)
        if returned and not self.deliveries.window:
            self._stop_queues_of(returned)
        self._acknowledge(returned, requeue=True)
        if self._awaiting:
            self._give_back()
        if self._is_below_share:
            self._share_out(eager=False)
        self._schedule_delivery()

    def _stop_queues_of(self, tags: _Tags) -> None:
        """Cancel the consumers that would receive these deliveries again after their return."""
        if self._channel is not None and self._channel.is_open:
            unacked = self.deliveries.unacked
            numbers = {number for generation, number in tags if generation == self._generation}
            queues = {unacked[number][0] for number in numbers & unacked.keys()}
            self._consumers.while_busy(self._channel, self.deliveries, queues)

    def _acknowledge(self, tags: _Tags, *, requeue: bool) -> None:
        numbers = [number for generation, number in tags if generation == self._generation]
        if not numbers or self._channel is None or not self._channel.is_open:
            return
        if requeue:
            self.deliveries.note_returned(numbers)
        known = sorted(self.deliveries.unacked.keys() & numbers) if requeue else []
        upto, alone = self.deliveries.forget(numbers)
        if requeue:  # RabbitMQ would group a range by its consumers
            upto = 0
            alone = known
        number = self._channel.channel_number
        if frames := encode_acks(number, upto, alone, requeue=requeue):
            self._channel.connection.emit(frames)

    def _await_returns(self) -> None:
        """Give the receiver time to return deliveries first; it keeps those of running calls."""

        def end() -> None:
            self._awaiting -= 1
            self._give_back()

        if self.deliveries.unacked:
            self._awaiting += 1
            self._loop.later(_OVERTAKE_AFTER, end)

    def _give_back(self) -> None:
        """Return unwanted deliveries: those of dropped queues, and all while the window is closed.

        A delivery is returned only after its consumer has ended. A live consumer, even one whose
        cancel is about to be sent, would receive it again at once, until the message counted as
        one that crashes its workers.
        """
        deliveries = self.deliveries
        if not deliveries.has_unwanted:
            return
        early = self._consumers.ending_queues() | (
            deliveries.passed_queues() if self._awaiting else set()
        )
        waiting = {consumer for queue, consumer in deliveries.unacked.values() if queue in early}
        numbers = deliveries.take_back(
            lambda tag: not (tag in waiting or self._consumers.queue_of(tag))
        )
        self._acknowledge([(self._generation, number) for number in numbers], requeue=True)

    def _close(self, done: Callable[[], None]) -> None:
        if self.closed:
            done()
            return
        self._flush_acks()
        self.closed = True
        self._refused.close()
        self._link.on_up.remove(self._on_up)
        self._link.on_down.remove(self._on_down)
        channel = self._channel
        self._channel = None
        if channel is None or not channel.is_open:
            done()
            return
        channel.add_on_close_callback(lambda _channel, _error: done())
        try:
            close_channel(self._loop, channel, self._consumers, self.deliveries)
        except AMQPError:
            done()


def close_channel(
    loop: Loop, channel: Any, consumers: SubscriptionConsumers, deliveries: UnackedDeliveries[Any]
) -> None:
    """Cancel the consumers, return their deliveries, then close the channel.

    A queue confirms a cancel only after the acknowledgements before it, which could be lost if the
    channel closed at once. Deliveries that a closing channel returns count as failed.
    """
    left = set(consumers.live_tags())

    def close() -> None:
        if channel.is_open:
            # This includes deliveries that arrived before the cancel was confirmed.
            if deliveries.unacked:
                channel.basic_nack(max(deliveries.unacked), multiple=True)
                deliveries.clear()
            channel.close()

    def on_cancelled(frame: Any) -> None:
        left.discard(frame.method.consumer_tag)
        if not left:
            close()

    channel.add_callback(on_cancelled, [spec.Basic.CancelOk], one_shot=False)
    for tag in consumers.tags():
        cancel(channel, tag)
    loop.later(CLOSE_WITHIN if left else 0.0, close)


class RefusedQueues:
    """Retries the queues that this user may not read; used only in the loop's thread.

    They are tried on a separate channel: a refusal closes the channel with all its deliveries.
    """

    def __init__(
        self, loop: Loop, link: RabbitConnection, permitted: Callable[[QueueName], None]
    ) -> None:
        self._loop = loop
        self._link = link
        self._permitted = permitted
        self._names: set[QueueName] = set()

    def __contains__(self, queue: QueueName) -> bool:
        return queue in self._names

    def __bool__(self) -> bool:
        return bool(self._names)

    def add(self, queue: QueueName) -> None:
        """Add a refused queue."""
        if queue not in self._names:
            self._names.add(queue)
            self._loop.later(REFUSED_PAUSE, lambda: self._try(queue))

    def close(self) -> None:
        """Stop retrying."""
        self._names.clear()

    def _try(self, queue: QueueName) -> None:
        if queue not in self._names:
            return
        connection = self._link.connection
        if connection is None or not connection.is_open:
            self._loop.later(REFUSED_PAUSE, lambda: self._try(queue))
        else:
            ScriptRunner(
                connection, try_consuming(queue), lambda _, error: self._on_tried(queue, error)
            )

    def _on_tried(self, queue: QueueName, error: Exception | None) -> None:
        if error is not None:
            self._loop.later(REFUSED_PAUSE, lambda: self._try(queue))
        elif queue in self._names:
            self._names.remove(queue)
            self._permitted(queue)
