"""A worker's two subscriptions: one for calls, one for values of gathers.

A value for a gather is only stored, and thousands of them lead to one call. With the prefetch of
long calls, a worker would receive them one at a time.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence, Set
from math import inf

from msgspec import structs

from flowctl.broker.base import Broken, Broker, Delivery, Subscription
from flowctl.clock import Clock

MAX_GATHERED = 256
"""Values for gathers that a worker holds at once; one transaction stores them."""
ACK_DELAY = 0.02
"""Seconds for which `ack_later` collects acknowledgements."""
_DELAYED_SHARE = 4
"""Delayed acknowledgements use at most a quarter of the prefetch of a queue."""

Tag = tuple[int, int]
Receive = Callable[[Sequence[Delivery | Broken]], None]


class Consumer:
    """Both subscriptions of a worker. `ack`, `ack_later` and `nack` may be called from any thread.

    Each subscription numbers its tags separately: those of gathers are negative here.
    """

    def __init__(
        self,
        broker: Broker,
        name: str,
        clock: Clock,
        receive: Receive,
        on_state: Callable[[bool, str], None],
    ) -> None:
        self._broker = broker
        self._name = name
        self._receive = receive
        self._on_state = on_state
        self._queues: dict[bool, frozenset[str]] = {False: frozenset(), True: frozenset()}
        self._subscriptions: dict[bool, Subscription] = {}
        """Keyed by whether it is the subscription for gathers."""
        self._windows: dict[bool, int] = {}
        self._clock = clock
        self._lock = threading.Lock()
        self._delayed: list[Tag] = []
        self.acks_due = inf
        """When `send_due_acks` must be called."""

    def queues(self) -> frozenset[str]:
        """Return the queues that are consumed."""
        return self._queues[False] | self._queues[True]

    def consume(self, queues: Set[str], gathers: Set[str]) -> None:
        """Consume from exactly these queues; values for gathers come from `gathers`."""
        for is_gather, to_consume in (
            (False, frozenset(queues - gathers)),
            (True, frozenset(queues & gathers)),
        ):
            before, self._queues[is_gather] = self._queues[is_gather], to_consume
            if subscription := self._subscriptions.get(is_gather):
                subscription.add(to_consume - before)
                subscription.drop(before - to_consume)
            elif to_consume or not is_gather:
                self._subscribe(to_consume, is_gather=is_gather)

    def _subscribe(self, queues: Set[str], *, is_gather: bool) -> None:
        self._subscriptions[is_gather] = self._broker.consume(
            queues,
            prefetch=self._windows.get(is_gather, 0),
            on_delivery=self._receive_gathered if is_gather else self._receive,
            on_state=None if is_gather else self._on_state,
            name=self._name,
        )

    def _receive_gathered(self, batch: Sequence[Delivery | Broken]) -> None:
        self._receive([structs.replace(delivery, tag=_negate(delivery.tag)) for delivery in batch])

    def window(self, calls: int, gathered: int) -> None:
        """Set the prefetch of calls and of values for gathers."""
        for is_gather, queues in ((False, calls), (True, gathered)):
            if queues != self._windows.get(is_gather):
                self._windows[is_gather] = queues
                if subscription := self._subscriptions.get(is_gather):
                    subscription.window(queues)

    def ack(self, tags: Sequence[Tag]) -> None:
        """Acknowledge deliveries."""
        for is_gather, subscription in self._subscriptions.items():
            if mine := _tags_of(tags, is_gather=is_gather):
                subscription.ack(mine)

    def ack_later(self, tags: Sequence[Tag]) -> None:
        """Acknowledge deliveries together with those that follow soon, if the prefetch has room.

        A broker writes each acknowledgement to its disk, and the next message would wait behind it.
        """
        room = self._windows.get(False, 0) // (_DELAYED_SHARE * max(1, len(self._queues[False])))
        with self._lock:
            self._delayed.extend(tags)
            self.acks_due = min(self.acks_due, self._clock.monotonic() + ACK_DELAY)
            is_full = len(self._delayed) > room
        if is_full:
            self._send_delayed()

    def send_due_acks(self) -> None:
        """Send the delayed acknowledgements if their time is over."""
        if self._clock.monotonic() >= self.acks_due:
            self._send_delayed()

    def _send_delayed(self) -> None:
        with self._lock:
            tags, self._delayed, self.acks_due = self._delayed, [], inf
        self.ack(tags)

    def nack(self, tags: Sequence[Tag]) -> None:
        """Return deliveries to their queues."""
        for is_gather, subscription in self._subscriptions.items():
            if mine := _tags_of(tags, is_gather=is_gather):
                subscription.nack(mine)

    def close(self) -> None:
        """Stop consuming and return all unacknowledged deliveries."""
        self._send_delayed()
        for subscription in self._subscriptions.values():
            subscription.close()


def _negate(tag: Tag) -> Tag:
    return -tag[0], -tag[1]


def _tags_of(tags: Sequence[Tag], *, is_gather: bool) -> Sequence[Tag]:
    return [_negate(tag) if is_gather else tag for tag in tags if (tag[1] < 0) == is_gather]
