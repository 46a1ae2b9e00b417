"""The broker interface on RabbitMQ: one thread and three connections, opened at first use.

Publishing has a separate connection because a resource alarm blocks everything received over a
publishing connection, and acks must not wait for that. Administration has one because its
operations may fail and close channels.
"""

import logging
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from threading import Event
from typing import Any
lazy from concurrent.futures import ThreadPoolExecutor

from msgspec.structs import replace

from flowctl.base.clock import is_patient, time_left
from flowctl.base.config.addresses import nodes_of
from flowctl.base.config.passwords import Candidates
from flowctl.base.config.settings import redact
from flowctl.broker.base import Broken, Delivery, Depth, Envelope, QueuePosition, QueueSpec, Shrink
from flowctl.broker.rabbit.address import is_by_network, is_by_socket, parameters_of
from flowctl.broker.rabbit.admin_link import AdminLink
from flowctl.broker.rabbit.amqp.codec import Delivered
from flowctl.broker.rabbit.arguments import LOST, word
from flowctl.broker.rabbit.channel_script import Script, run
from flowctl.broker.rabbit.connection import RabbitConnection
from flowctl.broker.rabbit.loop import Loop
from flowctl.broker.rabbit.majority import MajorityWatch
from flowctl.broker.rabbit.ordered_queues import OrderedQueues
from flowctl.broker.rabbit.publish import PendingMessage, Publisher, encode_messages
from flowctl.broker.rabbit.read import forward_properties, readable_message
from flowctl.broker.rabbit.replies import ADDRESS, NOWHERE, ReplySender
from flowctl.broker.rabbit.topology import Topology, adopt, declare
from flowctl.errors import BrokerDenied, BrokerUnavailable, PublishFailed, QueueMismatch
from flowctl.model.addresses import QueueName, named_queue
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.received_messages import ReceivedMessages
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId, new_id
lazy from flowctl.broker.rabbit import admin, export, probe, search
lazy from flowctl.broker.rabbit.consume import RabbitSubscription
lazy from flowctl.broker.rabbit.received import take_received

ANSWER = 15.0
"""Timeout of an administrative request in seconds."""
EACH = 0.2
"""Additional seconds for each queue of a request."""
LONG_ANSWER = 600.0
"""Timeout for moving or searching a long queue, in seconds."""
PUBLISH = 30.0
LOOKUP = 5.0
"""Timeout in seconds of the request for the reply address; without one, callers poll records."""
DRAIN = 5.0
"""Seconds that `close` waits for pending publishes."""


# Programs without logging get exceptions; they do not need messages about attempts on stderr.
logging.getLogger("flowctl").addHandler(logging.NullHandler())


