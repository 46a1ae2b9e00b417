"""Subscriptions: passes deliveries on within the prefetch, and settles them.

`turns.py` decides what is requested, and `consumer_channel.py` explains why a delivery is returned
only by closing its channel. `channel_pool.py` decides which consumers share one. A delivery that
arrives without a free place is buffered, and returned if none becomes free soon.

A lost connection, or a lost channel with deliveries, increases `_generation`. The broker redelivers
all messages then, so tags of an earlier generation are ignored.
"""

import logging
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future
from functools import partial
from itertools import count
from math import inf
from threading import Event, Lock
from typing import Any

from msgspec.structs import replace

from flowctl.base.clock import SystemClock, time_left
from flowctl.broker.base import Broken, Delivery, Window
from flowctl.broker.rabbit.amqp.codec import Delivered
from flowctl.broker.rabbit.arguments import refused_name
from flowctl.broker.rabbit.channel_pool import ChannelPool
from flowctl.broker.rabbit.connection import RabbitConnection, channel_loss, is_missing, refusal_of
from flowctl.broker.rabbit.consumer_channel import ConsumerChannel, Fetched, QueueConsumer
from flowctl.broker.rabbit.loop import Loop, wait_for
from flowctl.broker.rabbit.queue_lookups import QueueLookups
from flowctl.broker.rabbit.read import parse_delivery
from flowctl.broker.rabbit.received import Received
from flowctl.broker.rabbit.topology import Topology
from flowctl.broker.rabbit.turns import FILLED_WITHIN, TURN, Room, Turns
from flowctl.model.addresses import QueueName
from flowctl.model.ids import new_id

KEPT_SINGLY = 0.015
"""Seconds for which a delivery that was fetched singly waits for a place."""
KEPT = 0.25
"""The same for others, whose return disturbs all deliveries of their consumer."""
BLOCKING_AFTER = 0.1
"""Seconds after which the receiver is told which deliveries keep a retired channel open."""
STUCK_AFTER = 2.0
"""Seconds after which the queues of a retired shared channel do not wait for its close."""
IDLE_AFTER = 30.0
"""Seconds without a delivery after which a queue gives up its separate channels."""
FLUSH_WITHIN = 3.0
LONGEST_NAME = 230
"""Maximum bytes of a subscription's name in its consumer tags: AMQP allows 255 with the number."""
_OVERSIZE = 4
"""An idle consumer with more than this multiple of the prefetch is replaced."""
_FEW_QUEUES = 4
"""So many queues are watched on separate channels."""
_LONGEST_TURN = 1.0
"""Seconds for which a turn keeps its place without a delivery."""
_REOPEN = 0.5
_Tags = Sequence[tuple[int, int]]

_log = logging.getLogger(__name__)


