"""The content of queues as users see it: held calls, the messages at the broker, and the delayed ones.

The functions are those of `Broker`. For accounts that may only publish, the scheduler calls them.
Calls end when their messages are deleted, and are reopened when these return from the trash.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager

from msgspec import structs

from flowctl.broker.base import Depth
from flowctl.errors import NotFound, PublishFailed
from flowctl.model.calls.messages import Message
from flowctl.model.networks.naming import DEAD, is_trash
from flowctl.services.control import Control
from flowctl.services.queues import held_calls, unrun_calls

PAGE = 500
"""Delayed messages that are read at once."""


def depths(control: Control, queues: Iterable[str]) -> dict[str, Depth]:
    """Return the depths of these queues, with `delayed` and `held`; missing queues without either are omitted."""
    names = list(queues)
    # In the order in which a message moves, so that it is seldom missed on its way.
    delayed = control.store.timers.counts(names)
    found = control.broker.depth(names)
    for name, count in delayed.items():
        depth = found.get(name, Depth())
        found[name] = structs.replace(depth, delayed=depth.delayed + count)
    for name, (held, running) in control.store.traffic.held.depths(names).items():
        depth = found.get(name, Depth())
        found[name] = structs.replace(depth, held=held, unacked=depth.unacked + running)
    return found


def peek(control: Control, queue: str, *, limit: int = 50, offset: int = 0) -> list[Message]:
    """Return held and then ready messages, oldest first, and then delayed ones by their due time.

    Raises:
        NotFound: there is no such queue.
    """
    count = (
        0
        if _is_requested(control)
        else control.store.traffic.held.depths([queue]).get(queue, (0,))[0]
    )
    held = held_calls.peek(control, queue, limit, offset) if offset < count else []
    if len(held) >= limit:
        return held
    return held + _peek_queued(control, queue, limit - len(held), max(0, offset - count))


def _peek_queued(control: Control, queue: str, limit: int, offset: int) -> list[Message]:
    found: list[Message] = []
    with _unless_only_delayed(control, queue):
        found = control.broker.peek(queue, limit=limit, offset=offset)
    if len(found) >= limit or _is_requested(control):
        return found
    skipped = 0
    if offset and not found:
        skipped = max(0, offset - control.broker.depth([queue]).get(queue, Depth()).ready)
    return found + control.store.timers.messages(queue, limit - len(found), skipped)


def browse(control: Control, queue: str) -> Iterator[list[Message]]:
    """Yield all messages in batches, in the order of `peek`.

    Raises:
        NotFound: there is no such queue.
    """
    if not _is_requested(control):
        yield from held_calls.pages(control, queue)
    yield from _browse_queued(control, queue)


def _browse_queued(control: Control, queue: str) -> Iterator[list[Message]]:
    with _unless_only_delayed(control, queue):
        yield from control.broker.browse(queue)
    if not _is_requested(control):
        yield from control.store.timers.pages(queue, PAGE)


def move(
    control: Control, source: str, target: str, *, ids: Sequence[str] | None = None, limit: int = 0
) -> int:
    """Move messages (all, the first `limit`, or those named) and return how many; delayed ones stay delayed.

    Raises:
        NotFound: one of the queues does not exist.
        PublishFailed: the target is full; only some messages were moved.
    """
    if _is_requested(control) or not _is_return(control, source, target):
        return _move(control, source, target, ids, limit)
    # First, so that no worker receives a message whose call counts as ended.
    pages = [peek(control, source, limit=limit)] if limit else browse(control, source)
    control.store.traffic.retries.restore(ids or [message.id for page in pages for message in page])
    try:
        return _move(control, source, target, ids, limit)
    except (NotFound, PublishFailed):
        if is_trash(source):
            end_trashed(control, source)
        raise


def _is_return(control: Control, source: str, target: str) -> bool:
    """Return whether messages move from the trash, or from a queue without a consumer, to wait again."""
    if is_trash(target) or source.endswith(DEAD) or target.endswith(DEAD):
        return False
    flows, network = control.store.flows, source.partition(".")[0]
    consumed = [socket.queue for socket in flows.sockets(network)] + [
        plug.queue for plug in flows.plugs(network)
    ]
    return source not in consumed


def end_trashed(control: Control, trash: str) -> None:
    """End the calls of the messages that were moved to a queue of the trash."""
    if not _is_requested(control):
        unrun_calls.end_purged(control, trash, browse(control, trash))


def _move(control: Control, source: str, target: str, ids: Sequence[str] | None, limit: int) -> int:
    count = 0 if _is_requested(control) else held_calls.move(control, source, target, ids, limit)
    if limit and count >= limit:
        return count
    with _unless_only_delayed(control, source):
        count += control.broker.move(source, target, ids=ids, limit=limit and limit - count)
    if (limit and count >= limit) or _is_requested(control):
        return count
    left = limit - count if limit else 0
    return count + control.store.timers.move(source, target, ids=ids, limit=left)


def purge(control: Control, queue: str) -> int:
    """Delete all held, ready and delayed messages and return their number.

    Raises:
        NotFound: there is no such queue.
    """
    count, found = 0, _without_bodies(control, queue)
    with _unless_only_delayed(control, queue):
        count = control.broker.purge(queue)
    count += _remove_delayed(control, queue)
    # Workers may have received the first ones meanwhile.
    unrun_calls.end_purged(control, queue, [found[max(0, len(found) - count) :]])
    return count + _remove_held(control, queue)


def remove(control: Control, queue: str, ids: Sequence[str]) -> int:
    """Delete single messages and return how many there were.

    Raises:
        NotFound: there is no such queue.
    """
    removed, found = [], _without_bodies(control, queue)
    with _unless_only_delayed(control, queue):
        removed = [message_id for message_id in ids if control.broker.remove(queue, message_id)]
    count = len(removed) + _remove_delayed(control, queue, ids)
    ready, named = set(removed), set(ids)
    gone = [
        message for message in found if message.id in (named if message.delayed_until else ready)
    ]
    unrun_calls.end_purged(control, queue, [gone])
    return count + _remove_held(control, queue, ids)


def delete_all(control: Control, queues: Iterable[str]) -> int:
    """Delete queues with their messages; return how many there were."""
    names = list(queues)
    count = control.broker.delete_all(names)
    for name in control.store.timers.counts(names):
        _remove_delayed(control, name)
    return count


def _without_bodies(control: Control, queue: str) -> list[Message]:
    """Return the messages whose calls end if they are deleted from a queue; those in the trash have ended."""
    if _is_requested(control) or is_trash(queue):
        return []
    pages = _browse_queued(control, queue)
    return [
        structs.replace(message, body=b"", content_type="") for page in pages for message in page
    ]


def _remove_delayed(control: Control, queue: str, ids: Sequence[str] | None = None) -> int:
    return 0 if _is_requested(control) else control.store.timers.remove(queue, ids)


def _remove_held(control: Control, queue: str, ids: Sequence[str] | None = None) -> int:
    return 0 if _is_requested(control) else held_calls.delete(control, queue, ids)


def _is_requested(control: Control) -> bool:
    """Return whether the broker passes requests to the scheduler, whose answers include delayed messages."""
    return bool(getattr(control.broker, "is_requested", False))


@contextmanager
def _unless_only_delayed(control: Control, queue: str) -> Iterator[None]:
    """Ignore that the broker lacks a queue if messages are delayed for it."""
    try:
        yield
    except NotFound as error:
        if error.name != queue or not control.store.timers.counts([queue]):
            raise
