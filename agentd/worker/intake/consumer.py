"""A worker's subscriptions to its queues, one for each lane.

Most queues share the lane `CALLS`. Other queues get a separate lane, because they need another
prefetch, or would fill the shared prefetch and keep the calls of other sockets out:

- Values for gathers are only stored, and thousands of them lead to one call. With the prefetch of
  long calls, a worker would receive them one at a time.
- The calls of a socket with a rate wait in the worker, or a slow rate pauses their lanes.
- Batches need a multiple of the prefetch.
- A socket whose calls wait for room in a full queue moves to a separate lane meanwhile.

Each lane has further ones for high and low priorities.
"""

import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import partial
from math import inf
from typing import NamedTuple

from msgspec import structs

from agentd.worker.intake.task_turns import TaskTurns
from flowctl.base.clock import Clock, within
from flowctl.broker.base import Broken, Broker, Delivery, Subscription, Window
from flowctl.errors import Unavailable
from flowctl.model.addresses import QueueName, whole_queue
from flowctl.model.calls.messages import NORMAL, rank_of

CALLS = "calls"
GATHERS = "gathers"
"""The shared lanes; others have the name of their socket. `LANE:…` is of the same kind."""
_MAX_LANES = 1 << 16
MAX_GATHERED = 256
"""Values for gathers that a worker holds at once; one transaction stores them."""
ACK_DELAY = 0.02
"""Seconds for which `ack_later` collects acknowledgements after the last one."""
MAX_ACK_DELAY = 0.25
"""Seconds for which `ack_later` collects acknowledgements after the first one."""
_SUBSCRIBE_SECONDS = 8.0
"""The longest wait of a new lane for the broker; the agent kills a worker after 20 s of silence."""

Tag = tuple[int, int]
"""Identifies a delivery for its acknowledgement: a generation, and a serial number within it.

The generation changes when the connection to the broker is lost.
"""
Receive = Callable[[Sequence[Delivery | Broken]], None]


class Windows(NamedTuple):
    """The prefetch of all lanes."""

    by_lane: Mapping[str, int] = {}
    """A missing `LANE:…` has the prefetch of `LANE`."""
    accepts: bool = False
    """Whether a prefetch of 0 means that the worker is only busy."""
    singly: Collection[str] = ()
    """The lanes whose calls are fetched singly."""
    for_ended: int = 0
    """How many ended calls may stay unacknowledged without delaying deliveries."""
    in_order: bool = False
    """Whether calls run one at a time, so that users see their order."""


def ranked_lane(lane: str, rank: int) -> str:
    """Return the lane for the queues of a priority."""
    return lane if rank == rank_of(NORMAL) else f"{lane}:{rank}"


def kind_of_lane(lane: str) -> str:
    """Return the shared lane, or the socket, in a name of the form `KIND[:SOCKET][:RANK]`."""
    return lane.partition(":")[0]


def rank_of_lane(lane: str) -> int:
    """Return the rank of the priority that a lane has."""
    suffix = lane.rpartition(":")[2]
    return int(suffix) if suffix.isdigit() else rank_of(NORMAL)


