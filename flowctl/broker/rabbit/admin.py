"""Administration of queues, as scripts that run on separate channels (`channel_script.py`)."""

from collections import deque
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import Future
from itertools import islice
from typing import Any

from pika.exceptions import ChannelClosedByBroker

from flowctl.broker.base import Depth
from flowctl.broker.rabbit.amqp.codec import Delivered
from flowctl.broker.rabbit.arguments import refusal
from flowctl.broker.rabbit.channel_script import Script, Step, passive, passives
from flowctl.broker.rabbit.connection import is_missing
from flowctl.broker.rabbit.ownership import is_foreign
from flowctl.broker.rabbit.queue_reader import (
    MAX_FETCHED,
    QueueReader,
    depth_of,
    first_messages,
    on_queue,
)
from flowctl.broker.rabbit.read import readable_message
from flowctl.errors import NotFound, PublishFailed
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Message

CHUNK = 200
"""Messages in the first fetch, when their size is unknown."""
MOVED_BYTES = 16_000_000
"""Approximate bytes that are moved between two confirms."""
MOST_QUERIED = 64
"""Maximum queues whose lengths are requested in one write."""
Forward = Callable[[Sequence[Delivered]], Future[None]]
"""Publishes fetched messages to another queue; the future ends when all are confirmed."""


def name_of(raw: Delivered) -> str:
    """Return the id of a message, or a temporary one if it has none."""
    return str(raw.properties.get("message_id") or f"#{raw.number}")


def depths(queues: Iterable[QueueName]) -> Script[dict[QueueName, Depth]]:
    """Return the ready messages and consumers of these queues."""
    by_queue: dict[QueueName, Depth] = {}
    left = deque(queues)
    size = 1

    def note(frame: Any) -> None:
        ok = frame.method
        by_queue[left.popleft()] = Depth(
            ready=int(ok.message_count), consumers=int(ok.consumer_count)
        )

    while left:
        names = list(islice(left, size))
        size = min(MOST_QUERIED, 4 * size)
        try:
            if len(names) > 1:
                yield passives(names, note)
            else:
                note(*(yield passive(names[0])))
        except ChannelClosedByBroker as error:
            size = 1  # only the refusal of a single request shows which queue it means
            if len(names) > 1:
                continue
            if not is_missing(error):
                raise refusal(names[0], error.reply_code, error.reply_text) from error
            left.popleft()
    return by_queue


def peek(queue: QueueName, limit: int, offset: int) -> Script[list[Message]]:
    """Read ready messages and return them to the queue."""
    ready = (yield from depth_of(queue)).ready
    if ready <= offset or limit <= 0:
        return []
    held = yield from first_messages(queue, min(limit + offset, ready))
    return [readable_message(raw.properties, raw.body) for raw in held[offset : offset + limit]]


def purge(queue: QueueName) -> Script[int]:
    """Remove all ready messages."""
    (frame,) = yield from on_queue(
        queue, lambda channel, callback: channel.queue_purge(queue, callback=callback)
    )
    return int(frame.method.message_count)


def delete(queue: QueueName, *, if_empty: bool) -> Script[bool]:
    """Delete a queue, and return whether it was deleted.

    It is not if it is missing or another application's, or if it has ready messages and `if_empty`
    is set.

    Quorum queues do not support `if-empty` (the broker would close the connection), so the depth is
    read first; a message that arrives in between is lost with the queue.
    """
    try:
        ready = (yield from depth_of(queue)).ready
    except NotFound:
        return False
    if (ready and if_empty) or (yield from is_foreign(queue)):
        return False
    yield lambda channel, callback: channel.queue_delete(queue, callback=callback)
    return True


def remove(queue: QueueName, message_id: str) -> Script[bool]:
    """Remove the first ready message with that id; those before it are held and returned."""
    ready = (yield from depth_of(queue)).ready
    reader = QueueReader(queue)
    matches: list[Delivered] = []
    while not matches and ready > 0 and (fresh := (yield from reader.fetch(min(CHUNK, ready)))):
        ready -= len(fresh)
        matches = [raw for raw in fresh if name_of(raw) == message_id]

    yield from reader.acknowledge(matches[:1])
    yield from reader.give_back()
    return bool(matches)


def move(
    source: QueueName, forward: Forward, ids: Collection[str] | None, limit: int
) -> Script[int]:
    """Publish ready messages to another queue and delete each when it is confirmed there."""
    ready = (yield from depth_of(source)).ready
    remaining = min(limit or ready, ready)
    unseen = set(ids or ())  # a set, because an ID may be in the queue twice
    moved = looked_at = 0
    chunk = CHUNK
    reader = QueueReader(source)
    failure: BaseException | None = None
    while moved < remaining and looked_at < ready and failure is None:
        if ids is not None and not unseen:
            break
        most = remaining - moved if ids is None else ready - looked_at
        fresh = yield from reader.fetch(min(chunk, most))
        if not fresh:
            break
        chunk = chunk_after(sum(len(raw.body) for raw in fresh) / len(fresh))
        looked_at += len(fresh)
        chosen = [raw for raw in fresh if ids is None or name_of(raw) in ids][: remaining - moved]
        unseen.difference_update(name_of(raw) for raw in chosen)
        confirmed, failure = yield from _forward(chosen, forward)
        yield from reader.acknowledge(confirmed)
        moved += len(confirmed)

    yield from reader.give_back()
    if failure is not None:
        raise failure
    return moved


def drain(queue: QueueName, keep: Forward, ids: Collection[str] | None, limit: int) -> Script[int]:
    """Do as `move`, unless another application has taken the name of a former queue."""
    if not (yield from depth_of(queue)).ready or (yield from is_foreign(queue)):
        return 0
    return (yield from move(queue, keep, ids, limit))


def chunk_after(size: float) -> int:
    """Return how many messages of this average size are moved between two confirms.

    >>> chunk_after(100), chunk_after(100_000), chunk_after(50_000_000)
    (2000, 160, 1)
    """
    return max(1, min(MAX_FETCHED, int(MOVED_BYTES / max(1.0, size))))


def _forward(
    chosen: Sequence[Delivered], forward: Forward
) -> Script[tuple[list[Delivered], BaseException | None]]:
    """Forward messages; return the confirmed ones, and the error for the others."""
    if not chosen:
        return [], None
    sent = forward(chosen)
    yield _until(sent)
    error = sent.exception()
    if error is not None and not isinstance(error, PublishFailed):
        return [], error  # the caller first gives the messages back, in their order
    refused = error.reasons if error is not None else {}
    return [raw for raw in chosen if name_of(raw) not in refused], error


def _until(future: Future[None]) -> Step:
    """Wait until `future` is done and continue in the loop's thread."""

    def step(channel: Any, callback: Callable[..., None]) -> None:
        io = channel.connection.ioloop
        future.add_done_callback(lambda _: io.add_callback(callback))

    return step
