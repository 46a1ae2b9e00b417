"""Publishing: pipelined, confirmed, mandatory, and repeated after a lost connection.

Callers submit batches. The loop's thread sends as much as `UnconfirmedPublishes` has room for, and
settles confirmed messages. Messages that are unconfirmed at the end of a connection may have
arrived or not: they are sent again with the same ids, flagged as repeats, until the deadline of
their batch.

Each publish has the flag `mandatory`, so that the broker returns a message that reaches no queue.

The broker reveals its limit of size by closing the channel. From then on, a larger message is
shrunk in a separate thread when its turn has come. Later messages wait, so that all keep the order.

With `clock.is_patient`, as in daemons, a caller waits for its whole timeout. The batch of any other
caller waits only until the outage is `BRIDGED` seconds old. After that, the batch causes one
attempt to connect, and fails with that attempt.
"""

import copy
import logging
from collections import deque
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from math import inf
from threading import Thread
from typing import Any, NamedTuple

from pika import BasicProperties

from flowctl.base.clock import Clock, SystemClock, is_patient
from flowctl.broker.base import BRIDGED, Shrink
from flowctl.broker.properties import PREFIX, check_short, encode_all, salvage, to_properties
from flowctl.broker.rabbit.amqp.codec import (
    Confirm,
    Delivered,
    Returned,
    encode_publish,
    encode_route,
)
from flowctl.broker.rabbit.amqp.wire import header_of
from flowctl.broker.rabbit.arguments import (
    permission_error,
    refused_name,
    size_limit,
)
from flowctl.broker.rabbit.channel_script import ScriptRunner, ignore_delivery
from flowctl.broker.rabbit.connection import RabbitConnection, is_missing, refusal_of
from flowctl.broker.rabbit.loop import Loop
from flowctl.broker.rabbit.probe import publish_probe
from flowctl.broker.rabbit.replies import ADDRESS, NOWHERE, OnAnswers
from flowctl.broker.rabbit.topology import Topology
from flowctl.broker.rabbit.window import UnconfirmedPublishes
from flowctl.errors import BrokerUnavailable, FlowError, PublishFailed
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.values import MAX_SENT

WINDOW = 512
"""Maximum unconfirmed messages."""
WINDOW_BYTES = 8 * 1024 * 1024
MAX_WAITING = 256 * 1024 * 1024
"""Maximum bytes waiting for the broker; further batches are refused."""
STUCK_AFTER = 30.0
"""Seconds without any confirm after which a connection with unconfirmed messages is closed."""
MAX_EMITTED = 256 * 1024
"""Maximum bytes of frames collected before they are passed to the socket."""
_REOPEN = 0.2
_LAST_ATTEMPT = 0.5
"""Seconds for which an impatient batch waits for its attempt to connect."""
_FIRST_CONFIRM = 2.0
"""Seconds for which a new connection does not count as silent."""
_SLOWEST = 200_000
"""Bytes per second for which the time of an impatient batch is extended."""
ELECTION = 15.0
"""Seconds after a lost connection in which refused messages are repeated instead of reported."""
RENEWAL_INTERVAL = 5.0
"""Seconds between replacements of the channel at other times: the queue is probably just full."""

_log = logging.getLogger(__name__)


