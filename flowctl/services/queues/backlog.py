"""The backlog: counts, lists, moves and ends the messages of queues.

The messages of one queue wait in several storages (`storages.py`): ready messages at the broker,
and delayed messages and held calls in the database.

Other services read and change waiting messages only through this module, so that no service misses
a storage. Calls end when their messages are deleted, and are reopened when these leave the trash.

`ids` None means all messages. Except in `peek`, `limit` 0 means no limit.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress

from msgspec import structs

from flowctl.broker.base import Depth, Envelope, QueuePosition
from flowctl.errors import NotFound, PublishFailed, StateDenied
from flowctl.model.addresses import QueueName, is_dead, is_trash, network_of, queue_of
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.networks.naming import resolve_target
from flowctl.services.control import Control
from flowctl.services.queues.storages import BrokerMessages, DelayedMessages, Storage
lazy from flowctl.services.queues import storages, unrun_calls

FULL_PAUSE = 0.5
"""Seconds between attempts at a full queue."""


def depths(control: Control, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
    """Return the depths of these queues.

    One that the broker lacks is omitted, unless messages wait for it.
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
    for kind in kinds:
        # An account that may only call reads neither held calls nor joins.
        with suppress(StateDenied):
            for name, depth in kind(control).depths(names).items():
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
    for storage in _storages(control):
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
    for storage in _storages(control):
        with _unless_stored(control, queue):
            yield from storage.pages(queue)


def locate(control: Control, call_id: str, queues: Iterable[QueueName]) -> QueuePosition | None:
    """Return where the message of a call waits in these queues.

    Returns None if it is in none, or a worker has it.
    """
    names = list(queues)
    for storage in reversed(_storages(control)):  # in the order in which a message moves
        if position := storage.locate(call_id, names):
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

    Delayed messages stay delayed.

    Raises:
        NotFound: one of the queues does not exist.
        PublishFailed: the target is full, and only some messages were moved. Those from the trash
            wait for room.
    """
    if _is_requested(control) or not _is_return(control, source, target):
        return _move(control, source, target, ids, limit)

    pages = _selected_pages(control, source, ids, limit)
    # First, so that no worker receives a message whose call counts as ended.
    returning = _returning_ids(control, source, target, pages)
    control.store.traffic.retries.restore(returning)

    try:
        return _move(control, source, target, ids, limit)
    except (NotFound, PublishFailed) as error:
        if not is_trash(source):
            raise
        if isinstance(error, NotFound) or not error.is_full:
            end_trashed(control, source)
            raise

    move_when_room(control, source, target, returning)
    return len(returning)


def move_delayed(control: Control, source: QueueName, target: QueueName) -> int:
    """Move the delayed messages of a queue; they need no room until they are due."""
    if _is_requested(control):
        return 0
    return DelayedMessages(control).move(source, target, None, 0)


def expect(control: Control, target: QueueName, messages: Iterable[Message]) -> None:
    """Count messages in their runs before they return to a queue; they may have no record."""
    outgoing = [Outgoing(queue=target, message=message) for message in messages]
    control.store.traffic.runs.expect(outgoing)


def _selected_pages(
    control: Control, queue: QueueName, ids: Sequence[str] | None, limit: int
) -> Iterable[list[Message]]:
    """Return the messages that `move` takes, in batches."""
    if ids is None:
        return [peek(control, queue, limit=limit)] if limit else browse(control, queue)
    named = set(ids)
    messages = (message for page in browse(control, queue) for message in page)
    return [[message for message in messages if message.id in named][: limit or None]]


def _returning_ids(
    control: Control, source: QueueName, target: QueueName, pages: Iterable[list[Message]]
) -> list[str]:
    """Return the IDs of messages that are about to move, and `expect` them.

    Messages whose key was sent again since are deleted instead, as are those in the trash whose
    calls a copy has finished.
    """
    ids: list[str] = []
    replaced: list[str] = []

    for page in pages:
        keyed = {message.id: message.sent_at for message in page if message.keyed}
        outdated = control.store.traffic.retries.find_sent_again(keyed) if keyed else set()
        if is_trash(source):
            outdated |= control.store.traffic.retries.find_finished(
                [message.id for message in page]
            )

        returning = [message for message in page if message.id not in outdated]
        expect(control, target, returning)
        ids += [message.id for message in returning]
        # An ID for each copy, because a broker removes only one message for it.
        replaced += [message.id for message in page if message.id in outdated]

    if replaced:
        delete(control, source, replaced)
    return ids


def wait_for_room(control: Control, refused: Sequence[Outgoing]) -> None:
    """Store messages that a full queue has refused as timers, which fire until it accepts them."""
    control.store.timers.add([structs.replace(sent, delay=FULL_PAUSE) for sent in refused])


def move_when_room(
    control: Control, source: QueueName, target: QueueName, ids: Collection[str]
) -> None:
    """Move messages to a queue that is full; see `wait_for_room`."""
    named = set(ids)
    refused = [
        Outgoing(queue=target, message=message).as_repeat()
        for page in control.broker.browse(source)
        for message in page
        if message.id in named
    ]
    wait_for_room(control, refused)
    for outgoing in refused:
        control.broker.remove(source, outgoing.message.id)
    control.store.timers.move(source, target, ids=sorted(named))


def _is_return(control: Control, source: QueueName, target: QueueName) -> bool:
    """Return whether messages move from the trash or a queue without a consumer, to wait again."""
    if is_trash(target) or is_dead(source) or is_dead(target):
        return False
    flows = control.store.flows
    network = network_of(source)
    consumed = {socket.queue for socket in flows.sockets(network)}
    consumed |= {plug.queue for plug in flows.plugs(network)}
    return source not in consumed


def _move(
    control: Control, source: QueueName, target: QueueName, ids: Sequence[str] | None, limit: int
) -> int:
    count = 0
    for storage in _storages(control):
        with _unless_stored(control, source, has_found=count > 0):
            count += storage.move(source, target, ids, limit - count if limit else 0)
        if limit and count >= limit:
            break
    return count


def end_trashed(control: Control, trash: QueueName) -> None:
    """End the calls of the messages that were moved to a queue of the trash."""
    if not _is_requested(control):
        unrun_calls.end_purged(control, trash, browse(control, trash))


def delete(control: Control, queue: QueueName, ids: Sequence[str] | None = None) -> int:
    """Delete all messages of a queue, or those named, and return their number.

    Raises:
        NotFound: there is no such queue.
    """
    count = 0
    # Against the order of running: a message that moves on meanwhile is found in its next storage.
    for storage in reversed(_storages(control)):
        with _unless_stored(control, queue, has_found=count > 0):
            count += storage.delete(queue, ids)
    return count


def forget_letter(control: Control, dead: QueueName, call_id: str, copies: int) -> None:
    """Delete the dead letter of a call that the caller has ended, or has sent again.

    Count its `copies` before the call is sent: a new failure adds a dead letter that must stay.
    """
    for _ in range(max(copies, 1)):
        control.broker.remove(dead, call_id)


def delete_queues(control: Control, queues: Iterable[QueueName]) -> int:
    """Delete queues with their messages; return how many there were."""
    names = list(queues)
    count = control.broker.delete_all(names)
    for storage in _storages(control):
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


def _storages(control: Control) -> list[Storage]:
    if _is_requested(control):
        return [storages.RequestedMessages(control)]
    return [kind(control) for kind in storages.IN_ORDER]


def _is_requested(control: Control) -> bool:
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