class Consumer:
    """The subscriptions of a worker. `ack`, `ack_later` and `nack` may be called from any thread.

    Each subscription numbers its tags separately, so `_to_worker_tag` makes them unique.
    """

    def __init__(
        self,
        broker: Broker,
        name: str,
        clock: Clock,
        receive: Receive,
        on_state: Callable[[bool, str], None],
    ) -> None:
        self.turns = TaskTurns()
        self.on_blocking: Callable[[Sequence[Tag]], None] = lambda _tags: None
        """See `Subscription.on_blocking`."""
        self.is_recorded = False
        """See `Window.is_recorded`; it takes effect with the next prefetch."""

        self._broker = broker
        self._name = name
        self._receive = receive
        self._on_state = on_state

        self._queues: dict[str, frozenset[QueueName]] = {CALLS: frozenset()}
        """By lane; a lane keeps its position, which is its number."""
        self._subscriptions: dict[int, Subscription] = {}
        self._windows = Windows()
        self._applied: dict[int, Window] = {}
        """By the number of the lane."""
        self._left_behind = Counter[str]()
        """By lane, the deliveries that do not count for its prefetch."""

        self._clock = clock
        self._lock = threading.Lock()
        self._delayed: list[Tag] = []
        self._latest_due = 0.0
        self.acks_due = inf
        """When `send_due_acks` must be called."""

    @property
    def has_lanes(self) -> bool:
        """Whether there are further lanes beside `CALLS`."""
        return len(self._queues) > 1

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
            try:
                self._subscribe(number, lane)
            except Unavailable:
                # It may have reported a lost connection, whose return no subscription would report.
                if not number:
                    self._on_state(True, "")
                raise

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

        subscription.mark_of = self.turns.mark_of
        subscription.on_blocking = partial(self._on_blocking_in, number)
        if parts:  # their first sender may still be creating them
            subscription.add(parts)

        # A new dict: other threads iterate over it.
        self._subscriptions = {**self._subscriptions, number: subscription}
        self._apply_windows()

    def _on_blocking_in(self, number: int, tags: Sequence[Tag]) -> None:
        self.on_blocking([_to_worker_tag(tag, number) for tag in tags] if number else tags)

    def _receive_in(self, number: int, batch: Sequence[Delivery | Broken]) -> None:
        self._receive(
            [
                structs.replace(delivery, tag=_to_worker_tag(delivery.tag, number))
                for delivery in batch
            ]
        )

    def call_lanes(self, sockets: Iterable[str]) -> list[str]:
        """Return the lanes of calls, including those of these sockets that have none yet."""
        lanes = dict.fromkeys([*self._queues, *sockets])
        kinds = {CALLS, *sockets}
        return [lane for lane in lanes if kind_of_lane(lane) in kinds]

    def lane_of(self, tag: Tag) -> str:
        """Return the lane of a delivery."""
        number = _lane_number(tag)
        return list(self._queues)[number] if number else CALLS

    def has_left(self, queue: QueueName, tag: Tag) -> bool:
        """Return whether a queue has left the lane of its delivery, whose prefetch ignores it."""
        return queue not in map(whole_queue, self._queues[self.lane_of(tag)])

    def set_prefetch(self, windows: Windows, moved: Iterable[tuple[QueueName, Tag]] = ()) -> None:
        """Set the prefetch of lanes.

        `moved` are deliveries with their queues. They do not count for a lane that their queue has
        left.
        """
        self._windows = windows
        self._left_behind.clear()
        deliveries = Counter((queue, self.lane_of(tag)) for queue, tag in moved)
        for (queue, lane), count in deliveries.items():
            if queue not in map(whole_queue, self._queues[lane]):
                self._left_behind[lane] += count
        self._apply_windows()

    def _apply_windows(self) -> None:
        by_lane, accepts, singly, _, in_order = self._windows
        for number, lane in enumerate(self._queues):
            size = by_lane.get(lane, by_lane.get(kind_of_lane(lane), 0))
            size += self._left_behind[lane] if size else 0
            window = Window(
                size,
                is_busy=accepts,
                singly=lane in singly,
                in_order=in_order,
                is_recorded=self.is_recorded,
            )
            subscription = self._subscriptions.get(number)
            if subscription and window != self._applied.get(number):
                self._applied[number] = window
                subscription.window(window)

    def ack(self, tags: Sequence[Tag]) -> None:
        """Acknowledge deliveries."""
        for number, lane_tags in _tags_by_lane(tags).items():
            if subscription := self._subscriptions.get(number):
                subscription.ack(lane_tags)

    def room_for_ended(self) -> int:
        """Return how many ended calls may stay unacknowledged without delaying deliveries."""
        return self._windows.for_ended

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
        for number, lane_tags in _tags_by_lane(tags).items():
            if subscription := self._subscriptions.get(number):
                subscription.nack(lane_tags)

    def flush(self) -> set[QueueName]:
        """Wait until the deliveries that have reached this process are received, in all lanes.

        Return the queues of those for which the prefetch has no room.
        """
        subscriptions = self._subscriptions.values()
        return {queue for subscription in subscriptions for queue in subscription.flush()}

    def close(self) -> None:
        """Stop consuming and return all unacknowledged deliveries."""
        self._send_delayed()
        for subscription in self._subscriptions.values():
            subscription.close()


def _to_worker_tag(tag: Tag, lane_number: int) -> Tag:
    """Make the tag of a subscription unique among all lanes; not needed for lane 0.

    The signs mark the tag as converted, and the number of the lane becomes the last digit of the
    serial number, in base `_MAX_LANES`: `(1, 5)` of lane 2 becomes `(-1, -(5 * _MAX_LANES + 2))`.
    """
    generation, serial = tag
    return -generation, -(serial * _MAX_LANES + lane_number)


def _from_worker_tag(tag: Tag) -> tuple[int, Tag]:
    """Return the number of the lane of a tag, and the tag as its subscription knows it."""
    generation, serial = tag
    if serial >= 0:
        return 0, tag
    serial_in_lane, lane_number = divmod(-serial, _MAX_LANES)
    return lane_number, (-generation, serial_in_lane)


def _lane_number(tag: Tag) -> int:
    lane_number, _ = _from_worker_tag(tag)
    return lane_number


def _tags_by_lane(tags: Sequence[Tag]) -> dict[int, list[Tag]]:
    """Return the tags as their subscriptions know them, by the number of the lane."""
    by_lane = defaultdict(list)
    for lane_number, tag in map(_from_worker_tag, tags):
        by_lane[lane_number].append(tag)
    return by_lane
