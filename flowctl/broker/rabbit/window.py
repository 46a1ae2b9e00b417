"""Bookkeeping of unconfirmed publishes and unacknowledged deliveries. Pure.

The callers own the channel, so every order of confirms and acks can be tested without a broker.

`window` is the prefetch of the receiver; 0 pauses deliveries. A delivery is buffered until the
receiver has room, then passed on, and forgotten when it is acknowledged or returned. A buffered
delivery of a queue that is no longer consumed is parked until it can be returned.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable
from itertools import takewhile
from typing import Generic, TypeVar

from flowctl.model.addresses import QueueName

T = TypeVar("T")


class UnconfirmedPublishes(Generic[T]):
    """Messages sent on one channel in confirm mode, by publish number."""

    def __init__(self, limit: int, size_limit: int) -> None:
        self._limit = limit
        self._size_limit = size_limit
        self._items: dict[int, tuple[T, int]] = {}
        self._size = 0
        self._next = 1

    def __len__(self) -> int:
        return len(self._items)

    def room(self, size: int) -> bool:
        """Return whether a message of `size` bytes may be sent; the first always may."""
        if not self._items:
            return True
        return len(self._items) < self._limit and self._size + size <= self._size_limit

    def add(self, item: T, size: int) -> None:
        """Record that `item` was the next publish of the channel."""
        self._items[self._next] = (item, size)
        self._size += size
        self._next += 1

    def pop_confirmed(self, number: int, multiple: bool) -> list[T]:
        """Remove and return the messages of a confirm or refusal."""
        numbers = [number]
        if multiple:
            numbers = [n for n in self._items if n <= number]
        return [item for n in numbers if (item := self._pop(n)) is not None]

    def first(self, matches: Callable[[T], bool]) -> T | None:
        """Return the oldest message for which `matches` is true, without removing it."""
        return next((item for item, _ in self._items.values() if matches(item)), None)

    def pop_all(self) -> list[T]:
        """Remove and return all messages, oldest first, and restart the numbering."""
        items = [item for item, _ in self._items.values()]
        self._items.clear()
        self._size = 0
        self._next = 1
        return items

    def _pop(self, number: int) -> T | None:
        item, size = self._items.pop(number, (None, 0))
        self._size -= size
        return item


class UnackedDeliveries(Generic[T]):
    """Deliveries of one channel: passed on up to the window, the rest buffered, until settled."""

    def __init__(self, window: int) -> None:
        self.window = window
        self.unacked: dict[int, tuple[QueueName, str]] = {}
        """Queue and consumer by delivery number, in the order of arrival."""
        self.items: dict[int, T] = {}
        """The unsettled deliveries themselves."""
        self.per_queue: Counter[QueueName] = Counter()
        self.per_consumer: Counter[str] = Counter()
        self._buffered: deque[tuple[int, T]] = deque()
        self._parked: list[int] = []

    def add(self, number: int, queue: QueueName, consumer: str, item: T) -> None:
        """Record a delivery."""
        self.unacked[number] = (queue, consumer)
        self.items[number] = item
        self.per_queue[queue] += 1
        self.per_consumer[consumer] += 1
        self._buffered.append((number, item))

    @property
    def has_buffered(self) -> bool:
        """Whether deliveries wait to be passed on."""
        return bool(self._buffered)

    def due(self) -> list[T]:
        """Return the deliveries that may be passed on now."""
        room = self.window - (len(self.unacked) - len(self._buffered) - len(self._parked))
        return [self._buffered.popleft()[1] for _ in range(min(max(0, room), len(self._buffered)))]

    def park(self, queues: Collection[QueueName]) -> None:
        """Pass on no more deliveries of these queues; they stay until `take_back`."""
        self._parked += self._pick(lambda queue, _consumer: queue in queues)

    @property
    def has_unwanted(self) -> bool:
        """Whether deliveries wait for `take_back`."""
        return bool(self._parked or (self._buffered and not self.window))

    def buffered_queues(self) -> set[QueueName]:
        """Return the queues of the deliveries that wait to be passed on."""
        return {self.unacked[number][0] for number, _ in self._buffered}

    def passed_queues(self) -> set[QueueName]:
        """Return the queues of the unsettled deliveries that were passed on."""
        kept = {*self._parked, *(number for number, _ in self._buffered)}
        return {queue for number, (queue, _) in self.unacked.items() if number not in kept}

    def take_back(self, has_ended: Callable[[str], bool]) -> list[int]:
        """Return parked deliveries, and those buffered while paused, of ended consumers."""
        taken = [number for number in self._parked if has_ended(self.unacked[number][1])]
        if taken:
            taken_set = set(taken)
            self._parked = [number for number in self._parked if number not in taken_set]
        if self.window == 0:
            taken += self._pick(lambda _queue, consumer: has_ended(consumer))
        return taken

    def _pick(self, is_meant: Callable[[QueueName, str], bool]) -> list[int]:
        """Remove the matching buffered deliveries and return their numbers."""
        chosen = [number for number, _ in self._buffered if is_meant(*self.unacked[number])]
        if chosen:
            chosen_set = set(chosen)
            self._buffered = deque(pair for pair in self._buffered if pair[0] not in chosen_set)
        return chosen

    def forget(self, numbers: Iterable[int]) -> tuple[int, list[int]]:
        """Forget these deliveries; return a number up to which all are settled, and the others.

        Of the deliveries 1 to 5, forgetting 1, 2 and 4 returns `(2, [4])`; the number is 0 if the
        oldest stays. Unknown numbers are left out: settling one twice would close the channel.
        """
        known = self.unacked.keys() & numbers
        oldest = list(takewhile(known.__contains__, self.unacked))
        for (queue, consumer), count in Counter(map(self.unacked.pop, known)).items():
            self._forget(queue, consumer, count)
        for number in known:
            del self.items[number]
        return oldest[-1] if oldest else 0, sorted(known.difference(oldest))

    def clear(self) -> None:
        """Forget everything: the channel was closed, and all deliveries are repeated."""
        self.unacked.clear()
        self.items.clear()
        self.per_queue.clear()
        self.per_consumer.clear()
        self._buffered.clear()
        self._parked.clear()

    def _forget(self, queue: QueueName, consumer: str, count: int) -> None:
        self.per_queue[queue] -= count
        self.per_consumer[consumer] -= count
        if not self.per_consumer[consumer]:
            # Counts of ended consumers must not accumulate.
            del self.per_consumer[consumer]
