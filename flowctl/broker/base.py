"""The interface of a message broker; both implementations pass the same conformance tests.

Guarantees: a message is durable and in all its queues when `publish` returns; an unacknowledged
delivery is redelivered, flagged, when its consumer is gone; a full queue refuses messages and never
drops them; an unroutable message raises an error.

As in RabbitMQ, a message counts as `ready` while it waits in its queue. `README.md` beside this
file describes the queues and replies.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from datetime import datetime
from typing import Protocol

from msgspec import Struct

from flowctl.errors import BrokerDenied
from flowctl.model.addresses import NO_QUEUE, QueueName
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.received_messages import ReceivedMessages
from flowctl.model.ids import RunId
from flowctl.model.networks.limits import QueueLimits

BRIDGED = 10.0
"""Seconds of an outage for which a publish waits without `OutageWait.FULL`.

That is enough for a restart or a failover.
"""
REGISTERED_AFTER = 1.5
"""Seconds after which RabbitMQ has reliably saved the name of a new quorum queue.

It saves names (`names.dets`) half a second after the last change. If it crashes before that, it
starts the queue again without the messages that it had confirmed, so a declaration returns only
after this time.
"""
MAX_SEARCHED = 10_000
"""Messages of a queue that a search of RabbitMQ reads; consumers do not see them meanwhile."""
Shrink = Callable[[Outgoing, int], Message]
"""Returns a message with its value stored elsewhere, given the broker's limit in bytes."""


class QueueSpec(Struct, frozen=True, kw_only=True):
    """The desired arguments of a queue."""

    name: QueueName
    ttl: float = 0.0
    """Seconds; 0 means no expiry. An expired message moves to `dead_letter`."""
    max_length: int = 0
    """0 means no limit; a publish above it is refused."""
    dead_letter: QueueName = NO_QUEUE
    """The queue for expired messages; the caller declares it as well."""

    @staticmethod
    def of(name: QueueName, limits: QueueLimits, dead: QueueName) -> QueueSpec:
        """Return the arguments for the limits of a socket or plug; dead letters go to `dead`."""
        return QueueSpec(
            name=name,
            ttl=limits.ttl,
            max_length=limits.max_length,
            dead_letter=dead if limits.ttl else NO_QUEUE,
        )


class Depth(Struct, frozen=True, kw_only=True):
    """The number of messages and consumers of a queue."""

    ready: int = 0
    unacked: int = 0
    consumers: int = 0
    delayed: int = 0
    """Messages that an earlier release delayed in the embedded broker.

    `services.queues.backlog` adds timers.
    """
    held: int = 0
    """Calls that wait in the database for their partition or a decision; counted like `delayed`."""

    def __add__(self, other: Depth) -> Depth:
        """Return the depth of two places together."""
        return Depth(
            ready=self.ready + other.ready,
            unacked=self.unacked + other.unacked,
            consumers=self.consumers + other.consumers,
            delayed=self.delayed + other.delayed,
            held=self.held + other.held,
        )

    @property
    def waiting(self) -> int:
        """The number of messages that are due, and that no worker has started."""
        return self.ready + self.held

    @property
    def total(self) -> int:
        """The number of all messages."""
        return self.ready + self.unacked + self.delayed + self.held


class QueuePosition(Struct, frozen=True, kw_only=True):
    """The position of a message that was published and not acknowledged."""

    queue: QueueName
    message: Message
    ahead: int | None = None
    """Ready messages before it; None if it is delayed or delivered to a consumer."""
    delivered: bool = False


class Envelope(Struct, frozen=True):
    """The origin of a message that was not acknowledged; it has no payload."""

    run_id: RunId
    parent: str
    sent_at: datetime | None
    delivered: bool = False


class Delivery(Struct, frozen=True, kw_only=True):
    """A message delivered to this consumer, which must ack or nack it through its subscription."""

    tag: tuple[int, int]
    """(generation of the connection, number): a tag of an older generation is void."""
    queue: QueueName
    message: Message
    redelivered: bool
    deliveries: int
    """Number of earlier deliveries, as far as the broker knows."""


class Broken(Struct, frozen=True, kw_only=True):
    """A delivery that is not a valid message; kept raw for the dead letters."""

    tag: tuple[int, int]
    queue: QueueName
    body: bytes
    reason: str


