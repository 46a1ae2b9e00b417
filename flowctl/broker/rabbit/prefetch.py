"""Prefetch per queue, made of several consumers.

RabbitMQ reads the prefetch when a consumer starts and applies it per consumer. So the prefetch of a
queue is the sum over several consumers: to increase it, another one is started; to reduce it, some
are cancelled, and their deliveries stay valid and count. So a worker with long calls never holds
messages that others could process, however its prefetch changes.

A worker whose executors are all busy wants no message, but would pay two replicated writes for each
of its queues if it cancelled all consumers. So it cancels one when it delivers (`while_busy`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from typing import Any, Protocol

from flowctl.broker.rabbit.channel_script import ignore_delivery
from flowctl.model.addresses import NO_QUEUE, QueueName

LONGEST_NAME = 240
"""Maximum bytes of a subscription's name in its consumer tags: AMQP allows 255 with the number."""
MAX_CONSUMERS = 8
"""Maximum consumers of one queue; if more are needed, small ones are cancelled first."""
MAX_PREFETCH = 2000
"""Maximum prefetch of one consumer: quorum queues may not grant more."""
MAX_UNWANTED = 16
"""Most messages that a queue may deliver to a busy worker, which returns them."""


class UnackedCounts(Protocol):
    """Counts of unsettled deliveries."""

    per_queue: Counter[QueueName]
    per_consumer: Counter[str]


class QueueConsumers:
    """The consumers of one queue."""

    __slots__ = ("active", "ending", "is_looked_up", "is_reported", "parts", "queue")

    def __init__(self, queue: QueueName) -> None:
        self.queue = queue
        self.parts: dict[str, int] = {}
        """Prefetch by consumer tag."""
        self.ending: dict[str, int] = {}
        """The same for consumers whose cancel is not confirmed: they may still deliver."""
        self.active = False
        """Whether messages arrived recently."""
        self.is_looked_up = False
        """Whether a check for the queue is in progress."""
        self.is_reported = False
        """Whether the missing queue was reported."""

    @property
    def granted(self) -> int:
        """The sum of the prefetch of its consumers."""
        return sum(self.parts.values())