class PublishBatch:
    """The messages of one call, with their results."""

    def __init__(self, count: int) -> None:
        self.future: Future[None] = Future()
        self.left = count
        self.reasons: dict[str, str] = {}
        self.timer: Any = None
        self.is_patient = True
        self.unanswered: dict[str, int] = {}
        """By ID: how often a message was written without an answer of the broker."""
        self._accepted: list[str] = []

    def record_result(self, message_id: str, reason: str = "") -> None:
        """Record the result of one message; the last one completes the future."""
        if reason:
            self.reasons[message_id] = reason
            self.record_refusal(message_id)
        else:
            self.unanswered.pop(message_id, None)
            self._accepted.append(message_id)
        self.left -= 1
        if self.left == 0:
            self.end(PublishFailed(self.reasons) if self.reasons else None)

    def record_refusal(self, message_id: str) -> None:
        """Record that the last write of a message had no effect; an earlier one may have had."""
        if self.unanswered.get(message_id):
            self.unanswered[message_id] -= 1

    def end(self, error: FlowError | None) -> None:
        """Complete the future at once; the error names the accepted and unconfirmed messages."""
        if self.future.done():
            return
        if error is None:
            self.future.set_result(None)
            return
        error = copy.copy(error)  # several batches may end with the same one
        error.accepted = tuple(self._accepted)
        error.unconfirmed = tuple(id_ for id_, writes in self.unanswered.items() if writes)
        self.future.set_exception(error)


class _Wait(NamedTuple):
    """The wait of an impatient batch."""

    batch: PublishBatch
    began: float
    timeout: float
    silence: float
    """Seconds without any confirm after which its connection counts as dead."""
    confirms: int
    """The number of confirms before it."""


def late(link: RabbitConnection, left: int, timeout: float) -> BrokerUnavailable:
    """Return why `left` messages were not confirmed in time."""
    if link.connection is None:
        return link.error()
    if link.blocked:
        return BrokerUnavailable(
            f"the broker accepts no messages now ({link.blocked})",
            remedy="free memory or disk space on the broker's host; publishing then continues",
        )
    were = "1 message was" if left == 1 else f"{left} messages were"
    return BrokerUnavailable(f"{were} not confirmed within {timeout:.3g} s")


class PendingMessage:
    """An unconfirmed message; `properties` are encoded by us as a table, or by pika."""

    __slots__ = (
        "batch",
        "body",
        "exchange",
        "header",
        "id",
        "outgoing",
        "properties",
        "queue",
        "returned",
    )

    def __init__(
        self,
        queue: QueueName,
        message_id: str,
        properties: BasicProperties | dict[str, Any],
        body: bytes,
        outgoing: Outgoing | None = None,
    ) -> None:
        self.outgoing = outgoing
        """None for a copy of a message that the broker has accepted before."""
        self.queue = queue
        self.id = message_id
        self.properties = properties
        self.body = body
        self.header = header_of(properties)
        self.exchange = ""
        self.returned = False
        self.batch: PublishBatch

    @property
    def dead(self) -> bool:
        """Whether its caller no longer waits for it."""
        return self.batch.future.done()

    def set_content(self, message: Message) -> None:
        """Give it the content of a message with the same ID."""
        self.properties = to_properties(message)
        self.body = message.body
        self.header = header_of(self.properties)

    def repeat(self) -> None:
        """Flag it as possibly published before."""
        self._add_flag("again")

    def resend(self) -> None:
        """Flag it as a repeat of what the broker may have queued; see `Message.resent`."""
        self.repeat()
        self._add_flag("resent")

    def _add_flag(self, name: str) -> None:
        flag = {PREFIX + name: True}
        if isinstance(self.properties, dict):
            self.properties = {**self.properties, "headers": self.properties["headers"] | flag}
        else:
            self.properties.headers = (self.properties.headers or {}) | flag
        self.header = header_of(self.properties)
        self.returned = False