class RabbitSubscription:
    """A consumer of some queues. Methods that `Subscription` lacks run in the loop's thread."""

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
        self.closed = False
        self.lookups = QueueLookups(loop, topology, self._on_found, self._notify)
        self._pool = ChannelPool(self)
        self.received = Received(self._pool.unacked)
        self.mark_of: Callable[[QueueName], float] = lambda _queue: 0.0
        self.on_blocking: Callable[[_Tags], None] | None = None

        self._loop = loop
        self._link = link
        self._now = SystemClock().monotonic
        self._on_delivery = on_delivery
        self._on_state = on_state
        self._name = (name or new_id()[-8:]).encode()[:LONGEST_NAME].decode(errors="ignore")
        self._window = self._desired = Window(prefetch)

        self._connection: Any = None
        self._generation = 0
        self._serials = count(1)
        self._is_lost = False

        self._turns = self._new_turns()
        self._buffered: dict[QueueName, deque[Fetched]] = {}
        """In the order in which the queues get the next places."""
        self._passed: dict[tuple[int, int], Fetched] = {}
        self._delivered_at: dict[QueueName, float] = {}
        self._is_proceeding = False
        self._timer: Any = None
        self._idle_timer: Any = None
        self._ended: list[tuple[bool, _Tags]] = []
        self._ended_lock = Lock()

    def begin(self, queues: Iterable[QueueName]) -> None:
        """Start consuming."""
        self.lookups.queues.update(queues)
        self._idle_timer = self._loop.later(IDLE_AFTER, self._close_idle)
        self._link.on_up.append(self._on_up)
        self._link.on_down.append(self._on_down)
        if self._link.connection is not None:
            self._on_up(self._link.connection)
        else:
            self._link.open()

    def add(self, queues: Iterable[QueueName]) -> None:
        """Consume from these queues as well; missing ones are looked up periodically."""
        self._loop.call(partial(self._add, list(queues)))

    def drop(self, queues: Iterable[QueueName]) -> None:
        """Stop consuming from these queues; deliveries already made stay valid."""
        self._loop.call(partial(self._drop, set(queues)))

    def window(self, window: Window) -> None:
        """Set the prefetch, and how messages are fetched."""
        self._loop.call(partial(self._resize, window))

    def ack(self, tags: _Tags) -> None:
        """Acknowledge deliveries; tags of a lost connection are ignored."""
        self._end_soon(True, tags)

    def nack(self, tags: _Tags) -> None:
        """Return deliveries to their queues."""
        self._end_soon(False, tags)

    def flush(self) -> set[QueueName]:
        """Wait until earlier acknowledgements and returns are with the broker."""
        answer: Future[set[QueueName]] = Future()

        def begin() -> None:
            self._end_deliveries()
            self._pass_on()
            withheld = self._buffered.keys() | self._pool.returning_queues()
            self._pool.when_closed(partial(answer.set_result, withheld))

        self._loop.io.add_callback(begin)
        return wait_for(answer, FLUSH_WITHIN)

    def close(self) -> None:
        """Stop consuming and return all unacknowledged deliveries."""
        done = Event()
        self._loop.call(partial(self._close, done.set))
        if not self._loop.inside:
            done.wait(time_left(5.0))

    def _new_turns(self) -> Turns:
        return Turns(lambda queue: self.mark_of(queue))

    # The connection and the queues

    def _on_up(self, connection: Any) -> None:
        if self.closed or self._connection is not None:
            return
        if connection is not self._link.connection or not connection.is_open:
            return

        self._connection = connection
        self._window = self._within_limits(self._desired)
        self._generation += 1
        if self._is_lost and not self.lookups.refused:
            self._notify(True, "reconnected")
        self._is_lost = False
        self.lookups.restart(connection)

    def _on_down(self, why: str) -> None:
        self._lose(why)
        for channel in list(
            self._pool.retired
        ):  # pika may have failed before it reported their end
            self.on_closed(channel, ConnectionError(why))

    def _lose(self, why: str) -> None:
        """Make all deliveries void, and close the channels that are left."""
        if (connection := self._connection) is None:
            return

        self._connection = None
        self.lookups.restart(None)
        self._turns = self._new_turns()
        self._passed.clear()
        for channel in (*self._pool.active, *self._pool.retired):
            channel.passed.clear()
            self._retire(channel)

        if not self.closed:
            self._is_lost = True
            self._notify(False, why)
            self._loop.later(_REOPEN, partial(self._on_up, connection))

    def _notify(self, connected: bool, why: str) -> None:
        if self._on_state is not None:
            try:
                self._on_state(connected, why)
            except Exception:  # noqa: BLE001 - it must not end the thread
                _log.exception("the callback for connection changes failed")

    def _add(self, queues: Iterable[QueueName]) -> None:
        for queue in queues:
            if queue not in self.lookups.queues:
                self.lookups.queues.add(queue)
                self.lookups.look_up(queue)

    def _on_found(self, queue: QueueName) -> None:
        self._turns.add(queue)
        self._proceed_soon()

    def _drop(self, queues: set[QueueName]) -> None:
        self.lookups.queues -= queues
        for queue in queues:
            self._delivered_at.pop(queue, None)
            self.lookups.permit(queue, f'"{queue}" is not consumed any more')
        self._stop_consuming(queues)

    def _stop_consuming(self, queues: set[QueueName]) -> None:
        if not queues:
            return

        for channel in [channel for channel in self._pool.active if channel.queues() & queues]:
            if not (channel.is_shared and channel.has_passed_all(queues)):
                self._retire(channel)
        for queue in queues:
            self._turns.remove(queue)
        self._proceed_soon()

    def _resize(self, window: Window) -> None:
        self._desired = window
        window = self._within_limits(window)
        has_shrunk = window.prefetch < self._window.prefetch or window.singly > self._window.singly
        self._window = window
        if not (window.prefetch or window.is_busy):
            for channel in list(self._pool.active):
                self._retire(channel)
        elif has_shrunk:
            self._replace_oversized(list(self._pool.active))
        self._proceed()

    def _within_limits(self, window: Window) -> Window:
        """Return a window that fetches in bulk if the server allows no consumer for each call."""
        if (connection := self._connection) is None or not window.singly:
            return window

        consumers = connection.usable_channels * connection.limits.consumers
        is_allowed = window.prefetch + len(self.lookups.queues) <= consumers
        return window if is_allowed or window.prefetch == 1 else replace(window, singly=False)

    def _replace_oversized(self, channels: Iterable[ConsumerChannel]) -> None:
        """Close idle consumers that would take more of the next burst than can start soon."""
        largest = 1 if self._window.singly else max(1, _OVERSIZE * self._window.prefetch)
        for channel in channels:
            consumers = channel.consumers.values()
            if not channel.unacked and any(consumer.prefetch > largest for consumer in consumers):
                self._retire(channel)

    def _close(self, done: Callable[[], None]) -> None:
        if not self.closed:
            self._end_deliveries()
            self.closed = True
            self._loop.forget(self._idle_timer)
            self._link.on_up.remove(self._on_up)
            self._link.on_down.remove(self._on_down)
            self._lose("closed")
        self._pool.when_closed(done)

    # Channels

    def _channel_for(self, queue: QueueName, now: float) -> ConsumerChannel:
        """Return the channel for a new consumer."""
        if queue in self.lookups.refused:  # a further refusal closes the channel
            return self._pool.take_separate(self._connection)

        is_allowed = self._pool.allows_separate(self._connection, len(self._passed))
        is_in_use = now - self._delivered_at.get(queue, -inf) < IDLE_AFTER
        if is_allowed and (is_in_use or len(self.lookups.queues) <= _FEW_QUEUES):
            return self._pool.take_separate(self._connection)
        return self._pool.take_shared(self._connection, avoids_deliveries=is_allowed)

    def _close_idle(self) -> None:
        """Close the idle channels that a burst has left; their queues share channels again."""
        self._idle_timer = self._loop.later(IDLE_AFTER, self._close_idle)
        before = self._now() - IDLE_AFTER
        has_many_queues = len(self.lookups.queues) > _FEW_QUEUES

        for channel in list(self._pool.active):
            consumers = channel.consumers.values()
            if channel.unacked or any(consumer.credited_at > before for consumer in consumers):
                continue
            can_share = has_many_queues and not channel.is_shared
            if can_share or not consumers or any(map(self._turns.is_redundant, consumers)):
                self._retire(channel)

    def _keep_if_unused(self, channel: ConsumerChannel) -> None:
        if channel.is_unused and (channel.is_transactional or not self._pool.keep(channel)):
            self._retire(channel)

    def _retire(self, channel: ConsumerChannel) -> None:
        """Pass on nothing more of a channel, and close it once its receiver is done with it."""
        if not channel.is_retired:
            self._leave(channel)
            if channel.passed:
                self._note_blocked(channel)
            if channel.passed and channel.is_shared:
                self._loop.later(STUCK_AFTER, partial(self._serve_without, channel))

        if not (channel.passed or channel.is_closing):
            channel.close(self._now())

    def _leave(self, channel: ConsumerChannel) -> None:
        self._pool.retire(channel)
        for consumer in channel.consumers.values():
            self._turns.note_ended(consumer)
            if consumer.is_awaited:
                self._stop_awaiting(consumer, has_more=True)
        for queue in channel.queues() & self._buffered.keys():
            self._buffered[queue] = deque(
                fetched for fetched in self._buffered[queue] if fetched.channel is not channel
            )
            if not self._buffered[queue]:
                del self._buffered[queue]

    def _report_blocking(self, channel: ConsumerChannel) -> None:
        """Tell the receiver repeatedly which of its deliveries keep others from their queues."""
        holds_others = len(channel.unacked) > len(channel.passed)
        channel.is_blocked = bool(channel.passed) and (channel.is_retired or holds_others)
        if not channel.is_blocked:
            return

        self._loop.later(KEPT, partial(self._report_blocking, channel))
        is_consumed = self._window.prefetch and channel.queues() & self.lookups.queues
        delays_queues = channel.may_return and (is_consumed or len(channel.queues()) > 1)
        if self.on_blocking and (holds_others or delays_queues):
            self.on_blocking([fetched.delivery.tag for fetched in channel.passed])

    def _note_blocked(self, channel: ConsumerChannel) -> None:
        if not channel.is_blocked:
            channel.is_blocked = True
            self._loop.later(BLOCKING_AFTER, partial(self._report_blocking, channel))

    def _serve_without(self, channel: ConsumerChannel) -> None:
        """Keep a call that cannot be settled from stopping the other queues of its channel."""
        channel.is_stuck = True
        self._proceed()

    # Events of channels

    def on_message(self, channel: ConsumerChannel, delivered: Delivered) -> None:
        """Buffer a delivery, unless its channel is retired."""
        if consumer := channel.consumers.get(delivered.consumer):
            queue = consumer.queue
            consumer.credit -= 1
        else:  # after a partition, a consumer may have had credit without this process knowing
            queue = QueueName(delivered.routing_key)

        tag = self._generation, next(self._serials)
        delivery = parse_delivery(tag, queue, delivered)
        fetched = Fetched(channel, delivered.number, consumer, delivery, self._now())
        channel.unacked[delivered.number] = fetched
        self._delivered_at[queue] = fetched.arrived_at
        if channel.is_retired or not consumer:
            self._retire(channel)
            if channel.is_shared:  # a new consumer would only get the message again
                self._turns.note_exhausted(queue)
            return

        if consumer.is_awaited:
            self._turns.note_latency(fetched.arrived_at - consumer.credited_at)
            self._stop_awaiting(consumer, has_more=consumer.has_more)
        elif consumer.credit <= 0:
            self._turns.note_exhausted(queue)

        if queue not in self._buffered:
            self._buffered[queue] = deque()
        self._buffered[queue].append(fetched)
        self._proceed_soon()

    def on_counted(self, consumer: QueueConsumer, ready: int) -> None:
        """Give the place of a turn to the next queue, unless a message is on its way."""
        if not consumer.is_awaited:
            return

        self._turns.note_count(consumer.queue, ready)
        if ready and self._now() - consumer.credited_at < _LONGEST_TURN:
            self._await_delivery(consumer, has_more=consumer.has_more or ready > 1)
        else:
            consumer.is_turn = False
            self._stop_awaiting(consumer, has_more=False)
            self._proceed_soon()

    def _await_delivery(self, consumer: QueueConsumer, *, has_more: bool) -> None:
        consumer.has_more = has_more
        recount = partial(consumer.channel.count, consumer)
        consumer.timer = self._loop.later(self._turns.recount_after(), recount)

    def _stop_awaiting(self, consumer: QueueConsumer, *, has_more: bool) -> None:
        consumer.is_awaited = False
        self._loop.forget(consumer.timer)
        self._turns.note_answer(consumer.queue, has_more=has_more)

    def on_started(self, consumer: QueueConsumer) -> None:
        """Report that a refused queue can be read now."""
        self.lookups.permit(consumer.queue, f'permission to read "{consumer.queue}" was granted')

    def on_cancelled(self, consumer: QueueConsumer) -> None:
        """Look the queue up again: it was deleted, or has moved to another node."""
        queue = consumer.queue
        consumer.credit = 0
        self._stop_consuming({queue})
        self.lookups.look_up(queue, f'the broker ended the consumer of "{queue}"', cancelled=True)

    def on_closed(self, channel: ConsumerChannel, error: Exception) -> None:
        """Forget a channel; its deliveries are in their queues again."""
        is_expected = channel.is_closing
        has_lost_deliveries = bool(channel.passed)
        channel.is_closing = True
        if not channel.is_retired:
            self._leave(channel)
        self.received.note_returned(fetched.delivery for fetched in channel.unacked.values())

        refusal = refusal_of(error)
        if refusal and not is_expected:
            self._on_refused(QueueName(refused_name(refusal)), refusal)
        elif is_missing(error) and not is_expected:
            named = {queue for queue in channel.queues() if f"'{queue}'" in str(error)}
            self._stop_consuming(missing := named or channel.queues())
            for queue in missing:
                self.lookups.look_up(queue, f'the broker did not find "{queue}"')

        if has_lost_deliveries or not (is_expected or refusal or is_missing(error)):
            channel.passed.clear()
            self._lose(refusal or f"no channel to the broker: {channel_loss(error)}")

        self._pool.remove(channel)
        self._proceed_soon()

    def _on_refused(self, queue: QueueName, refusal: str) -> None:
        self._stop_consuming({queue})
        self.lookups.refuse(queue, refusal)

    # Deliveries

    def _end_soon(self, is_done: bool, tags: _Tags) -> None:
        with self._ended_lock:
            self._ended.append((is_done, tags))
            is_first = len(self._ended) == 1
        if is_first:
            self._loop.call(self._end_deliveries)

    def _end_deliveries(self) -> None:
        with self._ended_lock:
            ended = self._ended
            self._ended = []

        channels: dict[ConsumerChannel, bool] = {}
        for is_done, tags in ended:
            for tag in tags:
                if fetched := self._passed.pop(tag, None):
                    channel = fetched.channel
                    channel.passed.remove(fetched)
                    channels[channel] = is_done and channels.get(channel, True)
                    if is_done:
                        channel.done.append(fetched)

        for channel, are_all_done in channels.items():
            if channel.is_retired or not are_all_done:
                self._retire(channel)
            else:
                self._acknowledge(channel)
        self._proceed()

    def _acknowledge(self, channel: ConsumerChannel) -> None:
        for consumer in channel.finished_consumers():
            would_overtake = (
                self._window.in_order and consumer.queue in self._pool.returning_queues()
            )
            is_kept = not would_overtake and self._turns.keeps(consumer, self._room())
            if is_kept and not (channel.is_shared and self._leaves_shared(consumer)):
                consumer.is_turn = False
            else:
                channel.cancel(consumer)
                self._turns.end_turn(consumer)

        channel.send_acks(self._now())
        self._replace_oversized([channel])
        self._keep_if_unused(channel)

    def _leaves_shared(self, consumer: QueueConsumer) -> bool:
        """Return whether a consumer that is in use should give way to a separate one."""
        has_neighbours = len(consumer.channel.consumers) > 1
        return has_neighbours and self._pool.allows_separate(self._connection, len(self._passed))

    def _room(self) -> Room:
        buffered = sum(map(len, self._buffered.values()))
        window = self._window
        return Room(window.prefetch, window.singly, len(self._passed), buffered, window.in_order)

    def _proceed_soon(self) -> None:
        """Proceed after the present read of the socket, so that its deliveries form one batch."""
        if not self._is_proceeding:
            self._is_proceeding = True
            self._loop.io.add_callback(self._pass_on)

    def _proceed(self) -> None:
        """Request messages for the free places; the loop's own thread passes deliveries on."""
        self._request()
        if self._buffered:
            self._proceed_soon()

    def _request(self) -> None:
        if self._connection is None or not self._connection.is_open:
            return

        closed = self._pool.closed_queues()
        if not self._window.singly:
            closed |= self._buffered.keys()

        now = self._now()
        room = self._room()
        for queue, prefetch in self._turns.requests(room, closed, now):
            replaced = self._turns.replaced_consumers(queue, room)
            channel = self._channel_for(queue, now)
            tag = f"{self._name}:{next(self._serials)}"
            if prefetch == TURN:
                self._take_turn(channel, queue, tag, now)
            else:
                self._turns.consumers[queue].append(channel.consume(queue, tag, prefetch, now))

            for consumer in replaced:
                self._retire(consumer.channel)

        if self._turns.expects_unused_credit(room):
            self._review_in(FILLED_WITHIN)

    def _take_turn(self, channel: ConsumerChannel, queue: QueueName, tag: str, now: float) -> None:
        counts = self._turns.begin_turn(queue)
        consumer = channel.take_turn(queue, tag, now, counts=counts)
        self._turns.consumers[queue].append(consumer)
        if not counts:
            self._await_delivery(consumer, has_more=True)

    def _pass_on(self) -> None:
        """Pass on buffered deliveries, their queues in turns; return those that wait too long."""
        self._is_proceeding = False
        self._request()

        batch: list[Delivery | Broken] = []
        while self._buffered and (free := self._window.prefetch - len(self._passed)) > 0:
            share = max(1, free // len(self._buffered))
            waiting = self._buffered.pop(queue := next(iter(self._buffered)))
            for _ in range(min(share, len(waiting))):
                fetched = waiting.popleft()
                fetched.channel.passed.add(fetched)
                self._passed[fetched.delivery.tag] = fetched
                batch.append(fetched.delivery)
            if waiting:
                self._buffered[queue] = waiting

        if batch:
            try:
                self._on_delivery(batch)
            except Exception:  # noqa: BLE001 - the flow of all others must go on
                _log.exception("the callback failed; its messages will be redelivered")
            self._request()
        self._return_late()

    def _return_late(self) -> None:
        kept = KEPT_SINGLY if self._window.singly else KEPT
        late = self._now() - kept
        for queue in list(self._buffered):
            # A close for an earlier queue may have taken the deliveries of this one.
            if (waiting := self._buffered.get(queue)) and waiting[0].arrived_at <= late:
                self._return(queue, waiting[0].channel)

        if self._buffered:
            waits = (waiting[0].arrived_at - late for waiting in self._buffered.values())
            self._review_in(min([FILLED_WITHIN, *(wait for wait in waits if wait > 0)]))

    def _return(self, queue: QueueName, channel: ConsumerChannel) -> None:
        """Return the buffered deliveries of a channel."""
        # Until it can close, its other queues are served, and the delivery may still get a place.
        if channel.is_shared and channel.passed and self._window.singly:
            self._note_blocked(channel)
            return

        # The idle consumers of the queue would get the message again.
        consumers = self._turns.consumers.get(queue, ())
        idle = [consumer.channel for consumer in consumers if not consumer.channel.passed]
        channels = channel, *idle
        neighbours = {other for returning in channels for other in returning.queues()}
        for returning in channels:
            self._retire(returning)

        # New watchers could only return the next messages, too. A turn finds out with a count.
        for unserved in (queue, *sorted(neighbours if self._window.singly else ())):
            self._turns.note_exhausted(unserved)

    def _review_in(self, seconds: float) -> None:
        def review() -> None:
            self._timer = None
            self._pass_on()

        if self._timer is None:
            self._timer = self._loop.later(seconds, review)