class SubscriptionConsumers:
    """The consumers of one subscription, by queue; used only in the loop's thread."""

    def __init__(self, name: str) -> None:
        self.by_queue: dict[QueueName, QueueConsumers] = {}
        self._name = name.encode()[:LONGEST_NAME].decode(errors="ignore")
        self._queues: dict[str, QueueName] = {}
        self._count = 0

    def queue_of(self, tag: str) -> QueueName:
        """Return the queue of a consumer, even while it is being cancelled."""
        return self._queues.get(tag, NO_QUEUE)

    def grant(
        self,
        channel: Any,
        consumers: QueueConsumers,
        share: int,
        unacked: UnackedCounts,
        *,
        least: int = 1,
    ) -> None:
        """Set the prefetch of a queue to `share`, counting unsettled deliveries of ended consumers.

        It grows only by at least `least`, and when all cancels are confirmed, to avoid many small
        consumers.
        """
        allowed = share - count_left_behind(consumers, unacked)
        while consumers.granted > max(0, allowed):
            for tag in adjust(consumers.parts, max(0, allowed)):
                self._end(channel, consumers, tag)
            allowed = share - count_left_behind(consumers, unacked)
        # A new consumer for each confirmed cancel would exceed `MAX_CONSUMERS` again, without end.
        if consumers.ending or allowed - consumers.granted < least:
            return
        if len(consumers.parts) >= MAX_CONSUMERS:
            for tag in sorted(consumers.parts, key=consumers.parts.__getitem__)[
                : MAX_CONSUMERS // 2
            ]:
                self._end(channel, consumers, tag)
            allowed = share - count_left_behind(consumers, unacked)
        while allowed > consumers.granted:
            self._begin(channel, consumers, min(allowed - consumers.granted, MAX_PREFETCH))

    def stop(self, channel: Any, consumers: QueueConsumers) -> None:
        """Cancel all consumers of a queue."""
        for tag in list(consumers.parts):
            self._end(channel, consumers, tag)

    def while_busy(
        self, channel: Any, unacked: UnackedCounts, unwanted: Collection[QueueName]
    ) -> None:
        """Cancel the consumers of the queues with `unwanted` deliveries, or with room for many.

        Once messages wait in other queues, those of the running calls are cancelled too, and will
        be consumed last: each queue gets its turn.
        """
        for consumers in list(self.by_queue.values()):
            unacked_count = unacked.per_queue[consumers.queue]
            is_running = unacked_count > 0 and consumers.queue not in unwanted
            if (unacked_count and unwanted) or consumers.granted - unacked_count > MAX_UNWANTED:
                self.stop(channel, consumers)
            if is_running:
                self.by_queue[consumers.queue] = self.by_queue.pop(consumers.queue)

    def end_consumer(self, tag: str) -> QueueConsumers | None:
        """Record that the broker cancelled a consumer; return its queue."""
        consumers = self.by_queue.get(self._queues.pop(tag, NO_QUEUE))
        if consumers is not None:
            consumers.parts.pop(tag, None)
            consumers.ending.pop(tag, None)
        return consumers

    def over(self, tag: str) -> None:
        """Record that a cancel was confirmed: the consumer delivers nothing more."""
        consumers = self.by_queue.get(self._queues.pop(tag, NO_QUEUE))
        if consumers is not None:
            consumers.ending.pop(tag, None)

    def tags(self) -> list[str]:
        """Return the tags of all consumers that were not cancelled."""
        return [tag for consumers in self.by_queue.values() for tag in consumers.parts]

    def ending_queues(self) -> set[QueueName]:
        """Return the queues with a consumer whose cancel is not confirmed yet."""
        kept = set(self.tags())
        return {queue for tag, queue in self._queues.items() if tag not in kept}

    def live_tags(self) -> list[str]:
        """Return the tags of all consumers that may deliver, including those of dropped queues."""
        return list(self._queues)

    def clear(self) -> None:
        """Remove all consumers, because their channel was closed."""
        self._queues.clear()
        for consumers in self.by_queue.values():
            consumers.parts.clear()
            consumers.ending.clear()
            consumers.is_looked_up = False

    def _begin(self, channel: Any, consumers: QueueConsumers, size: int) -> None:
        self._count += 1
        tag = f"{self._name}:{self._count}"
        consumers.parts[tag] = size
        self._queues[tag] = consumers.queue
        channel.basic_qos(prefetch_count=size)
        channel.basic_consume(consumers.queue, ignore_delivery, consumer_tag=tag)

    def _end(self, channel: Any, consumers: QueueConsumers, tag: str) -> None:
        consumers.ending[tag] = consumers.parts.pop(tag)
        cancel(channel, tag)


def cancel(channel: Any, tag: str) -> None:
    """Cancel a consumer; the confirmation goes to the general listener.

    pika calls the callback of every pending cancel at the first confirmation, so callbacks are
    useless.
    """
    channel.basic_cancel(tag, callback=lambda _frame: None)


def count_left_behind(consumers: QueueConsumers, unacked: UnackedCounts) -> int:
    """Return how many deliveries of ended consumers are unsettled or may still arrive."""
    known = (*consumers.parts, *consumers.ending)
    ended = unacked.per_queue[consumers.queue] - sum(unacked.per_consumer[tag] for tag in known)
    return ended + sum(consumers.ending.values())


def adjust(parts: Mapping[str, int], most: int) -> list[str]:
    """Return which consumers to cancel so that the prefetch of the others is at most `most`.

    >>> adjust({"a": 8, "b": 1}, 12)
    []
    >>> adjust({"a": 8, "b": 3}, 8)
    ['b']
    >>> adjust({"a": 8, "b": 3}, 3)
    ['a']
    """
    surplus = sum(parts.values()) - most
    ending = []
    for tag in sorted(parts, key=parts.__getitem__, reverse=True):
        if parts[tag] <= surplus:
            ending.append(tag)
            surplus -= parts[tag]
    if surplus > 0:
        ending.append(min((t for t in parts if t not in ending), key=parts.__getitem__))
    return ending


def shares(
    window: int, queues: Iterable[QueueName], active: Iterable[QueueName]
) -> dict[QueueName, int]:
    """Return the prefetch of each queue.

    Active queues share the total; an idle one gets 1, and becomes active with its first message. So
    a single busy queue gets everything, and the sum exceeds the total by at most one per queue.
    """
    names = list(queues)
    busy = set(active)
    if window <= 0:
        return dict.fromkeys(names, 0)
    if len(names) == 1:
        return {names[0]: window}
    share = -(-window // max(1, sum(name in busy for name in names)))
    return {name: share if name in busy else 1 for name in names}
