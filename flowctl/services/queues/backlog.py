"""The backlog: counts, lists, moves and ends the messages of queues.

The messages of one queue wait in several storages (`storages.py`): ready messages at the broker,
and delayed messages, held calls and parked messages in the database. Dead letters and the trash
are never at the broker.

Other services read and change waiting messages only through this module, so that no service misses
a storage. Calls end when their messages are deleted, and are reopened when these leave the trash.

`ids` None means all messages. Except in `peek`, `limit` 0 means no limit.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from flowctl.broker.base import Depth, Envelope, QueuePosition
from flowctl.errors import NotFound, PublishFailed, StateDenied
from flowctl.model.addresses import QueueName, is_parked, network_of, queue_of
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.networks.naming import resolve_target
from flowctl.services.control import Control
from flowctl.services.queues.storages import FULL_PAUSE as FULL_PAUSE
from flowctl.services.queues.storages import (
    BrokerMessages,
    DelayedMessages,
    Move,
    ParkedMessages,
    Storage,
)
lazy from flowctl.services.queues import storages, unrun_calls

_WITH_PARKED = (ParkedMessages, DelayedMessages)
"""The storages of the queues that `is_parked`; delayed messages in the trash stay timers."""


def depths(control: Control, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
    """Return the depths of these queues.

    One that the broker lacks is omitted, unless messages wait for it or it is for dead letters.
    """
    # In the order in which a message moves, so that it is seldom missed on its way.
    return _sum_depths(control, queues, reversed(storages.IN_ORDER))


def due_depths(control: Control, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
    """Return the same without timers, of which there may be millions; for those who count often."""
    kinds = (kind for kind in reversed(storages.IN_ORDER) if kind is not DelayedMessages)
    return _sum_depths(control, queues, kinds)


def _sum_depths(
    control: Control, queues: Iterable[QueueName], kinds: Iterable[type[Storage]]
) -> dict[QueueName, Depth]:
    names = list(queues)
    totals: dict[QueueName, Depth] = {}
    if not names:
        return totals
    live = [name for name in names if not is_parked(name)]
    for kind in kinds:
        if not (stored := names if kind in _WITH_PARKED else live):
            continue
        # An account that may only call reads neither held calls nor joins.
        with suppress(StateDenied):
            for name, depth in kind(control).depths(stored).items():
                totals[name] = totals[name] + depth if name in totals else depth
    return totals


def count_left_by_removal(control: Control, queues: Iterable[QueueName]) -> dict[QueueName, int]:
    """Return how many messages stay in each of these queues if their sockets and plugs go."""
    names = list(queues)
    counts = control.store.traffic.left_values.count_if_removed(names)
    removed = set(names)
    staying = {
        plug.queue
        for plug in control.store.flows.plugs()
        if queue_of(*resolve_target(plug.network, plug.spec)) not in removed
    }
    for name, depth in depths(control, names).items():
        # A held call has arrived at its socket, and no longer needs its plug.
        left = depth.total - depth.held if name in staying else depth.total
        counts[name] = counts.get(name, 0) + left
    return {name: count for name, count in sorted(counts.items()) if count}


def peek(control: Control, queue: QueueName, *, limit: int = 50, offset: int = 0) -> list[Message]:
    """Return held and then ready messages, oldest first, and then delayed ones by their due time.

    Raises:
        NotFound: there is no such queue.
    """
    messages: list[Message] = []
    for storage in _storages_to_read(control, [queue]):
        of_storage: list[Message] = []
        with _unless_stored(control, queue):
            of_storage = storage.peek(queue, limit - len(messages), offset)
        messages += of_storage
        if len(messages) >= limit:
            break
        offset = max(0, offset - storage.count(queue)) if offset and not of_storage else 0
    return messages


def newest(control: Control, queue: QueueName, limit: int) -> list[Envelope] | None:
    """Return the last messages at the broker; None if it cannot read them without side effects."""
    return control.broker.newest(queue, limit)


def sample(control: Control, queue: QueueName, limit: int) -> list[Message] | None:
    """Return messages from all over a queue of the broker; None where `newest` returns it."""
    return control.broker.sample(queue, limit)


def browse(control: Control, queue: QueueName) -> Iterator[list[Message]]:
    """Yield all messages in batches, in the order of `peek`.

    Raises:
        NotFound: there is no such queue.
    """
    for storage in _storages_to_read(control, [queue]):
        with _unless_stored(control, queue):
            yield from storage.pages(queue)


def browse_held_and_delayed(control: Control, queue: QueueName) -> Iterator[list[Message]]:
    """Yield those of the messages of `browse` that are neither ready nor parked."""
    for kind in (storages.LeftMessages, storages.HeldMessages, DelayedMessages):
        yield from kind(control).pages(queue)


def locate(control: Control, call_id: str, queues: Iterable[QueueName]) -> QueuePosition | None:
    """Return where the message of a call waits in these queues.

    Returns None if it is in none, or a worker has it.
    """
    names = list(queues)
    live = [name for name in names if not is_parked(name)]
    # In the order in which a message moves.
    for storage in reversed(_storages_to_read(control, names)):
        if position := storage.locate(call_id, live if type(storage) is BrokerMessages else names):
            return position
    return None


def locate_envelope(
    control: Control, call_id: str, queues: Iterable[QueueName]
) -> tuple[QueueName, Envelope] | None:
    """Return the queue of a message at the broker, and what `newest` shows of that message."""
    position = control.broker.locate(call_id, queues)
    if position is None:
        return None
    sent = position.message
    return position.queue, Envelope(sent.run_id, sent.parent, sent.sent_at, position.delivered)


def move(
    control: Control,
    source: QueueName,
    target: QueueName,
    *,
    ids: Sequence[str] | None = None,
    limit: int = 0,
) -> int:
    """Move messages (all, the first `limit`, or those named) and return how many.

    Delayed messages stay delayed. Calls end when their messages move to the trash.

    Raises:
        NotFound: one of the queues does not exist.
        PublishFailed: the target is full, and only some messages were moved. Parked messages
            wait for room.
    """
    chosen = Move(source, target, ids, limit)
    if is_requested(control):
        return storages.RequestedMessages(control).move(chosen)

    if is_parked(target):
        with unrun_calls.Endings(control, target) as endings:
            return _move(control, chosen, lambda storage, part: storage.park(part, endings))

    if _has_consumer(control, source):
        return _move(control, chosen, lambda storage, part: storage.move(part))
    return _move(control, chosen, partial(_bring_back, control))


def unpark(control: Control, queue: QueueName) -> int:
    """Send the parked messages of a queue that has a consumer again; return their number."""
    return ParkedMessages(control).move(Move(queue, queue))


def move_delayed(control: Control, source: QueueName, target: QueueName) -> int:
    """Move the delayed messages of a queue; they need no room until they are due."""
    if is_requested(control):
        return 0
    return DelayedMessages(control).move(Move(source, target))


def expect(control: Control, target: QueueName, messages: Iterable[Message]) -> None:
    """Count messages in their runs before they return to a queue; they may have no record."""
    outgoing = [Outgoing(queue=target, message=message) for message in messages]
    control.store.traffic.runs.expect(outgoing)


def _bring_back(control: Control, storage: Storage, chosen: Move) -> int:
    """Move messages whose calls may have ended, to wait again.

    Those that `outdated_ids` names are deleted instead.
    """
    if isinstance(storage, ParkedMessages):
        return storage.move(chosen)

    replaced: list[str] = []
    for page in storages.chosen_pages(storage, chosen):
        outdated = storages.outdated_ids(control, chosen.source, page)
        replaced += outdated
        returning = [message for message in page if message.id not in outdated]

        # First, so that no worker receives a message whose call counts as ended.
        expect(control, chosen.target, returning)
        control.store.traffic.retries.restore([message.id for message in returning])

    if replaced:
        storage.delete(chosen.source, replaced)
    return storage.move(chosen)


def _has_consumer(control: Control, queue: QueueName) -> bool:
    if is_parked(queue):
        return False
    flows = control.store.flows
    network = network_of(queue)
    consumed = {socket.queue for socket in flows.sockets(network)}
    consumed |= {plug.queue for plug in flows.plugs(network)}
    return queue in consumed


def _move(control: Control, chosen: Move, move_from: Callable[[Storage, Move], int]) -> int:
    source, _, _, limit = chosen
    count = 0
    for storage in _storages(control, [source]):
        with _unless_stored(control, source, has_found=count > 0):
            count += move_from(storage, chosen._replace(limit=limit and limit - count))
        if limit and count >= limit:
            break
    return count


def delete(control: Control, queue: QueueName, ids: Sequence[str] | None = None) -> int:
    """Delete all messages of a queue, or those named, and return their number.

    Raises:
        NotFound: there is no such queue.
    """
    count = 0
    # Against the order of running: a message that moves on meanwhile is found in its next storage.
    for storage in reversed(_storages(control, [queue])):
        with _unless_stored(control, queue, has_found=count > 0):
            count += storage.delete(queue, ids)
    return count


def delete_queues(control: Control, queues: Iterable[QueueName]) -> int:
    """Delete queues with their messages; return how many there were."""
    names = list(queues)
    count = control.broker.delete_all(names)
    for storage in _storages(control, names):
        if not isinstance(storage, BrokerMessages):
            for name in storage.depths(names):
                storage.delete(name, None)
    return count


def delete_used_values(control: Control, sockets: Sequence[QueueName]) -> None:
    """Delete the values that `latest` joins of removed sockets would reuse if these returned."""
    control.store.traffic.left_values.delete_used(sockets)


def handle_late_arrivals(control: Control, queues: Iterable[QueueName]) -> None:
    """Handle what workers stored after these queues lost their consumer.

    It is treated like what was there at the removal.
    """
    traffic = control.store.traffic
    names = list(queues)
    for socket in traffic.left_values.count_if_removed(names):
        traffic.left_values.end_late(socket)
    if with_held := list(traffic.held.depths(names)):
        traffic.held.detach_from_plugs(with_held)


def release_held(control: Control, ids: Sequence[str]) -> int:
    """Return held calls to their queues, and return their number.

    The scheduler sends those that do not fit.
    """
    count = 0
    for batch in storages.batches(ids):
        messages = control.store.traffic.waits.take_out(batch)
        count += len(messages)
        with suppress(PublishFailed):
            storages.publish_taken(control, messages)
    return count


def _storages(control: Control, queues: Sequence[QueueName]) -> list[Storage]:
    """Return the storages in which the messages of these queues are changed."""
    if is_requested(control):
        return [storages.RequestedMessages(control)]
    kinds = _WITH_PARKED if all(map(is_parked, queues)) else storages.IN_ORDER
    return [kind(control) for kind in kinds]


def _storages_to_read(control: Control, queues: Sequence[QueueName]) -> list[Storage]:
    """Return the same for reading; no account needs the scheduler to read parked queues."""
    if all(map(is_parked, queues)):
        return [kind(control) for kind in _WITH_PARKED]
    return _storages(control, queues)


def is_requested(control: Control) -> bool:
    """Return whether the broker passes requests to the scheduler, which reads all storages."""
    return bool(getattr(control.broker, "is_requested", False))


@contextmanager
def _unless_stored(
    control: Control, queue: QueueName, *, has_found: bool = False
) -> Iterator[None]:
    """Ignore that the broker lacks a queue if the database has, or just had, messages for it."""
    try:
        yield
    except NotFound as error:
        if error.name != queue or not (has_found or depths(control, [queue])):
            raise
