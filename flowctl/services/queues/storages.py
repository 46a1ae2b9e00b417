"""The storages in which the messages of a queue wait, behind one interface.

Only `backlog.py` uses them. A message leaves the database through the outbox, so that the scheduler
sends the message if this process dies before the broker has confirmed it.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence

from msgspec import structs

from flowctl.broker.base import Depth, QueuePosition
from flowctl.model.addresses import NO_QUEUE, QueueName, is_trash
from flowctl.model.calls.held_calls import HeldCall, HeldQuery, HoldReason
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.waits import held_text
from flowctl.services.control import Control
lazy from flowctl.services.queues import unrun_calls

PAGE = 500
"""Messages in the database that are read, or taken out, at once."""


class Storage(ABC):
    """A kind of storage for waiting messages.

    Only the broker raises `NotFound` for a missing queue.
    """

    def __init__(self, control: Control) -> None:
        self._control = control

    @abstractmethod
    def depths(self, queues: Sequence[QueueName]) -> dict[QueueName, Depth]:
        """Return what this storage adds to the depths of these queues."""

    @abstractmethod
    def peek(self, queue: QueueName, limit: int, offset: int) -> list[Message]:
        """Return some messages, in their order."""

    @abstractmethod
    def pages(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield all messages in batches, in their order."""

    @abstractmethod
    def locate(self, call_id: str, queues: Sequence[QueueName]) -> QueuePosition | None:
        """Return the message of a call if it waits here for one of these queues."""

    @abstractmethod
    def move(
        self, source: QueueName, target: QueueName, ids: Sequence[str] | None, limit: int
    ) -> int:
        """Move all messages, the first `limit`, or those named to a queue; return their number."""

    @abstractmethod
    def delete(self, queue: QueueName, ids: Sequence[str] | None) -> int:
        """Delete all messages, or those named, and end their calls; return their number."""

    def count(self, queue: QueueName) -> int:
        """Return the number of messages that `pages` yields."""
        depth = self.depths([queue]).get(queue, Depth())
        return depth.total - depth.unacked

    def _without_bodies(self, queue: QueueName) -> list[Message]:
        """Return the messages whose calls end if they are deleted.

        The calls of messages in the trash have ended already.
        """
        pages = () if is_trash(queue) else self.pages(queue)
        return [
            structs.replace(message, body=b"", content_type="")
            for page in pages
            for message in page
        ]


