"""The storages in which the messages of a queue wait, behind one interface.

Only `backlog.py` uses them. A message leaves the database through the outbox, so that the scheduler
sends the message if this process dies before the broker has confirmed it. A message is parked in
the transaction that ends its call.
"""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from itertools import batched, islice
from typing import NamedTuple

from msgspec import structs

from flowctl.base.failpoints import reach
from flowctl.broker.base import Depth, QueuePosition
from flowctl.errors import FULL, BrokerUnavailable, NotFound, PublishFailed
from flowctl.model.addresses import NO_QUEUE, QueueName, is_dead, is_trash, trashed_queue
from flowctl.model.calls.held_calls import HeldCall, HeldQuery, HoldReason
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.waits import held_text
from flowctl.services.control import Control
lazy from flowctl.services.queues import unrun_calls
lazy from flowctl.services.queues.unrun_calls import Endings

PAGE = 500
"""Messages in the database that are read, or taken out, at once."""
FULL_PAUSE = 0.5
"""Seconds between attempts at a full queue."""


class Move(NamedTuple):
    """Which messages go where: all, the first `limit`, or those named."""

    source: QueueName
    target: QueueName
    ids: Sequence[str] | None = None
    limit: int = 0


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
    def move(self, move: Move) -> int:
        """Move messages to a queue of the broker; return their number."""

    @abstractmethod
    def park(self, move: Move, endings: Endings) -> int:
        """Move messages to a queue that `is_parked`, and end their calls; return their number."""

    @abstractmethod
    def delete(self, queue: QueueName, ids: Sequence[str] | None) -> int:
        """Delete all messages, or those named, and end their calls; return their number."""

    def count(self, queue: QueueName) -> int:
        """Return the number of messages that `pages` yields."""
        depth = self.depths([queue]).get(queue, Depth())
        return depth.total - depth.unacked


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

    def move(self, move: Move) -> int:
        """Move ready messages."""
        return self._control.broker.move(move.source, move.target, ids=move.ids, limit=move.limit)

    def park(self, move: Move, endings: Endings) -> int:
        """Write ready messages as rows, and then delete them at the broker."""

        def keep(messages: list[Message]) -> None:
            endings.record(partial(_park, self._control, move.target, messages))
            reach("parked.stored")

        return self._control.broker.drain(move.source, keep, ids=move.ids, limit=move.limit)

    def delete(self, queue: QueueName, ids: Sequence[str] | None) -> int:
        """End the calls of ready messages, and then delete these at the broker."""

        def keep(messages: list[Message]) -> None:
            endings.record(partial(_without_bodies, messages))

        with unrun_calls.deletion(self._control, queue) as endings:
            return self._control.broker.drain(queue, keep, ids=ids)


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

    def move(self, move: Move) -> int:
        """Move timers, which keep their due times."""
        source, target, ids, limit = move
        return self._control.store.timers.move(source, target, ids=ids, limit=limit)

    def park(self, move: Move, endings: Endings) -> int:
        """Move timers; those in the trash stay timers, so that they keep their due times."""
        timers = self._control.store.timers

        def move_page(page: list[Message]) -> list[Message]:
            ids = [message.id for message in page]
            still_there = timers.find_delayed(move.source, ids)
            messages = [message for message in page if message.id in still_there]
            if is_trash(move.target):
                timers.move(move.source, move.target, ids=ids)
                return messages

            timers.remove(move.source, ids)
            due = [structs.replace(message, delayed_until=None) for message in messages]
            return _park(self._control, move.target, due)

        pages = chosen_pages(self, move)
        return sum(endings.record(partial(move_page, page)) for page in pages)

    def delete(self, queue: QueueName, ids: Sequence[str] | None) -> int:
        """Delete timers; the calls of those in the trash have ended already."""
        timers = self._control.store.timers
        if is_trash(queue) or not timers.counts([queue]):
            return timers.remove(queue, ids)

        def remove(page: list[Message]) -> list[Message]:
            still_there = timers.find_delayed(queue, [message.id for message in page])
            timers.remove(queue, sorted(still_there))
            return _without_bodies([message for message in page if message.id in still_there])

        with unrun_calls.deletion(self._control, queue) as endings:
            pages = chosen_pages(self, Move(queue, NO_QUEUE, ids))
            return sum(endings.record(partial(remove, page)) for page in pages)


