"""Decides which queue of a subscription is asked for messages, and how. Pure.

A queue that is believed empty is *watched* by a consumer with credit. When that credit is used up,
the queue may have more, and joins the *rotation*. Free places go to the queues of the rotation.

If calls take time, messages are fetched singly, so that each can be returned on its own:

- With a place for each queue of the rotation, each gets a further consumer with a prefetch of 1.
  So a steady task costs only its acknowledgements.
- With fewer places, the queues take turns. Each gets a consumer for one message, after a count of
  the queue unless that was long just now. If the queue is empty, the place goes to the next one,
  and the consumer stays to watch.
- If it is another queue's turn, a consumer ends with its call, and its queue goes to the back.
- While places are scarce, a watcher could only return its message. So a queue that its turn has
  emptied is watched by the consumer of that turn, if the call ends soon.

Otherwise a queue gets a consumer for all places that the others leave, or for its equal share. The
sum may exceed the prefetch; the subscription returns what then waits for too long.

Deliveries on different channels overtake each other. So *in order*, only one consumer of a queue
has credit at a time, and a larger consumer replaces the smaller ones.
"""

from collections.abc import Callable, Collection
from typing import NamedTuple

from flowctl.broker.rabbit.consumer_channel import QueueConsumer
from flowctl.model.addresses import QueueName

TURN = 0
"""The `prefetch` of a `Request` for a turn."""
MAX_PREFETCH = 2000
"""Maximum prefetch of one consumer: quorum queues may not grant more."""
FILLED_WITHIN = 0.05
"""Seconds for which new credit of a large consumer is expected to be used."""
_MAX_IDLE = 4
"""Consumers with a prefetch of 1 that a queue keeps after a burst."""
_COUNTED_AFTER = 4
"""A queue is counted again when its turns have taken this fraction of the counted messages."""
_SOONEST_RECOUNT, _LATEST_RECOUNT = 0.02, 0.25
_LATE = 3
"""A delivery is late after this multiple of the usual time of a turn."""
_SMOOTHING = 8
_ENDS_SOON = 2.0
"""Seconds for which a queue may wait for the end of its call instead of getting a watcher."""
_SMALL = 32
"""A consumer with less than this fraction of the prefetch of its queue is not worth its channel."""


class Request(NamedTuple):
    """A consumer to start, or a `TURN`."""

    queue: QueueName
    prefetch: int


class Room(NamedTuple):
    """What the receiver of a subscription holds."""

    prefetch: int
    singly: bool
    passed: int
    """Deliveries that it has and has not settled."""
    buffered: int
    """Deliveries that wait for a place."""
    in_order: bool

    @property
    def free(self) -> int:
        """The places for which no delivery has arrived; negative if there are too many."""
        return self.prefetch - self.passed - self.buffered