class BrokerMessages(Storage):
    """The messages that can run now."""

    def depths(self, queues: Sequence[QueueName]) -> dict[QueueName, Depth]:
        """Omit the queues that do not exist."""
        return self._control.broker.depth(queues)

    def count(self, queue: QueueName) -> int:
        """Count only ready messages: the broker lists none that an earlier release delayed."""
        return self.depths([queue]).get(queue, Depth()).ready

    def peek(self, queue: QueueName, limit: int, offset: int) -> list[Message]:
        """Return ready messages."""
        return self._control.broker.peek(queue, limit=limit, offset=offset)

    def pages(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield ready messages."""
        return self._control.broker.browse(queue)

    def locate(self, call_id: str, queues: Sequence[QueueName]) -> QueuePosition | None:
        """Search the queues."""
        return self._control.broker.locate(call_id, queues)

    def move(
        self, source: QueueName, target: QueueName, ids: Sequence[str] | None, limit: int
    ) -> int:
        """Move ready messages."""
        return self._control.broker.move(source, target, ids=ids, limit=limit)

    def delete(self, queue: QueueName, ids: Sequence[str] | None) -> int:
        """Delete ready messages; workers may receive some of them meanwhile."""
        broker = self._control.broker
        before = self._without_bodies(queue)
        if ids is None:
            count = broker.purge(queue)
            # Workers take from the front, so the purged messages are the last ones.
            gone = before[max(0, len(before) - count) :]
        else:
            removed = [message_id for message_id in ids if broker.remove(queue, message_id)]
            count = len(removed)
            gone = _named(before, removed)
        unrun_calls.end_purged(self._control, queue, [gone])
        return count


class RequestedMessages(BrokerMessages):
    """All storages, as the scheduler shows them to an account that may only publish."""

    def delete(self, queue: QueueName, ids: Sequence[str] | None) -> int:
        """Let the scheduler delete the messages and end their calls."""
        broker = self._control.broker
        if ids is None:
            return broker.purge(queue)
        return sum(broker.remove(queue, message_id) for message_id in ids)


class DelayedMessages(Storage):
    """Timers, in the order of their due times."""

    def depths(self, queues: Sequence[QueueName]) -> dict[QueueName, Depth]:
        """Count them as `delayed`."""
        counts = self._control.store.timers.counts(queues)
        return {queue: Depth(delayed=count) for queue, count in counts.items()}

    def peek(self, queue: QueueName, limit: int, offset: int) -> list[Message]:
        """Return messages with `delayed_until`."""
        return self._control.store.timers.messages(queue, limit, offset)

    def pages(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield messages with `delayed_until`."""
        return self._control.store.timers.pages(queue, PAGE)

    def locate(self, call_id: str, queues: Sequence[QueueName]) -> QueuePosition | None:
        """Return a message with `delayed_until`."""
        timer = self._control.store.timers.find(call_id)
        if timer is None or timer.queue not in queues:
            return None
        message = structs.replace(timer.message, delayed_until=timer.due_at)
        return QueuePosition(queue=timer.queue, message=message)

    def move(
        self, source: QueueName, target: QueueName, ids: Sequence[str] | None, limit: int
    ) -> int:
        """Move timers, which keep their due times."""
        return self._control.store.timers.move(source, target, ids=ids, limit=limit)

    def delete(self, queue: QueueName, ids: Sequence[str] | None) -> int:
        """Delete timers."""
        before = self._without_bodies(queue)
        count = self._control.store.timers.remove(queue, ids)
        unrun_calls.end_purged(self._control, queue, [_named(before, ids)])
        return count


class _ArrivedMessages(Storage):
    """Messages that a worker has stored in the database; they leave it through the outbox."""

    @abstractmethod
    def _ids(self, queue: QueueName, limit: int = 0, offset: int = 0) -> list[str]:
        """Return the IDs of all messages, or of some, oldest first."""

    @abstractmethod
    def _queue_of(self, call_id: str) -> QueueName:
        """Return the queue of a message that may be here; empty if it is not."""

    @abstractmethod
    def _load(self, ids: Sequence[str]) -> list[Message]:
        """Return messages as listings show them."""

    @abstractmethod
    def _take_out(self, ids: Sequence[str], target: QueueName | None) -> list[Outgoing]:
        """Move messages to the outbox for a queue, or delete them if it is None."""

    def peek(self, queue: QueueName, limit: int, offset: int) -> list[Message]:
        """Return messages, oldest first."""
        ids = self._ids(queue, limit, offset)
        return self._load(ids)[:limit] if ids else []

    def pages(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield messages, oldest first."""
        return filter(None, map(self._load, batches(self._ids(queue))))

    def locate(self, call_id: str, queues: Sequence[QueueName]) -> QueuePosition | None:
        """Return a message, which is ahead of those at the broker."""
        queue = self._queue_of(call_id)
        messages = self._load([call_id]) if queue in queues else []
        return QueuePosition(queue=queue, message=messages[0], ahead=0) if messages else None

    def move(
        self, source: QueueName, target: QueueName, ids: Sequence[str] | None, limit: int
    ) -> int:
        """Publish messages; if the target refuses a batch, the scheduler sends it later."""
        count = 0
        for batch in batches(self._chosen(source, ids, limit)):
            count += publish_taken(self._control, self._take_out(batch, target))
        return count

    def delete(self, queue: QueueName, ids: Sequence[str] | None) -> int:
        """Delete messages."""
        count = 0
        for batch in batches(self._chosen(queue, ids, 0)):
            messages = [gone.message for gone in self._take_out(batch, None)]
            unrun_calls.end_purged(self._control, queue, [messages])
            count += len(messages)
        return count

    def _chosen(self, queue: QueueName, ids: Sequence[str] | None, limit: int) -> list[str]:
        if ids is None:
            return self._ids(queue, limit)
        named = set(ids)
        return [call_id for call_id in self._ids(queue) if call_id in named][: limit or None]


class HeldMessages(_ArrivedMessages):
    """Calls that wait for their partition, their turn or a decision."""

    def depths(self, queues: Sequence[QueueName]) -> dict[QueueName, Depth]:
        """Count them as `held`, and those that a worker has taken as `unacked`."""
        counts = self._control.store.traffic.held.depths(queues)
        return {queue: Depth(held=held, unacked=taken) for queue, (held, taken) in counts.items()}

    def _ids(self, queue: QueueName, limit: int = 0, offset: int = 0) -> list[str]:
        return self._control.store.traffic.waits.held_ids(queue, limit, offset)

    def _queue_of(self, call_id: str) -> QueueName:
        return self._control.store.traffic.waits.queue_of(call_id)

    def _load(self, ids: Sequence[str]) -> list[Message]:
        # A call may be held with two attempts.
        calls = self._control.store.traffic.held.calls(HeldQuery(ids=ids), limit=2 * len(ids))
        return list(map(self._listed, calls))

    def _listed(self, call: HeldCall) -> Message:
        is_timed = call.reason in (HoldReason.DEBOUNCE, HoldReason.RETRY)
        return structs.replace(
            call.message,
            reason=held_text(call, self._control.clock.now()),
            delayed_until=call.due_at if is_timed else None,
        )

    def _take_out(self, ids: Sequence[str], target: QueueName | None) -> list[Outgoing]:
        return self._control.store.traffic.waits.take_out(ids, target)


class LeftMessages(_ArrivedMessages):
    """Values that waited in a join when its socket was removed."""

    def depths(self, queues: Sequence[QueueName]) -> dict[QueueName, Depth]:
        """Count them as `held`."""
        counts = self._control.store.traffic.left_values.counts(queues)
        return {queue: Depth(held=count) for queue, count in counts.items()}

    def _ids(self, queue: QueueName, limit: int = 0, offset: int = 0) -> list[str]:
        return self._control.store.traffic.left_values.ids(queue, limit, offset)

    def _queue_of(self, call_id: str) -> QueueName:
        traffic = self._control.store.traffic
        sockets = [socket for _, socket, _ in traffic.waits.joins_of([call_id])]
        return next(iter(traffic.left_values.counts(sockets)), NO_QUEUE)

    def _load(self, ids: Sequence[str]) -> list[Message]:
        messages = self._control.store.traffic.left_values.messages(ids)
        return [structs.replace(message, reason="it waited in a join") for message in messages]

    def _take_out(self, ids: Sequence[str], target: QueueName | None) -> list[Outgoing]:
        return self._control.store.traffic.left_values.take_out(ids, target)


IN_ORDER: tuple[type[Storage], ...] = (LeftMessages, HeldMessages, BrokerMessages, DelayedMessages)
"""All storages, in the order in which their messages run."""


def batches(ids: Sequence[str]) -> Iterator[Sequence[str]]:
    """Yield IDs in parts that fit into one transaction."""
    return (ids[start : start + PAGE] for start in range(0, len(ids), PAGE))


def publish_taken(control: Control, messages: Sequence[Outgoing]) -> int:
    """Publish messages that were just moved to the outbox; return their number."""
    if messages:
        control.broker.publish(messages)
        control.store.traffic.outbox.mark_sent(messages)
    return len(messages)


def _named(messages: Sequence[Message], ids: Iterable[str] | None) -> list[Message]:
    """Return the messages with these IDs; all for None."""
    named = None if ids is None else set(ids)
    return [message for message in messages if named is None or message.id in named]