class Publisher:
    """Publishes batches over one connection."""

    _size_limit = MAX_SENT
    """The largest body that this connection takes, as far as that is known."""
    _is_shrinking = False

    def __init__(
        self, loop: Loop, link: RabbitConnection, topology: Topology, shrink: Shrink | None = None
    ) -> None:
        self._shrink = shrink
        self._loop = loop
        self._link = link
        self._topology = topology

        self._waiting: deque[PendingMessage] = deque()
        self._waiting_bytes = 0
        self._window: UnconfirmedPublishes[PendingMessage] = UnconfirmedPublishes(
            WINDOW, WINDOW_BYTES
        )
        self._clock = SystemClock()
        self._renewal: ChannelRenewal[PendingMessage] = ChannelRenewal(self._clock)

        self._channel: Any = None
        self._ready = False
        self._accepted = False
        """Whether this connection has published: only then the broker announces an alarm on it."""
        self._usable_since = 0.0
        self._down_since: float | None = None
        """The monotonic time since which impatient batches have found the broker unusable."""
        self._overdue: set[PublishBatch] = set()
        """The batches that end if the present attempt to connect fails."""
        self._confirms = 0
        self._watching = False

        self._on_answers: OnAnswers | None = None
        self.reply_address = ""
        """The address for replies to this channel; the server reveals it in returned messages."""
        self._routes: dict[tuple[str, str], bytes] = {}
        self._frames: list[bytes] = []
        self._frames_size = 0

        link.on_up.append(self._on_up)
        link.on_down.append(self._on_down)
        link.on_blocked.append(self._resume)

    def submit(
        self, items: Sequence[PendingMessage], reasons: dict[str, str], timeout: float
    ) -> Future[None]:
        """Publish messages and complete the future when all are settled; thread-safe.

        `reasons` are those of messages that could not be encoded.
        """
        batch = PublishBatch(len(items))
        batch.reasons = reasons
        if not items:
            batch.end(PublishFailed(reasons) if reasons else None)
            return batch.future
        for message in items:
            message.batch = batch
        if self._topology.by_network:
            for message in items:
                message.exchange = self._topology.exchange_of(message.queue)
        batch.is_patient = is_patient()
        self._loop.call(lambda: self._accept(batch, items, timeout))
        return batch.future

    def listen(self, on_answers: OnAnswers) -> None:
        """Receive replies on the publishing channel; call it in the loop's thread."""
        first = self._on_answers is None
        self._on_answers = on_answers
        if first and self._ready:
            self._consume_replies()

    def stop(self, error: BrokerUnavailable) -> None:
        """Fail all unconfirmed messages; call it in the loop's thread."""
        for message in [*self._renewal.reset(), *self._window.pop_all(), *self._waiting]:
            message.batch.end(error)
        self._waiting.clear()
        self._waiting_bytes = 0

    @property
    def idle(self) -> bool:
        """Whether no caller waits for an unconfirmed message."""
        is_awaited = any(not message.dead for message in self._waiting)
        return not is_awaited and self._window.first(lambda message: not message.dead) is None

    @property
    def is_down(self) -> bool:
        """Whether the broker is in an outage that impatient batches no longer bridge."""
        since = self._down_since
        return since is not None and self._clock.monotonic() >= since + BRIDGED - _LAST_ATTEMPT

    @property
    def _is_usable(self) -> bool:
        return self._link.connection is not None and self._accepted and not self._link.blocked

    def _accept(
        self, batch: PublishBatch, messages: Sequence[PendingMessage], timeout: float
    ) -> None:
        self._link.open()
        if self._waiting_bytes > MAX_WAITING:
            batch.end(BrokerUnavailable("too many messages wait for the broker"))
            return
        if self._link.denied:
            batch.end(self._link.error())
            return

        self._waiting.extend(messages)
        self._waiting_bytes += sum(len(message.body) for message in messages)
        if batch.is_patient:
            batch.timer = self._loop.later(timeout, lambda: self._expire(batch, timeout))
        else:
            allowed = BRIDGED + self._waiting_bytes / _SLOWEST
            silence = allowed / 2 if self._link.has_other_nodes else allowed
            now = self._clock.monotonic()
            self._review(_Wait(batch, now, min(timeout, allowed), silence, self._confirms))

        self._pump()

    def _review(self, wait: _Wait) -> None:
        """End an impatient batch, or decide when to look at it again."""
        if wait.batch.future.done():
            return

        age = self._clock.monotonic() - wait.began
        had_time = (
            self._is_usable and self._clock.monotonic() - self._usable_since >= _FIRST_CONFIRM
        )
        is_silent = had_time and self._confirms == wait.confirms and age >= wait.silence

        pause = wait.timeout - age
        if is_silent or not self._is_usable:
            pause = min(pause, self._bridge_outage(wait))
        # Also while connecting: the first node of a new sender may be one that is cut off.
        if age < wait.silence:
            pause = min(pause, wait.silence - age, BRIDGED / 2)

        if pause > 0:
            wait.batch.timer = self._loop.later(pause, lambda: self._review(wait))
        else:
            self._expire(wait.batch, wait.timeout)
        if is_silent:
            self._link.drop(f"no confirm from the broker for {age:.0f} s")

    def _bridge_outage(self, wait: _Wait) -> float:
        """Return for how many more seconds a batch waits for an unusable broker."""
        self._down_since = self._down_since or wait.began
        if not self.is_down:
            return self._down_since + BRIDGED - _LAST_ATTEMPT - self._clock.monotonic()
        if self._link.blocked:
            return 0.0
        self._overdue.add(wait.batch)
        return _LAST_ATTEMPT - self._link.hurry()

    def _expire(self, batch: PublishBatch, timeout: float) -> None:
        self._overdue.discard(batch)
        if not batch.future.done():
            batch.end(late(self._link, batch.left, timeout))
        # While the broker is unavailable nothing is sent that would remove them: they would
        # accumulate.
        while self._waiting and self._waiting[0].dead:
            self._waiting_bytes -= len(self._waiting.popleft().body)

    # -- the channel ------------------------------------------------------------------------

    def _on_up(self, connection: Any) -> None:
        # Messages sent during an alarm are processed after it, although their sender got an error.
        # So a probe goes first, which makes the broker announce an alarm.
        self._accepted = False
        self._size_limit = MAX_SENT
        probe = publish_probe(by_network=self._topology.by_network)
        ScriptRunner(connection, probe, lambda _value, _error: self._on_accepted(connection))
        connection.channel(on_open_callback=self._on_channel)

    def _on_accepted(self, connection: Any) -> None:
        # The probe also ends with its connection, before the link is notified of that.
        if connection is self._link.connection and connection.is_open:
            self._accepted = True
            self._resume()

    def _resume(self) -> None:
        if self._is_usable:
            self._usable_since = self._clock.monotonic()
            self._down_since = None
            self._overdue.clear()
            self._pump()

    def _on_channel(self, channel: Any) -> None:
        self._channel = channel
        self._routes.clear()
        channel.connection.read(channel, self._on_content, self._on_confirm)
        channel.add_on_close_callback(self._on_channel_closed)
        channel.confirm_delivery(ignore_delivery, callback=lambda _frame: self._on_ready(channel))

    def _on_ready(self, channel: Any) -> None:
        if channel is self._channel:
            self._ready = True
            if self._on_answers is not None:
                self._consume_replies()
            self._pump()

    def _consume_replies(self) -> None:
        # Before any message that expects a reply: otherwise the broker closes the channel.
        self._channel.basic_consume(ADDRESS, ignore_delivery, auto_ack=True)

    def _on_content(self, content: Delivered | Returned) -> None:
        if isinstance(content, Returned):
            self._on_return(content)
        elif self._on_answers is not None:
            self._on_answers([salvage(content.properties, content.body)])

    def _on_down(self, _why: str) -> None:
        self._renewal.connection_lost()
        self._take_back()
        if self._link.denied:
            self.stop(self._link.error())
        for batch in list(self._overdue):
            self._expire(batch, BRIDGED)

    def _on_channel_closed(self, channel: Any, error: Exception) -> None:
        if channel is not self._channel:
            return
        self._take_back()
        if refusal := refusal_of(error):
            self._deny(refusal)
        elif (limit := size_limit(str(error))) is not None:
            self._note_size_limit(limit)
        elif self._topology.by_network and is_missing(error):  # a network without queues has none
            self._refuse(lambda message: f"'{message.exchange}'" in str(error), "unroutable")
        self._loop.later(_REOPEN, lambda: self._reopen(channel.connection))

    def _note_size_limit(self, limit: int) -> None:
        self._size_limit = limit
        for message in self._waiting:
            if len(message.body) > limit:  # so no write of it has had an effect
                message.batch.unanswered.pop(message.id, None)

    def _deny(self, text: str) -> None:
        """Fail the messages for the exchange that the broker refused: retrying does not help."""
        exchange = refused_name(text)
        refused = [message for message in self._waiting if message.exchange == exchange]
        for message in refused:
            message.batch.record_refusal(message.id)
        for message in refused:
            message.batch.end(permission_error(text))

    def _reopen(self, connection: Any) -> None:
        # Not on a new connection: it may be opening its own channel, and two would stall this one.
        if self._channel is None and connection is self._link.connection and connection.is_open:
            connection.channel(on_open_callback=self._on_channel)

    def _take_back(self) -> None:
        """Put unconfirmed messages before the waiting ones, in their order."""
        self._channel = None
        self._ready = False
        self.reply_address = ""
        unconfirmed = (*self._renewal.reset(), *self._window.pop_all())
        under_way = [message for message in unconfirmed if not message.dead]
        for message in under_way:
            message.resend()
            self._waiting_bytes += len(message.body)
        self._waiting.extendleft(reversed(under_way))

    # -- sending ----------------------------------------------------------------------------

    def _pump(self) -> None:
        """Send as many waiting messages as the window allows."""
        while self._waiting and self._ready and self._accepted and not self._link.blocked:
            message = self._waiting[0]
            if (is_alive := not message.dead) and not self._window.room(len(message.body)):
                break
            if is_alive and len(message.body) > self._size_limit:
                self._begin_shrinking(message)
                break
            self._waiting.popleft()
            self._waiting_bytes -= len(message.body)
            if is_alive:
                self._send(message)
        self._emit()

    def _begin_shrinking(self, pending: PendingMessage) -> None:
        if self._is_shrinking:
            return

        def shrink(limit: int) -> None:
            message = None
            try:
                if self._shrink and pending.outgoing:
                    message = self._shrink(pending.outgoing, limit)
            except Exception as error:  # noqa: BLE001 - its sender gets the refusal
                _log.warning("cannot store message %s, which is too large: %s", pending.id, error)
            self._loop.call(lambda: self._on_shrunk(pending, message, limit))

        self._is_shrinking = True
        Thread(target=shrink, args=(self._size_limit,), name="shrink", daemon=True).start()

    def _on_shrunk(self, pending: PendingMessage, message: Message | None, limit: int) -> None:
        self._is_shrinking = False
        if message is None or len(message.body) > limit:
            self._refuse(lambda waiting: waiting is pending, "too large")
        elif pending in self._waiting:
            self._waiting_bytes -= len(pending.body) - len(message.body)
            pending.set_content(message)
        self._pump()

    def _send(self, message: PendingMessage) -> None:
        if not self._watching:
            self._watch()
        self._window.add(message, len(message.body))
        unanswered = message.batch.unanswered
        unanswered[message.id] = unanswered.get(message.id, 0) + 1
        self._frames.append(self._encode_frames(message))
        self._frames_size += len(self._frames[-1])
        if self._frames_size > MAX_EMITTED:
            self._emit()

    def _encode_frames(self, message: PendingMessage) -> bytes:
        number = self._channel.channel_number
        place = (message.exchange, message.queue)
        if (route := self._routes.get(place)) is None:
            route = self._routes[place] = encode_route(number, *place, mandatory=True)
        limit = self._link.connection.body_limit
        return encode_publish(number, route, message.header, message.body, limit)

    def _emit(self) -> None:
        """Send the collected frames in pieces, as the socket accepts only a part of a long one."""
        if self._frames:
            frames = self._frames
            self._frames = []
            self._frames_size = 0
            self._link.connection.emit(b"".join(frames))

    def _watch(self) -> None:
        self._watching = True
        before = self._confirms
        self._loop.later(STUCK_AFTER, lambda: self._check_stuck(before))

    def _check_stuck(self, before: int) -> None:
        self._watching = False
        if not len(self._window):
            return
        if self._confirms == before and not self._link.blocked:
            self._link.drop(f"no confirm from the broker for {STUCK_AFTER:g} s")
        self._watch()

    # -- settling ---------------------------------------------------------------------------

    def _on_return(self, message: Returned) -> None:
        """Handle an unroutable message; the confirm that follows belongs to it."""
        if message.queue.endswith(NOWHERE):  # others may contain the address of another sender
            self.reply_address = message.properties.get("reply_to", "")
        pending = self._window.first(
            lambda pending: (
                pending.id == message.properties.get("message_id")
                and pending.queue == message.queue
                and not pending.returned
            )
        )
        if pending is not None:
            pending.returned = True

    def _on_confirm(self, confirm: Confirm) -> None:
        self._confirms += 1
        for message in self._window.pop_confirmed(confirm.number, confirm.multiple):
            if message.returned:
                self._finish(message, "unroutable")
            elif not confirm.is_refused:
                self._renewal.working.add(message.queue)
                self._finish(message)
            elif self._renewal.holds(message.queue, message):
                message.batch.record_refusal(message.id)
            else:
                self._finish(message, self._topology.why_refused(message.queue))

        if self._renewal.is_requested:
            self._ready = False
            if not len(self._window) and self._channel.is_open:
                self._channel.close()
        self._pump()

    def _finish(self, message: PendingMessage, reason: str = "") -> None:
        message.batch.record_result(message.id, reason)
        if not message.batch.left:
            self._loop.forget(message.batch.timer)

    def _refuse(self, matches: Callable[[PendingMessage], bool], reason: str) -> None:
        refused = [message for message in self._waiting if matches(message)]
        self._waiting = deque(message for message in self._waiting if not matches(message))
        for message in refused:
            self._waiting_bytes -= len(message.body)
            self._finish(message, reason)