class Turns:
    """The queues that can be consumed; each has credit, or is asked, rotating or unwatched."""

    def __init__(self, mark_of: Callable[[QueueName], float]) -> None:
        self._mark_of = mark_of
        self.consumers: dict[QueueName, list[QueueConsumer]] = {}
        self.rotation: dict[QueueName, None] = {}
        """In the order of their next turn."""
        self._unwatched: dict[QueueName, None] = {}
        self._in_turn: set[QueueName] = set()
        self._uncounted: dict[QueueName, int] = {}
        """How many further turns of a queue need no count."""
        self._latency = 0.0
        """The usual seconds from the request of a turn to its delivery."""

    def add(self, queue: QueueName) -> None:
        """Add a queue that exists."""
        self.consumers.setdefault(queue, [])
        self._watch_unless_served(queue)

    def remove(self, queue: QueueName) -> None:
        """Remove a queue, if it is known."""
        for by_queue in (self.consumers, self.rotation, self._unwatched, self._uncounted):
            by_queue.pop(queue, None)
        self._in_turn.discard(queue)

    def note_exhausted(self, queue: QueueName) -> None:
        """Note that a consumer of a queue has used up its credit."""
        if queue in self.consumers and not self._credit(queue):
            self.rotation.setdefault(queue)
            self._unwatched.pop(queue, None)

    def note_count(self, queue: QueueName, ready: int) -> None:
        """Note how many messages a queue has."""
        self._uncounted[queue] = ready // _COUNTED_AFTER

    def begin_turn(self, queue: QueueName) -> bool:
        """Note a turn of a queue; return whether it must count the queue."""
        left = self._uncounted.get(queue, 0)
        self._uncounted[queue] = max(0, left - 1)
        return not left

    def note_latency(self, seconds: float) -> None:
        """Note how long a turn has waited for its delivery."""
        self._latency += (seconds - self._latency) / _SMOOTHING

    def recount_after(self) -> float:
        """Return the seconds after which the message of a turn may have gone to another consumer.

        With a fixed time, a busy or distant broker would get a further request for each call.

        >>> turns = Turns(lambda _queue: 0.0)
        >>> turns.recount_after()
        0.02
        >>> for _ in range(50):
        ...     turns.note_latency(0.04)
        >>> round(turns.recount_after(), 2)
        0.12
        """
        return min(max(_SOONEST_RECOUNT, _LATE * self._latency), _LATEST_RECOUNT)

    def note_answer(self, queue: QueueName, *, has_more: bool) -> None:
        """Note that a turn has delivered its message, or will deliver none."""
        self._in_turn.discard(queue)
        if has_more and queue in self.consumers:
            self.rotation.setdefault(queue)
        self._watch_unless_served(queue)

    def note_ended(self, consumer: QueueConsumer) -> None:
        """Note that a consumer passes on nothing more."""
        queue = consumer.queue
        if consumer in self.consumers.get(queue, ()):
            self.consumers[queue].remove(consumer)
            self._watch_unless_served(queue)

    def _watch_unless_served(self, queue: QueueName) -> None:
        is_served = queue in self.rotation or queue in self._in_turn
        if queue in self.consumers and not (is_served or self._credit(queue)):
            self._unwatched.setdefault(queue)

    def keeps(self, consumer: QueueConsumer, room: Room) -> bool:
        """Return whether a consumer whose calls have all ended gets credit again."""
        queue = consumer.queue
        granted = self._granted(queue)
        is_known = consumer in self.consumers.get(queue, ())
        if not is_known or room.free <= 0 or granted > room.prefetch:
            return False
        if room.in_order and (self._credit(queue) or queue in self._in_turn):
            return False
        if not room.singly:
            return consumer.prefetch >= granted // _SMALL
        return self._keeps_singly(consumer)

    def _keeps_singly(self, consumer: QueueConsumer) -> bool:
        queue = consumer.queue
        if self._credit(queue) >= _MAX_IDLE:
            return False
        if consumer.prefetch == 1 and queue in self._unwatched:  # a new one would do the same
            return True

        rivals = self.rotation.keys() - {queue}
        if consumer.is_turn:
            return not rivals

        mark = self._mark_of(queue)
        return consumer.prefetch == 1 and all(mark < self._mark_of(rival) for rival in rivals)

    def end_turn(self, consumer: QueueConsumer) -> None:
        """Note that a consumer was cancelled instead; its queue goes to the back."""
        if consumer.queue in self.rotation:
            self.rotation[consumer.queue] = self.rotation.pop(consumer.queue)
        self.note_ended(consumer)

    def requests(self, room: Room, closed: Collection[QueueName], now: float) -> list[Request]:
        """Return what to request now, of all queues but the `closed` ones.

        The caller adds the consumers that it starts to `consumers`.
        """
        if not room.prefetch or not (self._unwatched or self.rotation):
            return []

        unwatched = [queue for queue in self._unwatched if queue not in closed]
        if unwatched and self._are_places_scarce(room, closed):
            unwatched = [queue for queue in unwatched if not self._has_young_turn(queue, now)]
        for queue in unwatched:
            del self._unwatched[queue]
        unwatched = [queue for queue in unwatched if not self._credit(queue)]

        # One consumer keeps the order of a queue, which the intake of held calls needs.
        if len(self.consumers) == 1 and not room.singly:
            self.rotation |= dict.fromkeys(unwatched)
        watches = [Request(queue, 1) for queue in unwatched if queue not in self.rotation]

        waiting = [queue for queue in self.rotation if queue not in closed]
        if room.singly:
            return watches + self._take_turns(waiting, room.free - len(self._in_turn))
        if room.passed < room.prefetch and waiting:
            return watches + self._share_out(waiting, room, now)
        return watches

    def _are_places_scarce(self, room: Room, closed: Collection[QueueName]) -> bool:
        """Return whether each free place is for a turn, whose answer leads to further requests."""
        waiting = sum(queue not in closed and not self._credit(queue) for queue in self.rotation)
        return room.singly and (room.free <= 0 or room.free - len(self._in_turn) < waiting)

    def _has_young_turn(self, queue: QueueName, now: float) -> bool:
        return any(
            consumer.is_turn and now - consumer.credited_at < _ENDS_SOON
            for consumer in self.consumers[queue]
        )

    def replaced_consumers(self, queue: QueueName, room: Room) -> list[QueueConsumer]:
        """Return the consumers that must get no more credit after a request for their queue."""
        consumers = self.consumers[queue] if room.in_order else ()
        return [consumer for consumer in consumers if consumer.prefetch > 1 or not room.singly]

    def _take_turns(self, waiting: list[QueueName], free: int) -> list[Request]:
        for queue in waiting:
            if self._credit(queue):
                del self.rotation[queue]
        waiting = sorted(filter(self.rotation.__contains__, waiting), key=self._mark_of)

        requests = []
        for queue in waiting[: max(0, free)]:
            del self.rotation[queue]
            if free < len(waiting) or self._in_turn:
                self._in_turn.add(queue)
                requests.append(Request(queue, TURN))
            else:
                # Doubling fills many places in few round trips, and wastes few consumers.
                count = min(len(self.consumers[queue]), free // (2 * len(waiting)))
                requests += [Request(queue, 1)] * max(1, count)
        return requests

    def _demand(self, now: float) -> tuple[set[QueueName], int]:
        """Return the queues that are in use, and the deliveries that they are expected to send."""
        active = set()
        expected = 0
        for queue, consumers in self.consumers.items():
            for consumer in consumers:
                is_new = now - consumer.credited_at < FILLED_WITHIN
                if is_new:
                    expected += max(0, consumer.credit)
                if is_new or consumer.credit < consumer.prefetch:
                    active.add(queue)
        return active, expected

    def _share_out(self, waiting: list[QueueName], room: Room, now: float) -> list[Request]:
        active, expected = self._demand(now)
        active.update(waiting)
        unused = room.free - expected

        requests = []
        for number, queue in enumerate(waiting):
            granted = self._granted(queue)
            of_unused = -(-unused // (len(waiting) - number))
            to_share = min(max(1, room.prefetch // len(active)) - granted, max(1, granted))
            size = min(max(of_unused, to_share), room.prefetch - granted, MAX_PREFETCH)

            if room.in_order:
                is_granted = size >= max(1, granted // 4) and not self._credit(queue)
            else:
                is_granted = size >= max(1, granted // _SMALL)

            if is_granted:
                requests.append(Request(queue, size + granted if room.in_order else size))
                unused -= size
            if is_granted or self._credit(queue):
                del self.rotation[queue]
        return requests

    def expects_unused_credit(self, room: Room) -> bool:
        """Return whether a queue may get more when the credit of another has stayed unused."""
        has_place = room.free > max(0, room.prefetch // _SMALL - 1)
        return has_place and bool(self.rotation) and not room.singly

    def is_redundant(self, consumer: QueueConsumer) -> bool:
        """Return whether another consumer watches its queue."""
        return self._credit(consumer.queue) > max(0, consumer.credit)

    def _granted(self, queue: QueueName) -> int:
        return sum(consumer.prefetch for consumer in self.consumers.get(queue, ()))

    def _credit(self, queue: QueueName) -> int:
        return sum(max(0, consumer.credit) for consumer in self.consumers.get(queue, ()))
