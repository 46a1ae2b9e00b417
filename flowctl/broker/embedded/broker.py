"""The embedded broker: the guarantees of RabbitMQ on one machine, without a server.

Any number of processes use one SQLite file. The modules: `file` (tables), `rows` (operations on
messages), `writer` (group commit), `sessions` (liveness), `consumers` (reserved messages) and
`delivery_thread`.

No server does the periodic work. So each operation on queues first returns the messages of dead
consumers, and moves expired messages.
"""

import sqlite3
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from pathlib import Path
from shutil import disk_usage

from flowctl.base.clock import Clock, SystemClock, is_patient, time_left
from flowctl.broker.base import (
    BRIDGED,
    Broken,
    Delivery,
    Depth,
    Envelope,
    QueuePosition,
    QueueSpec,
    Subscription,
)
from flowctl.broker.embedded import queues as acts
from flowctl.broker.embedded import rows as rows
from flowctl.broker.embedded import sessions
from flowctl.broker.embedded.delivery_thread import DeliveryThread
from flowctl.broker.embedded.file import pack
from flowctl.broker.embedded.reader import (
    Reader,
    export,
    locate,
    read_after,
    read_depth,
    read_newest,
    read_queues,
    read_ready,
    read_sample,
)
from flowctl.broker.embedded.replies import ReplyListener, ReplySender
from flowctl.broker.embedded.rows import NewMessage, Transaction
from flowctl.broker.embedded.writer import TIMEOUT, Writer
from flowctl.broker.properties import encode_all
from flowctl.errors import BrokerDenied, BrokerUnavailable, PublishFailed
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.received_messages import ReceivedMessages

LEAST_FREE = 1024 * 1024
"""Minimum free bytes on the disk of the file; SQLite starts to fail below that."""


_PAGE = 200
"""Messages read at once when listing a queue."""
_DRAINED = 250
"""Messages that `drain` passes on at once; other writers wait meanwhile."""