class Window(Struct, frozen=True):
    """How many messages a subscription passes on, and how it fetches them."""

    prefetch: int
    """Maximum unacknowledged deliveries; 0 pauses deliveries."""
    is_busy: bool = False
    """Whether such a pause lasts only until the receiver has room again.

    Empty queues may then keep their consumers; new messages still go to other receivers.
    """
    singly: bool = False
    """Whether each delivery must be able to return on its own, which costs more."""
    in_order: bool = False
    """Whether the deliveries of a queue keep their order although the prefetch changes."""
    is_recorded: bool = False
    """Whether the receiver recognises all repeats, so that acks need not be durable soon."""


class Subscription(Protocol):
    """A consumer of some queues. All methods may be called from any thread."""

    mark_of: Callable[[QueueName], float]
    """Orders the queues with messages: the lowest gets the next place, and equal ones rotate."""
    on_blocking: Callable[[Sequence[tuple[int, int]]], None] | None
    """Gets the tags of deliveries that must be settled before others can return to their queue.

    It is called repeatedly, in a thread of the broker, and must not block.
    """

    def add(self, queues: Iterable[QueueName]) -> None:
        """Consume from these queues as well."""
        ...

    def drop(self, queues: Iterable[QueueName]) -> None:
        """Stop consuming from these queues; deliveries already made stay valid."""
        ...

    def window(self, window: Window) -> None:
        """Set the prefetch, and how messages are fetched."""
        ...

    def ack(self, tags: Sequence[tuple[int, int]]) -> None:
        """Acknowledge deliveries; tags of a lost connection are ignored."""
        ...

    def nack(self, tags: Sequence[tuple[int, int]]) -> None:
        """Return deliveries to their queues, at the latest when all others are settled."""
        ...

    def flush(self) -> set[QueueName]:
        """Wait until earlier acknowledgements and returns are with the broker; not in a callback.

        Deliveries that have reached this process are passed on before it returns, as far as the
        prefetch allows. Return the queues of the others, which the broker does not count as ready.
        """
        ...

    def close(self) -> None:
        """Stop consuming and return all unacknowledged deliveries."""
        ...