def encode_messages(messages: Sequence[Outgoing]) -> tuple[list[PendingMessage], dict[str, str]]:
    """Return the encoded messages, and the reasons of those that cannot be encoded."""
    return encode_all(messages, _pending_message)


def _pending_message(outgoing: Outgoing) -> PendingMessage:
    message = outgoing.message
    check_short("queue", outgoing.queue)
    return PendingMessage(
        outgoing.queue, message.id, to_properties(message), message.body, outgoing
    )


class ChannelRenewal[T]:
    """Decides when the channel is replaced because a node has died; for the loop's thread only.

    A channel looks up the leader of a queue at its first message. If that node is dead and no other
    is elected yet, RabbitMQ 3.10 refuses this message and all later ones of the channel, exactly as
    for a full queue.
    """

    def __init__(self, clock: Clock) -> None:
        self.working: set[QueueName] = set()
        """Queues that have accepted a message of this channel."""
        self.is_requested = False
        self._clock = clock
        self._held: list[T] = []
        self._lost_at = -inf
        self._refusing: dict[QueueName, float] = {}
        """When each of the other queues first refused a message of this channel."""

    def connection_lost(self) -> None:
        """Record that a node may have died."""
        self._lost_at = self._clock.monotonic()

    def holds(self, queue: QueueName, message: T) -> bool:
        """Record a refusal; return whether the message is kept for the next channel."""
        if queue in self.working:
            return False
        now = self._clock.monotonic()
        if now - self._lost_at < ELECTION:
            self._held.append(message)
            self.is_requested = True
            return True
        self.is_requested |= now - self._refusing.setdefault(queue, now) >= RENEWAL_INTERVAL
        return False

    def reset(self) -> list[T]:
        """Forget the channel, and return the messages that were kept."""
        held = self._held
        self._held = []
        self.working = set()
        self._refusing = {}
        self.is_requested = False
        return held
