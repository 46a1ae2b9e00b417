"""The queues of a local run: the part of `Broker` for senders, scheduler and queue operations."""

from bisect import insort
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from itertools import count, islice
from math import inf
from typing import NamedTuple

from msgspec import structs

from agentd.local.simulated_clock import SimulatedClock
from flowctl.broker.base import Depth, Envelope, QueuePosition, QueueSpec
from flowctl.broker.properties import encode_all, to_properties
from flowctl.errors import NotFound, PublishFailed
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Message, Outgoing, rank_of


class Queued(NamedTuple):
    """A message in a queue. The first two fields give the order of delivery."""

    rank: int
    number: int
    expires: float
    """The end of the `ttl` of its queue, in skipped seconds."""
    message: Message


class MemoryBroker:
    """Keeps priorities, `ttl` and `max_length`; `Broker` documents the methods.

    A queue exists from its first use.
    """

    def __init__(self, clock: SimulatedClock) -> None:
        self._clock = clock
        self._specs: dict[QueueName, QueueSpec] = {}
        self._filled: dict[QueueName, deque[Queued]] = {}
        self._refused: dict[QueueName, deque[Message]] = {}
        """The outputs of workers that wait for room in a full queue."""
        self._numbers = count()
        self.default_ranks: dict[QueueName, int] = {}
        """The rank of the messages without a priority, by queue."""

    # Workers and the scheduler

    def first_messages(self, queues: Mapping[QueueName, object]) -> dict[QueueName, Queued]:
        """Return the next message of each of these queues that has one."""
        return {name: queue[0] for name, queue in self._filled.items() if name in queues}

    def take(self, queue: QueueName) -> Message:
        """Remove and return the next message of a queue."""
        message = self._filled[queue].popleft().message
        if not self._filled[queue]:
            del self._filled[queue]
        self._fill(queue)
        return message

    def publish_when_room(self, messages: Iterable[Outgoing]) -> None:
        """Publish as a worker does: messages for a full queue wait until it has room."""
        for outgoing in messages:
            self._refused.setdefault(outgoing.queue, deque()).append(outgoing.message)
            self._fill(outgoing.queue)

    def requeue(self, delivered: Outgoing) -> None:
        """Return a message whose acknowledgement was lost, also to a full queue."""
        self._append(delivered.queue, delivered.as_repeat().message)

    def _fill(self, queue: QueueName) -> None:
        waiting = self._refused.get(queue)
        while waiting and self._has_room(queue):
            self._append(queue, waiting.popleft())

    def _has_room(self, queue: QueueName) -> bool:
        most = self._specs[queue].max_length if queue in self._specs else 0
        return not most or len(self._filled.get(queue, ())) < most

    def expire(self) -> list[QueueName]:
        """Turn messages whose `ttl` is over into dead letters; return their new queues."""
        filled: set[QueueName] = set()
        for spec in self._expiring():
            late = [
                queued
                for queued in self._filled[spec.name]
                if queued.expires <= self._clock.skipped
            ]
            for queued in self._extract(spec.name, {queued.number for queued in late}):
                letter = structs.replace(queued.message, reason="expired", origin=spec.name)
                self._append(spec.dead_letter, letter)
                filled.add(spec.dead_letter)
        return sorted(filled)

    def seconds_to_expiry(self) -> float:
        """Return the seconds until the `ttl` of a message ends; infinity if none has one."""
        ends = (queued.expires for spec in self._expiring() for queued in self._filled[spec.name])
        return min(ends, default=inf) - self._clock.skipped

    def _expiring(self) -> list[QueueSpec]:
        return [self._specs[name] for name in self._filled if self._specs[name].ttl]

    # Broker

    def declare(self, queues: Iterable[QueueSpec]) -> None:
        """Set the limits of queues."""
        self._specs |= {spec.name: spec for spec in queues}

    def publish(self, messages: Sequence[Outgoing], *, timeout: float = 0.0) -> None:
        """Add messages to their queues, except those that a broker refuses."""
        _, reasons = encode_all(messages, lambda outgoing: to_properties(outgoing.message))
        for outgoing in messages:
            if not self._has_room(outgoing.queue):
                reasons[outgoing.message.id] = "full"
            if outgoing.message.id not in reasons:
                self._append(outgoing.queue, outgoing.message)
        if reasons:
            raise PublishFailed(reasons)

    def publish_soon(self, messages: Sequence[Outgoing]) -> Future[None]:
        """Publish at once."""
        future: Future[None] = Future()
        try:
            self.publish(messages)
        except PublishFailed as error:
            future.set_exception(error)
        else:
            future.set_result(None)
        return future

    def send_replies(self, answers: Sequence[Outgoing]) -> None:
        """Drop replies: the senders of a local run read the records."""

    def block_reason(self) -> str:
        """Return no reason."""
        return ""

    def depth(self, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
        """Return the depths of the queues that exist."""
        known = (name for name in queues if name in self._specs)
        return {name: Depth(ready=len(self._filled.get(name, ()))) for name in known}

    def queues(self) -> list[QueueName]:
        """Return the names of all queues."""
        return sorted(self._specs)

    def peek(self, queue: QueueName, *, limit: int = 50, offset: int = 0) -> list[Message]:
        """Return messages in the order of delivery."""
        return [queued.message for queued in islice(self._items(queue), offset, offset + limit)]

    def newest(self, queue: QueueName, limit: int) -> list[Envelope] | None:
        """Return the last messages."""
        last = islice(reversed(self._filled.get(queue, ())), limit)
        messages = (queued.message for queued in last)
        return [Envelope(sent.run_id, sent.parent, sent.sent_at) for sent in messages]

    def sample(self, queue: QueueName, limit: int) -> list[Message] | None:
        """Return messages at equal distances."""
        waiting = self._filled.get(queue, ())
        step = len(waiting) // limit + 1
        return [queued.message for queued in islice(waiting, 0, None, step)]

    def browse(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield all messages of a queue."""
        if messages := [queued.message for queued in self._items(queue)]:
            yield messages

    def locate(self, message_id: str, queues: Iterable[QueueName]) -> QueuePosition | None:
        """Return where a message is."""
        for queue in queues:
            for ahead, queued in enumerate(self._filled.get(queue, ())):
                if queued.message.id == message_id:
                    return QueuePosition(queue=queue, message=queued.message, ahead=ahead)
        return None

    def purge(self, queue: QueueName) -> int:
        """Remove all messages of a queue."""
        return len(self._extract(queue, {queued.number for queued in self._items(queue)}))

    def remove(self, queue: QueueName, message_id: str) -> bool:
        """Remove one message."""
        numbers = [
            queued.number for queued in self._items(queue) if queued.message.id == message_id
        ]
        return bool(self._extract(queue, set(numbers[:1])))

    def move(
        self,
        source: QueueName,
        target: QueueName,
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Move messages; they arrive as repeats."""
        moved: set[int] = set()
        try:
            for queued in self._choose(source, ids, limit):
                self.publish([Outgoing(queue=target, message=queued.message).as_repeat()])
                moved.add(queued.number)
        finally:
            self._extract(source, moved)
        return len(moved)

    def drain(
        self,
        queue: QueueName,
        keep: Callable[[list[Message]], None],
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Pass messages to `keep`, and remove them."""
        chosen = self._choose(queue, ids, limit)
        if chosen:
            keep([queued.message for queued in chosen])
        return len(self._extract(queue, {queued.number for queued in chosen}))

    def _choose(self, queue: QueueName, ids: Sequence[str] | None, limit: int) -> list[Queued]:
        named = None if ids is None else set(ids)
        chosen = (one for one in self._items(queue) if named is None or one.message.id in named)
        return list(islice(chosen, limit or None))

    def close(self) -> None:
        """Do nothing."""

    def _items(self, queue: QueueName) -> Sequence[Queued]:
        if queue not in self._specs:
            raise NotFound("queue", queue)
        return self._filled.get(queue, ())

    def _append(self, queue: QueueName, message: Message) -> None:
        if queue not in self._specs:
            self._specs[queue] = QueueSpec(name=queue)
        rank = rank_of(message.priority)
        if not message.priority:
            rank = self.default_ranks.get(queue, rank)
        expires = self._clock.skipped + (self._specs[queue].ttl or inf)
        queued = Queued(rank, next(self._numbers), expires, message)
        entries = self._filled.setdefault(queue, deque())
        if entries and queued < entries[-1]:
            insort(entries, queued)
        else:
            entries.append(queued)

    def _extract(self, queue: QueueName, numbers: set[int]) -> list[Queued]:
        """Remove and return messages by their numbers."""
        entries = self._filled.pop(queue, deque())
        if kept := deque(queued for queued in entries if queued.number not in numbers):
            self._filled[queue] = kept
        self._fill(queue)
        return [queued for queued in entries if queued.number in numbers]