class ParkedMessages(Storage):
    """Dead letters, the trash, and the messages that a queue without a consumer has had."""

    def depths(self, queues: Sequence[QueueName]) -> dict[QueueName, Depth]:
        """Count them as `ready`; a queue of dead letters exists also without any."""
        counts = self._control.store.traffic.parked.counts(queues)
        counts = dict.fromkeys(filter(is_dead, queues), 0) | counts
        return {queue: Depth(ready=count) for queue, count in counts.items()}

    def peek(self, queue: QueueName, limit: int, offset: int) -> list[Message]:
        """Return messages, oldest first."""
        return self._control.store.traffic.parked.messages(queue, limit, offset)

    def pages(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield messages, oldest first."""
        return self._control.store.traffic.parked.pages(queue)

    def locate(self, call_id: str, queues: Sequence[QueueName]) -> QueuePosition | None:
        """Return a message, found by the ID of its call."""
        parked = self._control.store.traffic.parked
        for sent in parked.find([call_id]):
            if sent.queue in queues:
                ahead = parked.count_ahead(sent.queue, call_id)
                return QueuePosition(queue=sent.queue, message=sent.message, ahead=ahead)
        return None

    def move(self, move: Move) -> int:
        """Reopen calls and send their messages; those that do not fit wait for room."""
        control = self._control
        if (ids := self._chosen(move)) and not control.broker.depth([move.target]):
            raise NotFound("queue", move.target)

        count = 0
        delay = 0.0
        for batch in batches(ids):
            reopen = partial(self._reopen, move, batch, delay)
            reopened, outgoing = control.store.traffic.parked.together(reopen)
            count += reopened
            if not publish_stored(control, outgoing):
                delay = FULL_PAUSE  # so that later messages do not overtake those that wait
        return count

    def _reopen(self, move: Move, ids: Sequence[str], delay: float) -> tuple[int, list[Outgoing]]:
        """Move messages to the outbox; return their number, and those to publish."""
        traffic = self._control.store.traffic
        taken = traffic.parked.take(move.source, ids)
        outdated = outdated_ids(self._control, move.source, taken)
        messages = [message for message in taken if message.id not in outdated]

        have_failed = is_dead(trashed_queue(move.source))
        reopen = traffic.retries.reopen if have_failed else traffic.retries.restore
        reopen([message.id for message in messages])

        outgoing = [Outgoing(queue=move.target, message=sent, delay=delay) for sent in messages]
        return len(messages), traffic.parked.send(outgoing)

    def park(self, move: Move, endings: Endings) -> int:
        """Move rows to the end of another queue."""
        parked = self._control.store.traffic.parked

        def move_batch(ids: Sequence[str]) -> list[Message]:
            return _park(self._control, move.target, parked.take(move.source, ids))

        moves = (partial(move_batch, batch) for batch in batches(self._chosen(move)))
        if is_dead(trashed_queue(move.source)):  # these calls have ended, and stay as they are
            return sum(len(parked.together(work)) for work in moves)
        return sum(map(endings.record, moves))

    def delete(self, queue: QueueName, ids: Sequence[str] | None) -> int:
        """Delete rows; the records of calls without a consumer then show that."""
        parked = self._control.store.traffic.parked
        have_ended = is_trash(queue) or is_dead(queue)
        if have_ended and ids is None:
            return parked.clear(queue)

        def take(batch: Sequence[str]) -> list[Message]:
            return _without_bodies(parked.take(queue, batch))

        chosen = batches(self._chosen(Move(queue, NO_QUEUE, ids)))
        if have_ended:
            return sum(len(take(batch)) for batch in chosen)
        with unrun_calls.deletion(self._control, queue) as endings:
            return sum(endings.record(partial(take, batch)) for batch in chosen)

    def _chosen(self, move: Move) -> list[str]:
        parked = self._control.store.traffic.parked
        if move.ids is None:
            return list(parked.ids(move.source, move.limit))
        named = [id_ for id_, queue in parked.queues_of(move.ids) if queue == move.source]
        return list(named[: move.limit or None])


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

    def move(self, move: Move) -> int:
        """Publish messages; if the target refuses a batch, the scheduler sends it later."""
        count = 0
        for batch in batches(self._chosen(move.source, move.ids, move.limit)):
            count += publish_taken(self._control, self._take_out(batch, move.target))
        return count

    def park(self, move: Move, endings: Endings) -> int:
        """Park messages."""
        return self._end(self._chosen(move.source, move.ids, move.limit), move.target, endings)

    def delete(self, queue: QueueName, ids: Sequence[str] | None) -> int:
        """Delete messages."""
        if not (chosen := self._chosen(queue, ids, 0)):
            return 0
        with unrun_calls.deletion(self._control, queue) as endings:
            return self._end(chosen, None, endings)

    def _end(self, ids: Sequence[str], target: QueueName | None, endings: Endings) -> int:
        def take_out(batch: Sequence[str]) -> list[Message]:
            return [gone.message for gone in self._take_out(batch, target)]

        return sum(endings.record(partial(take_out, batch)) for batch in batches(ids))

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


IN_ORDER: tuple[type[Storage], ...] = (
    LeftMessages,
    HeldMessages,
    ParkedMessages,
    BrokerMessages,
    DelayedMessages,
)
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


def publish_stored(control: Control, messages: Sequence[Outgoing]) -> bool:
    """Publish repeats that were just written to the outbox; return whether all queues had room.

    Those for a full queue become timers. The scheduler sends others that the broker does not take.
    """
    reach("parked.taken")
    if not messages:
        return True

    reasons: Mapping[str, str] = {}
    try:
        control.broker.publish(messages)
    except PublishFailed as error:
        reasons = error.reasons
    except BrokerUnavailable:
        return True

    accepted = [sent for sent in messages if sent.message.id not in reasons]
    control.store.traffic.outbox.mark_sent(accepted)
    if full := [sent for sent in messages if reasons.get(sent.message.id) in FULL]:
        control.store.timers.adopt([structs.replace(sent, delay=FULL_PAUSE) for sent in full])
    return not full


def outdated_ids(control: Control, queue: QueueName, messages: Sequence[Message]) -> set[str]:
    """Return the calls whose messages must not return from a queue.

    Their keys were sent again since, or a copy of a message in the trash has finished its call.
    """
    retries = control.store.traffic.retries
    keyed = {message.id: message.sent_at for message in messages if message.keyed}
    outdated = retries.find_sent_again(keyed) if keyed and not is_dead(queue) else set()
    if is_trash(queue):
        outdated |= retries.find_finished([message.id for message in messages])
    return outdated


def chosen_pages(storage: Storage, move: Move) -> Iterator[list[Message]]:
    """Yield the messages of a storage that a move takes, in batches."""
    if move.ids is None and move.limit:
        pages: Iterable[list[Message]] = [storage.peek(move.source, move.limit, 0)]
    else:
        pages = storage.pages(move.source)

    named = None if move.ids is None else set(move.ids)
    chosen = (sent for page in pages for sent in page if named is None or sent.id in named)
    return map(list, batched(islice(chosen, move.limit or None), PAGE, strict=False))


def _park(control: Control, queue: QueueName, messages: list[Message]) -> list[Message]:
    control.store.traffic.parked.add([Outgoing(queue=queue, message=sent) for sent in messages])
    return messages


def _without_bodies(messages: Sequence[Message]) -> list[Message]:
    """Return messages whose inputs the records of their ends do not keep."""
    return [structs.replace(message, body=b"", content_type="") for message in messages]
