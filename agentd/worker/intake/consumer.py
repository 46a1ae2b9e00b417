"""A worker's subscriptions to its queues, called *lanes*.

The *prefetch* (or *window*) of a lane is how many unacknowledged messages the broker delivers to
it. Most queues share the lane `CALLS`. Others get a separate lane, because they need another
prefetch, or would fill the shared one and keep the calls of other sockets out:

- Values for gathers are only stored, and thousands of them lead to one call. With the prefetch of
  long calls, a worker would receive them one at a time.
- The calls of a socket with a rate wait in the worker.
- Batches need a multiple of the prefetch.
- A socket whose calls wait for room in a full queue moves to a separate lane meanwhile.

Each lane has further ones for high and low priorities, with the same prefetch.
"""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from math import inf

from msgspec import structs

from flowctl.base.clock import Clock, within
from flowctl.broker.base import Broken, Broker, Delivery, Subscription
from flowctl.model.addresses import QueueName, whole_queue
from flowctl.model.calls.messages import NORMAL, rank_of

CALLS = "calls"
GATHERS = "gathers"
"""The shared lanes; others have the name of their socket. `LANE:…` has the prefetch of `LANE`."""
_LANES = 1 << 16
"""More than the number of any lane; see `_in_lane`."""
MAX_GATHERED = 256
"""Values for gathers that a worker holds at once; one transaction stores them."""
ACK_DELAY = 0.02
"""Seconds for which `ack_later` collects acknowledgements after the last one."""
MAX_ACK_DELAY = 0.25
"""The same after the first one."""
_SUBSCRIBE_SECONDS = 8.0
"""For which a new lane waits for the broker; the agent kills a worker that is silent for 20 s."""
_DELAYED_SHARE = 4
"""Delayed acknowledgements use at most a quarter of the prefetch of a queue."""

Tag = tuple[int, int]
"""Identifies a delivery for its acknowledgement: an era, and a serial number within it."""
Receive = Callable[[Sequence[Delivery | Broken]], None]


def ranked_lane(lane: str, rank: int) -> str:
    """Return the lane for the queues of a priority."""
    return lane if rank == rank_of(NORMAL) else f"{lane}:{rank}"