class Broker(Protocol):
    """A connection to a broker that reconnects automatically. All methods are thread-safe.

    All methods raise `BrokerUnavailable` if the broker does not answer within `timeout`, or before
    the deadline that the caller has set with `clock.within`.
    """

    def declare(self, queues: Iterable[QueueSpec]) -> None:
        """Declare these queues.

        Raises:
            QueueMismatch: a queue exists with other arguments; all others were declared.
        """
        ...

    def adopt(self, queues: Iterable[QueueSpec], *, waits: bool) -> None:
        """Like `declare`, but only check the queues that another process has declared.

        With `waits`, that process gets some seconds to create a missing queue.
        """
        ...

    def set_limits(self, spec: QueueSpec) -> None:
        """Change the limits of a queue in place, if the broker can; `declare` shows the result."""
        ...

    def publish(self, messages: Sequence[Outgoing], *, timeout: float = 30.0) -> None:
        """Publish and wait until every message is confirmed; confirms are pipelined.

        Brokers delay nothing: store a message with a `delay` as a timer instead. An outage raises
        an error that names the `accepted` and the `unconfirmed` messages; no other will be
        delivered.

        Raises:
            PublishFailed: some were refused; all others are confirmed.
        """
        ...

    def publish_soon(self, messages: Sequence[Outgoing]) -> Future[None]:
        """Like `publish`, without waiting: the future gets the result or error."""
        ...

    def block_reason(self) -> str:
        """Return why the broker refuses messages now (such as low memory); empty if it does not."""
        ...

    def consume(
        self,
        queues: Iterable[QueueName],
        *,
        prefetch: int,
        on_delivery: Callable[[Sequence[Delivery | Broken]], None],
        on_state: Callable[[bool, str], None] | None = None,
        name: str = "",
    ) -> Subscription:
        """Pass deliveries of these queues to `on_delivery`, in a thread of the broker's.

        `on_delivery` must not block. `on_state(connected, why)` reports lost and restored
        connections; after a reconnect all earlier tags are void and unacknowledged messages are
        redelivered. A queue that disappears is declared again as it was last declared here and
        reported by `on_state`. `name` is the consumer's name as people see it at the broker.

        Raises:
            NotFound: one of the queues does not exist and was not declared here.
        """
        ...

    def listen(self, on_answers: Callable[[Sequence[Message]], None]) -> str:
        """Pass replies to `on_answers`, in a thread of the broker; return the value for `reply_to`.

        A later call replaces the callback. Replies are not durable: some may never arrive.
        """
        ...

    def reply_address(self, network: str) -> str:
        """Return the value for `reply_to` in messages that others send; empty if it is unknown.

        `listen` was called before. `network` is one to which this account may send.
        """
        ...

    def prepare_replies(self) -> None:
        """Start to connect for `send_replies`, which otherwise does so at its first use."""
        ...

    def send_replies(self, answers: Sequence[Outgoing]) -> None:
        """Send replies to their addresses without waiting; undeliverable ones are dropped."""
        ...

    def depth(self, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
        """Return the depths of these queues; missing queues are omitted."""
        ...

    def queues(self) -> list[QueueName]:
        """Return the sorted names of all queues known to this object."""
        ...

    def peek(self, queue: QueueName, *, limit: int = 50, offset: int = 0) -> list[Message]:
        """Return ready messages, oldest first, leaving each where it is and as it is.

        Raises:
            NotFound: there is no such queue.
        """
        ...

    def newest(self, queue: QueueName, limit: int) -> list[Envelope] | None:
        """Return the last `limit` ready messages, and as many delivered ones; unordered.

        A missing queue has none. Returns None with RabbitMQ, where reading disturbs consumers.
        """
        ...

    def sample(self, queue: QueueName, limit: int) -> list[Message] | None:
        """Return up to `limit` ready messages from all over a queue; large bodies may be empty.

        Returns None where `newest` does.
        """
        ...

    def browse(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield all ready messages, oldest first, some at once, leaving each where it is.

        With RabbitMQ all are read at once, so memory grows with the queue.

        Raises:
            NotFound: there is no such queue.
        """
        ...

    def export(self, queues: Iterable[QueueName], take: Callable[[list[Outgoing]], None]) -> None:
        """Pass copies of all messages of these queues to `take`, oldest first, some at once.

        Messages that earlier releases delayed in the broker are included, with the rest of their
        delay. `take` may be called in a thread of the broker. Missing queues are skipped.

        The embedded broker also returns messages that consumers have received. RabbitMQ does not,
        and while a queue is read, its consumers get no messages from it.
        """
        ...

    def take_received(self) -> ReceivedMessages:
        """Return what `export` of others can miss because this object has received it.

        These are its unacknowledged messages, and the IDs of those that it returned since the last
        call.
        """
        ...

    def locate(self, message_id: str, queues: Iterable[QueueName]) -> QueuePosition | None:
        """Return where a message is; None where it is in none of these queues, and not delayed.

        RabbitMQ has no search: only the first `MAX_SEARCHED` messages of each queue are
        read, and delivered messages are not found.
        """
        ...

    def purge(self, queue: QueueName) -> int:
        """Remove all ready messages and return their number.

        Raises:
            NotFound: there is no such queue.
        """
        ...

    def remove(self, queue: QueueName, message_id: str) -> bool:
        """Remove one ready message by id, keeping the order of the others; False if it is missing.

        Raises:
            NotFound: there is no such queue.
        """
        ...

    def move(
        self,
        source: QueueName,
        target: QueueName,
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Move ready messages (all, the first `limit`, or those named) and return how many.

        Each is confirmed at the target before it leaves the source, so a crash may leave it in
        both, flagged `again`, and never in neither.

        Raises:
            NotFound: one of the queues does not exist.
            PublishFailed: the target is full; only some messages were moved.
        """
        ...

    def drain(
        self,
        queue: QueueName,
        keep: Callable[[list[Message]], None],
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Pass ready messages (all, the first `limit`, or those named) to `keep`, some at once.

        No consumer gets them meanwhile. They are deleted when `keep` returns, and stay if it
        raises an error. It runs in a thread of the broker, and must not use the broker.
        Returns their number.

        Raises:
            NotFound: there is no such queue.
        """
        ...

    def delete(self, queue: QueueName, *, if_empty: bool = True) -> bool:
        """Delete a queue; with `if_empty` refuse (return False) while it holds messages."""
        ...

    def delete_all(self, queues: Iterable[QueueName]) -> int:
        """Delete these queues with their messages; return how many there were."""
        ...

    def clear(self, queues: Iterable[QueueName]) -> None:
        """Delete these queues with all of their messages, including delayed ones."""
        ...

    def refusals(self, queues: Sequence[QueueSpec]) -> list[BrokerDenied]:
        """Check the permissions needed for these queues; return the missing ones."""
        ...

    def check(self) -> str:
        """Return one line that describes the broker, after it has answered."""
        ...

    def close(self) -> None:
        """Return unacknowledged deliveries and end all threads; confirmed messages are durable."""
        ...