class EmbeddedBroker:
    """The interface `Broker`, which documents the methods.

    A request waits `connect_timeout` seconds.
    """

    def __init__(
        self,
        path: Path,
        *,
        name: str = "",
        clock: Clock | None = None,
        connect_timeout: float = TIMEOUT,
    ) -> None:
        self._connect_timeout = connect_timeout
        self._path = path.resolve()
        self._clock = clock or SystemClock()
        self._name = name or "flowctl"
        self._writer = Writer(self._path, self._clock, self._name)
        self._reader = Reader(self._path)
        self._delivery = DeliveryThread(
            self._path, self._writer, self._reader, self._clock, self._name
        )
        self._reply_sender = ReplySender()
        self._listener: ReplyListener | None = None
        self._listening = threading.Lock()

    def declare(self, queues: Iterable[QueueSpec]) -> None:
        """Declare these queues."""
        specs = list(queues)
        self._writer.call(lambda tx: acts.declare(tx, specs))
        self._delivery.consumers.specs |= {spec.name: spec for spec in specs}

    def adopt(self, queues: Iterable[QueueSpec], *, waits: bool) -> None:
        """Declare these queues: that takes one transaction, as a check would."""
        self.declare(queues)

    def set_limits(self, spec: QueueSpec) -> None:
        """Change the limits of a queue, if that exists."""
        self._writer.call(lambda tx: acts.set_limits(tx, spec))

    def publish(self, messages: Sequence[Outgoing], *, timeout: float = 30.0) -> None:
        """Publish and wait until every message is on the disk."""
        posted, refused = encode_all(messages, _new_message)
        self._writer.call(partial(_post, posted, refused), _publish_timeout(timeout))

    def publish_soon(self, messages: Sequence[Outgoing]) -> Future[None]:
        """Like `publish`, without waiting."""
        posted, refused = encode_all(messages, _new_message)
        return self._writer.submit(partial(_post, posted, refused), _publish_timeout(30.0))

    def block_reason(self) -> str:
        """Return that the disk is almost full, if it is."""
        self._writer.call(_no_op, time_left(self._connect_timeout))
        free = disk_usage(self._path.parent).free
        return f"low disk space: {free // 1024} KiB free" if free < LEAST_FREE else ""

    def consume(
        self,
        queues: Iterable[QueueName],
        *,
        prefetch: int,
        on_delivery: Callable[[Sequence[Delivery | Broken]], None],
        on_state: Callable[[bool, str], None] | None = None,
        name: str = "",
    ) -> Subscription:
        """Pass deliveries of these queues to `on_delivery`; sessions have the broker's name."""
        self._delivery.start()
        # Messages held by dead sessions are older than the waiting ones.
        self._catch_up()
        return self._delivery.consumers.open_one(list(queues), prefetch, on_delivery, on_state)

    def listen(self, on_answers: Callable[[Sequence[Message]], None]) -> str:
        """Pass replies to `on_answers`; return the value for `reply_to`."""
        with self._listening:
            if self._listener is None:
                self._reader.run(lambda _: None)  # creates the folder, which the listener needs
                self._listener = ReplyListener(self._path, self._name)
            self._listener.on_replies = on_answers
            return self._listener.address

    def reply_address(self, network: str) -> str:
        """Return the value for `reply_to` in messages that others send."""
        return self._listener.address if self._listener else ""

    def prepare_replies(self) -> None:
        """Do nothing: replies need no connection."""

    def send_replies(self, answers: Sequence[Outgoing]) -> None:
        """Send replies to their addresses; those that cannot be delivered at once are lost."""
        self._reply_sender.send_replies(answers)

    def depth(self, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
        """Return the depths of these queues."""
        self._try_to_catch_up()
        names = list(queues)
        return self._reader.run(lambda connection: read_depth(connection, names))

    def queues(self) -> list[QueueName]:
        """Return the names of all queues, sorted."""
        return self._reader.run(read_queues)

    def peek(self, queue: QueueName, *, limit: int = 50, offset: int = 0) -> list[Message]:
        """Return ready messages, oldest first."""
        self._try_to_catch_up()
        return self._reader.run(lambda connection: read_ready(connection, queue, limit, offset))

    def newest(self, queue: QueueName, limit: int) -> list[Envelope] | None:
        """Return the last ready and delivered messages."""
        self._try_to_catch_up()
        return self._reader.run(lambda connection: read_newest(connection, queue, limit))

    def sample(self, queue: QueueName, limit: int) -> list[Message] | None:
        """Return some of the ready messages."""
        self._try_to_catch_up()
        return self._reader.run(lambda connection: read_sample(connection, queue, limit))

    def browse(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield all ready messages, oldest first, some at once."""
        self._try_to_catch_up()
        place = None
        while page := self._reader.run(partial(read_after, queue=queue, place=place, limit=_PAGE)):
            place = page[-1][0]
            yield [message for _, message in page]

    def export(self, queues: Iterable[QueueName], take: Callable[[list[Outgoing]], None]) -> None:
        """Pass copies of all messages of these queues to `take`."""
        names = list(queues)
        now = self._clock.now().timestamp()
        self._reader.run(lambda connection: export(connection, names, now, take))

    def take_received(self) -> ReceivedMessages:
        """Return nothing: `export` includes the messages that consumers have received."""
        return ReceivedMessages()

    def locate(self, message_id: str, queues: Iterable[QueueName]) -> QueuePosition | None:
        """Return where a message is; None if it is in none of these queues."""
        self._try_to_catch_up()
        names = list(queues)
        return self._reader.run(lambda connection: locate(connection, message_id, names))

    def purge(self, queue: QueueName) -> int:
        """Remove all ready messages and return how many there were."""
        self._catch_up()
        total = 0
        while removed := self._writer.call(lambda tx: acts.purge(tx, queue)):
            total += removed
        return total

    def remove(self, queue: QueueName, message_id: str) -> bool:
        """Remove one ready message by id."""
        self._catch_up()
        return self._writer.call(lambda tx: acts.remove(tx, queue, message_id))

    def move(
        self,
        source: QueueName,
        target: QueueName,
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Move ready messages, as many as the target accepts, and return how many."""
        self._catch_up()
        return self._writer.call(lambda tx: acts.move(tx, source, target, ids, limit))

    def drain(
        self,
        queue: QueueName,
        keep: Callable[[list[Message]], None],
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Pass ready messages to `keep`, in the transactions that delete them."""
        self._catch_up()
        total = 0
        while size := min(_DRAINED, limit - total) if limit else _DRAINED:
            count = self._writer.call(
                partial(acts.drain, name=queue, keep=keep, ids=ids, limit=size)
            )
            total += count
            if count < size:
                break
        return total

    def delete(self, queue: QueueName, *, if_empty: bool = True) -> bool:
        """Delete a queue; with `if_empty` refuse (return False) while it holds messages."""
        self._catch_up()
        is_deleted = self._writer.call(lambda tx: acts.delete(tx, queue, if_empty))
        if is_deleted:
            self._delivery.consumers.specs.pop(queue, None)
        return is_deleted

    def delete_all(self, queues: Iterable[QueueName]) -> int:
        """Delete these queues with their messages; return how many there were."""
        return sum(self.delete(queue, if_empty=False) for queue in queues)

    def clear(self, queues: Iterable[QueueName]) -> None:
        """Delete these queues with all of their messages."""
        self.delete_all(queues)

    def refusals(self, queues: Sequence[QueueSpec]) -> list[BrokerDenied]:
        """Return nothing: a process that may write to the file may do everything."""
        del queues
        return []

    def check(self) -> str:
        """Return one line that describes the broker, after it has answered."""
        self._writer.call(_no_op)
        count = len(self._reader.run(read_queues))
        noun = "queue" if count == 1 else "queues"
        return f"embedded broker {self._path}, SQLite {sqlite3.sqlite_version}, {count} {noun}"

    def close(self) -> None:
        """Return unacknowledged deliveries and end all threads."""
        self._delivery.close()
        self._writer.close()
        self._reader.close()
        self._reply_sender.close()
        if self._listener is not None:
            self._listener.close()

    def _catch_up(self) -> None:
        """Process due messages and dead sessions, as there may be no consumer that does."""
        now = self._clock.now().timestamp()
        recorded = self._reader.run(sessions.sessions)
        dead = [session.id for session in recorded if sessions.is_dead(self._path, session.id)]
        due = self._reader.run(rows.next_due_time)
        if dead or (due is not None and due <= now):
            self._writer.call(
                partial(_catch_up, self._path, dead), time_left(self._connect_timeout)
            )

    def _try_to_catch_up(self) -> None:
        """Catch up if possible: a reader can read even while another process locks the file."""
        with suppress(BrokerUnavailable):
            self._catch_up()


def _new_message(outgoing: Outgoing) -> NewMessage:
    message = outgoing.message
    return NewMessage(
        queue=outgoing.queue,
        message_id=message.id,
        properties=pack(message),
        body=message.body,
    )


def _publish_timeout(longest: float) -> float:
    return time_left(longest if is_patient() else min(longest, BRIDGED))


def _post(posted: Sequence[NewMessage], refused: dict[str, str], tx: Transaction) -> None:
    reasons = refused | rows.insert(tx, posted)
    if reasons:
        raise PublishFailed(reasons)


def _catch_up(path: Path, dead: Sequence[int], tx: Transaction) -> None:
    sessions.remove_dead(tx, path, dead)
    rows.process_due(tx)


def _no_op(tx: Transaction) -> None:
    """Do nothing; a successful commit shows that the file is writable."""