class RabbitBroker:
    """The interface `Broker`, which documents the methods, for a RabbitMQ server or cluster.

    An administrative request waits `connect_timeout` seconds for a connection, then for the answer.
    """

    def __init__(
        self,
        url: str,
        *,
        name: str = "",
        connect_timeout: float = LONG_ANSWER,
        passwords: Candidates = tuple,
        is_ordered: Callable[[QueueName], bool] = lambda _queue: False,
        may_have_delayed: Callable[[], bool] = lambda: True,
        shrink: Shrink | None = None,
    ) -> None:
        self._may_have_delayed = may_have_delayed
        self._ordered = OrderedQueues(self._read_depths, is_ordered)
        self._connect_timeout = connect_timeout
        name = name or f"flowctl-{new_id()[-8:]}"
        self._redacted_url = redact(url)

        nodes = nodes_of(url)
        order = list(range(len(nodes)))
        parameters = [
            [parameters_of(node, f"{name} {use}") for node in nodes]
            for use in ("publish", "consume", "admin")
        ]

        self._loop = Loop(name)
        publish, consume, administer = (
            partial(RabbitConnection, self._loop, of_use, self._redacted_url, passwords, order)
            for of_use in parameters
        )
        self._publish_link = publish()
        self._consume_link = consume()
        self._admin_link = AdminLink(self._loop, administer)

        self._topology = Topology(by_network=is_by_network(url), by_socket=is_by_socket(url))
        self._publisher = Publisher(self._loop, self._publish_link, self._topology, shrink)
        self._reply_sender = ReplySender(self._loop, self._publish_link)
        self._subscriptions: list[RabbitSubscription] = []
        self._known_queues: set[QueueName] = set()
        self._closed = Event()
        self._watch = MajorityWatch(
            self._loop,
            order,
            links=self._links,
            publishing=self._publish_link,
            connect=lambda node: RabbitConnection(
                self._loop, parameters[0], redact(nodes[node]), passwords, [node]
            ),
            topology=self._topology,
        )
        if len(nodes) > 1:
            self._loop.call(self._watch.start)

    def declare(self, queues: Iterable[QueueSpec]) -> None:
        """Make sure that these queues exist as described.

        A `max_length` is soft: a quorum queue applies it while messages are in transit, so a burst
        may exceed it a little; no message is dropped, and every refusal is reported. A new queue
        takes 1.5 s (see `topology.REGISTERED_AFTER`).
        """
        specs = list(queues)
        self._provide(specs, declare(specs, by_network=self._topology.by_network))

    def adopt(self, queues: Iterable[QueueSpec], *, waits: bool) -> None:
        """Check these queues, and declare only those that are missing or differ."""
        specs = list(queues)
        self._provide(specs, adopt(specs, waits=waits, by_network=self._topology.by_network))

    def _provide(self, specs: Sequence[QueueSpec], script: Script[None]) -> None:
        """Run a script that provides queues, and remember them in case they disappear."""
        known = {spec.name: spec for spec in specs}
        try:
            self._run(script, ANSWER + len(specs) * EACH)
        except QueueMismatch:
            self._topology.specs |= known
            raise
        self._topology.specs |= known

    def set_limits(self, spec: QueueSpec) -> None:
        """Do nothing: the arguments of a queue are fixed when it is created."""

    def publish(self, messages: Sequence[Outgoing], *, timeout: float = PUBLISH) -> None:
        """Publish and wait until every message is confirmed; confirms are pipelined."""
        self._submit(messages, timeout).result()

    def publish_soon(self, messages: Sequence[Outgoing]) -> Future[None]:
        """Like `publish`, without waiting: the future gets the result or error."""
        return self._submit(messages, PUBLISH)

    def block_reason(self) -> str:
        """Return the alarm that keeps the broker from accepting messages; empty if none does."""
        self._check_open()
        timeout = time_left(min(ANSWER, self._connect_timeout))
        by_network = self._topology.by_network
        return probe.block_reason(self._loop, self._publish_link, timeout, by_network=by_network)

    def consume(
        self,
        queues: Iterable[QueueName],
        *,
        prefetch: int,
        on_delivery: Callable[[Sequence[Delivery | Broken]], None],
        on_state: Callable[[bool, str], None] | None = None,
        name: str = "",
    ) -> RabbitSubscription:
        """Pass deliveries of these queues to `on_delivery`, in the thread of the broker object."""
        self._check_open()
        names = list(queues)
        subscription = RabbitSubscription(
            self._loop,
            self._consume_link,
            self._topology,
            prefetch=prefetch,
            on_delivery=on_delivery,
            on_state=on_state,
            name=name,
        )
        self._consume_link.wait(time_left(ANSWER))
        self._loop.call(lambda: subscription.begin(names))
        if not subscription.lookups.subscribed.wait(time_left(ANSWER)):
            subscription.lookups.fault = subscription.lookups.fault or self._consume_link.error()
        if subscription.lookups.fault is not None:
            subscription.close()
            raise subscription.lookups.fault
        self._known_queues.update(names)
        self._subscriptions = [earlier for earlier in self._subscriptions if not earlier.closed]
        self._subscriptions.append(subscription)
        return subscription

    def listen(self, on_answers: Callable[[Sequence[Message]], None]) -> str:
        """Pass replies to `on_answers`; return the value for `reply_to`.

        The server replaces it in each message by an address that ends with the channel which
        publishes, so nothing has to be declared and nothing is left behind.
        """
        self._check_open()
        self._loop.call(lambda: self._publisher.listen(on_answers))
        return ADDRESS

    def reply_address(self, network: str) -> str:
        """Return the address for replies to messages that others send; empty if it is unknown.

        The server reveals it only inside messages, so one is sent to a missing queue and comes
        back.
        """
        if not self._publisher.reply_address:
            request = Message.first(CallId(new_id()), Value(b""), reply_to=ADDRESS)
            with suppress(PublishFailed, BrokerUnavailable, BrokerDenied):
                self.publish(
                    [Outgoing(queue=named_queue(network, NOWHERE), message=request)], timeout=LOOKUP
                )
        return self._publisher.reply_address

    def prepare_replies(self) -> None:
        """Start to open the connection for replies."""
        self._loop.call(self._publish_link.open)

    def send_replies(self, answers: Sequence[Outgoing]) -> None:
        """Send replies to their addresses without waiting; undeliverable ones are lost."""
        if answers and not self._closed.is_set():
            self._reply_sender.send_replies(answers)

    def depth(self, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
        """Return how much these queues hold; a queue that does not exist is left out.

        AMQP reports ready messages and consumers only: `unacked` counts the deliveries of this
        object's subscriptions.
        """
        depths = self._read_depths(queues)
        self._known_queues.update(depths)
        unacked = self._count_unacked()
        return {
            queue: replace(depth, unacked=unacked.get(queue, 0)) for queue, depth in depths.items()
        }

    def _read_depths(self, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
        names = list(queues)
        answer = ANSWER if is_patient() else LOOKUP
        return self._run(admin.depths(names), answer + len(names) * EACH)

    def queues(self) -> list[QueueName]:
        """Return the queues declared, consumed or queried by this object; AMQP has no listing."""
        common = set() if self._topology.by_network else {LOST}
        return sorted(self._known_queues | set(self._topology.specs) | common)

    def peek(self, queue: QueueName, *, limit: int = 50, offset: int = 0) -> list[Message]:
        """Return ready messages, oldest first, leaving each in its place.

        They are fetched and given back: for that moment no consumer sees them, and afterwards they
        are flagged as redelivered. An ordered queue with a consumer shows none.
        """
        if not self._ordered.may_read(queue):
            return []
        return self._run(admin.peek(queue, limit, offset), LONG_ANSWER)

    def newest(self, queue: QueueName, limit: int) -> list[Envelope] | None:
        """Return None: the messages would be hidden from consumers, and then redelivered."""
        return None

    def sample(self, queue: QueueName, limit: int) -> list[Message] | None:
        """Return None, for the same reason as `newest`."""
        return None

    def browse(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield all ready messages, read at once: RabbitMQ has no position to continue from."""
        is_read = self._ordered.must_read(queue)
        yield self._run(admin.peek(queue, sys.maxsize, 0), LONG_ANSWER) if is_read else []

    def export(self, queues: Iterable[QueueName], take: Callable[[list[Outgoing]], None]) -> None:
        """Pass copies of all messages of these queues to `take`, including delayed ones."""
        names = list(queues)
        # Delayed ones first: one that becomes ready meanwhile would otherwise be missed in both
        # places.
        if self._may_have_delayed():
            self._run(export.export_delayed(frozenset(names), take), LONG_ANSWER)
        for name in names:
            if self._ordered.must_read(name):
                self._run(export.ready(name, take), LONG_ANSWER)

    def take_received(self) -> ReceivedMessages:
        """Return what this object's subscriptions hold, and have returned since the last call."""
        self._check_open()
        if self._subscriptions:
            # Deliveries in transit arrive before the answer, and a broken connection gives none.
            run(self._loop, self._consume_link, _server(), LOOKUP)
        intakes = [subscription.received for subscription in self._subscriptions]
        return self._loop.call_and_wait(lambda: take_received(intakes), ANSWER)

    def locate(self, message_id: str, queues: Iterable[QueueName]) -> QueuePosition | None:
        """Return where a message is, as far as that can be determined: see `search`."""
        readable = self._ordered.readable(queues)
        script = search.locate(message_id, readable, with_delayed=self._may_have_delayed())
        return self._run(script, LONG_ANSWER)

    def purge(self, queue: QueueName) -> int:
        """Remove all ready messages and return how many there were."""
        return self._run(admin.purge(queue))

    def remove(self, queue: QueueName, message_id: str) -> bool:
        """Remove one ready message by id; order of the others is kept. False if it is not there."""
        return self._run(admin.remove(queue, message_id), LONG_ANSWER)

    def move(
        self,
        source: QueueName,
        target: QueueName,
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Move ready messages (all, the first `limit`, or those named) and return how many."""

        def forward(chosen: Sequence[Delivered]) -> Future[None]:
            copies = [
                PendingMessage(
                    target, admin.name_of(raw), forward_properties(raw.properties), raw.body
                )
                for raw in chosen
            ]
            for message in copies:
                message.repeat()
            return self._publisher.submit(copies, {}, PUBLISH)

        selected = None if ids is None else set(ids)
        return self._run(admin.move(source, forward, selected, limit), LONG_ANSWER)

    def drain(
        self,
        queue: QueueName,
        keep: Callable[[list[Message]], None],
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Pass ready messages to `keep` and delete them; they may have been delivered before."""

        def keep_all(chosen: Sequence[Delivered]) -> None:
            messages = (readable_message(raw.properties, raw.body) for raw in chosen)
            keep([replace(message, again=True) for message in messages])

        selected = None if ids is None else set(ids)
        with ThreadPoolExecutor(1, "drain") as pool:
            script = admin.drain(
                queue, lambda chosen: pool.submit(keep_all, chosen), selected, limit
            )
            return self._run(script, LONG_ANSWER)

    def delete(self, queue: QueueName, *, if_empty: bool = True) -> bool:
        """Delete a queue; with `if_empty` refuse (return False) while it holds messages.

        Unacknowledged messages of other processes are invisible, and would be lost if they died.
        """
        if if_empty and self._count_unacked().get(queue, 0):
            return False
        is_deleted = self._run(admin.delete(queue, if_empty=if_empty))
        if is_deleted:
            self._topology.specs.pop(queue, None)
            self._known_queues.discard(queue)
        return is_deleted

    def delete_all(self, queues: Iterable[QueueName]) -> int:
        """Delete these queues with their messages; return how many there were."""
        return sum(self.delete(queue, if_empty=False) for queue in queues)

    def clear(self, queues: Iterable[QueueName]) -> None:
        """Delete these queues with all of their messages, including delayed ones."""
        names = frozenset(queues)
        self.delete_all(names)
        if self._may_have_delayed():
            self._run(export.export_delayed(names, lambda _copies: None, remove=True), LONG_ANSWER)

    def refusals(self, queues: Sequence[QueueSpec]) -> list[BrokerDenied]:
        """Publish, declare and consume once; return the missing permissions."""
        script = probe.refusals(queues, by_network=self._topology.by_network)
        return self._run(script, ANSWER + len(queues) * EACH)

    def check(self) -> str:
        """Return one line that describes the broker, after it has answered."""
        properties = self._run(_server())
        version, cluster = (word(properties, key) for key in ("version", "cluster_name"))
        product = word(properties, "product") or "AMQP broker"
        return f"{product} {version}, cluster {cluster}, at {self._redacted_url}"

    def close(self) -> None:
        """Return unacknowledged deliveries and end all threads; confirmed messages are durable."""
        if self._closed.is_set():
            return
        self._closed.set()
        for subscription in list(self._subscriptions):
            subscription.close()
        self._loop.call(self._watch.stop)
        self._drain()
        for link in (*self._links(), *self._watch.separate.values()):
            done = Event()
            self._loop.call(lambda link=link, done=done: link.close(done.set))  # type: ignore[misc]
            done.wait(DRAIN)
        self._loop.close()

    def _links(self) -> tuple[RabbitConnection, ...]:
        return self._publish_link, self._consume_link, self._admin_link.present

    def _drain(self) -> None:
        """Wait a moment for pending publishes, then fail the remaining ones."""
        done = Event()

        def check(tries: int) -> None:
            if tries == 0 or self._publisher.idle or self._publish_link.connection is None:
                self._publisher.stop(
                    BrokerUnavailable(f"{self._redacted_url}: this connection was closed")
                )
                done.set()
            else:
                self._loop.later(0.05, lambda: check(tries - 1))

        self._loop.call(lambda: check(int(DRAIN / 0.05)))
        done.wait(DRAIN + 1)

    def _submit(self, messages: Sequence[Outgoing], timeout: float) -> Future[None]:
        self._check_open()
        items, reasons = encode_messages(messages)
        return self._publisher.submit(items, reasons, time_left(timeout))

    def _run[T](self, script: Script[T], timeout: float = ANSWER) -> T:
        self._check_open()
        if self._publisher.is_down and not is_patient() and not self._publish_link.connection:
            raise self._publish_link.error()
        timeout = time_left(timeout)
        with self._admin_link.use() as link:
            link.wait(min(timeout, self._connect_timeout))
            return run(self._loop, link, script, timeout)

    def _count_unacked(self) -> dict[QueueName, int]:
        def count() -> dict[QueueName, int]:
            held = (subscription.received.unacked() for subscription in self._subscriptions)
            return Counter(delivery.queue for deliveries in held for delivery in deliveries)

        return self._loop.call_and_wait(count, ANSWER)

    def _check_open(self) -> None:
        if self._closed.is_set():
            raise BrokerUnavailable(f"the connection to {self._redacted_url} was closed")


def _server() -> Script[dict[str, Any]]:
    """Return the properties of the server; opening the channel shows that it answers."""

    def step(channel: Any, callback: Callable[..., None]) -> None:
        callback(channel.connection.server_properties)

    (properties,) = yield step
    return dict(properties)