class Consumer:
    """The subscriptions of a worker. `ack`, `ack_later` and `nack` may be called from any thread.

    Each subscription numbers its tags separately: here those of all lanes but the first are
    negative, and contain the number of their lane.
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
        self._queues: dict[str, frozenset[QueueName]] = {CALLS: frozenset()}
        """By lane; a lane keeps its position, which is its number."""
        self._subscriptions: dict[int, Subscription] = {}
        self._windows: Mapping[str, int] = {}
        self._accepts = False
        self._left_behind = Counter[str]()
        """By lane, the deliveries that do not count for its prefetch."""
        self._clock = clock
        self._lock = threading.Lock()
        self._delayed: list[Tag] = []
        self._latest_due = 0.0
        self.acks_due = inf
        """When `send_due_acks` must be called."""

    def queues(self) -> frozenset[QueueName]:
        """Return the queues that are consumed."""
        return frozenset().union(*self._queues.values())

    def consume(self, lanes: Mapping[QueueName, str]) -> None:
        """Consume from exactly these queues, each in its lane.

        Raises:
            Unavailable: new lanes cannot begin until a later call; the other lanes have changed.
        """
        before = self._queues
        self._queues = {
            lane: frozenset(queue for queue in lanes if lanes[queue] == lane)
            for lane in dict.fromkeys([*before, *lanes.values()])
        }
        new_lanes = []
        for number, (lane, queues) in enumerate(self._queues.items()):
            if subscription := self._subscriptions.get(number):
                subscription.add(queues - before[lane])
                subscription.drop(before[lane] - queues)
            else:
                new_lanes.append((number, lane))
        for number, lane in new_lanes:
            self._subscribe(number, lane)

    def _subscribe(self, number: int, lane: str) -> None:
        queues = self._queues[lane]
        parts = {queue for queue in queues if queue != whole_queue(queue)}
        with within(_SUBSCRIBE_SECONDS):
            subscription = self._broker.consume(
                queues - parts,
                prefetch=0,  # if this fails midway, the next attempt would reuse the tags
                on_delivery=partial(self._receive_in, number) if number else self._receive,
                on_state=None if number else self._on_state,
                name=self._name,
            )
        if parts:  # their first sender may still be creating them
            subscription.add(parts)
        # A new dict: other threads iterate over it.
        self._subscriptions = {**self._subscriptions, number: subscription}
        if size := self._prefetch_of(lane):
            subscription.window(size, is_busy=self._accepts)

    def _receive_in(self, number: int, batch: Sequence[Delivery | Broken]) -> None:
        self._receive(
            [structs.replace(delivery, tag=_in_lane(delivery.tag, number)) for delivery in batch]
        )

    def window(
        self,
        windows: Mapping[str, int],
        moved: Iterable[tuple[QueueName, Tag]] = (),
        *,
        accepts: bool = False,
    ) -> None:
        """Set the prefetch of lanes.

        `moved` are deliveries with their queues. They do not count for a lane that their queue has
        left. While the worker `accepts` calls, a prefetch of 0 means that it is only busy.
        """
        lanes = list(self._queues)
        before = [self._prefetch_of(lane) for lane in lanes]
        self._windows = windows
        has_stopped = self._accepts and not accepts
        self._accepts = accepts
        self._left_behind.clear()
        deliveries = Counter((queue, _lane_number(tag)) for queue, tag in moved)
        for (queue, number), count in deliveries.items():
            if queue not in map(whole_queue, self._queues[lanes[number]]):
                self._left_behind[lanes[number]] += count
        for number, subscription in self._subscriptions.items():
            if (size := self._prefetch_of(lanes[number])) != before[number] or has_stopped:
                subscription.window(size, is_busy=accepts)

    def _prefetch_of(self, lane: str) -> int:
        size = self._windows.get(lane, self._windows.get(lane.partition(":")[0], 0))
        return size + self._left_behind[lane] if size else 0

    def ack(self, tags: Sequence[Tag]) -> None:
        """Acknowledge deliveries."""
        for number, subscription in self._subscriptions.items():
            if lane_tags := _tags_of(tags, number):
                subscription.ack(lane_tags)

    def room_for_ended(self) -> int:
        """Return how many ended calls may stay unacknowledged without delaying deliveries."""
        return self._windows.get(CALLS, 0) // (_DELAYED_SHARE * max(1, len(self._queues[CALLS])))

    def ack_later(self, tags: Sequence[Tag]) -> None:
        """Acknowledge deliveries together with those that follow soon, if the prefetch has room.

        A broker writes each acknowledgement to its disk, and the next message would wait behind it.
        """
        room = self.room_for_ended()
        now = self._clock.monotonic()
        with self._lock:
            if not self._delayed:
                self._latest_due = now + MAX_ACK_DELAY
            self._delayed.extend(tags)
            self.acks_due = min(self._latest_due, now + ACK_DELAY)
            is_full = len(self._delayed) > room
        if is_full:
            self._send_delayed()

    def send_due_acks(self) -> None:
        """Send the delayed acknowledgements if their time is over."""
        if self._clock.monotonic() >= self.acks_due:
            self._send_delayed()

    def _send_delayed(self) -> None:
        with self._lock:
            tags = self._delayed
            self._delayed = []
            self.acks_due = inf
        self.ack(tags)

    def nack(self, tags: Sequence[Tag]) -> None:
        """Return deliveries to their queues."""
        for number, subscription in self._subscriptions.items():
            if lane_tags := _tags_of(tags, number):
                subscription.nack(lane_tags)

    def flush(self) -> None:
        """Wait until the deliveries that have reached this process are received, in all lanes.

        The lanes share a thread.
        """
        if first := self._subscriptions.get(0):  # it is missing until the broker has answered
            first.flush()

    def close(self) -> None:
        """Stop consuming and return all unacknowledged deliveries."""
        self._send_delayed()
        for subscription in self._subscriptions.values():
            subscription.close()


def _lane_number(tag: Tag) -> int:
    return -tag[1] % _LANES if tag[1] < 0 else 0


def _in_lane(tag: Tag, number: int) -> Tag:
    """Return a subscription's tag as one that is unique among all lanes.

    The tag `(1, 5)` of lane 2 becomes `(-1, -(5 * _LANES + 2))`; `_tags_of` reverses this.
    """
    return -tag[0], -(tag[1] * _LANES + number)


def _tags_of(tags: Sequence[Tag], number: int) -> Sequence[Tag]:
    """Return the tags of one lane, as its subscription knows them."""
    if not number:
        return [tag for tag in tags if tag[1] >= 0]
    return [
        (-era, -serial // _LANES)
        for era, serial in tags
        if serial < 0 and -serial % _LANES == number
    ]
