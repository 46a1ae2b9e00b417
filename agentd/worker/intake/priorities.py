"""Decides whether a call must wait for messages of higher priorities at the broker. Pure.

Each priority has its own prefetch, so a worker may hold low calls while the next high ones are on
their way. When a priority may have filled its prefetch, lower calls therefore wait until the broker
has reported its queues as empty.

`rank` is 0 for the priority high, 1 for normal and 2 for low. The committer counts the ready
messages at the broker: `holds_back` requests a count, `to_count` names the queues, and `report`
receives the result.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from math import inf

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallRoute
from agentd.worker.intake.consumer import GATHERS
from agentd.worker.intake.triage import lane_of
from flowctl.model.addresses import QueueName

RECOUNT_AFTER = 0.02
"""Least seconds between two counts, if the first found messages."""
_LOWEST = 2


class Backlogs:
    """The priorities of which messages may wait at the broker.

    Lanes are separate: the calls of a socket that wait for its rate or its batch hold back no other
    socket.
    """

    def __init__(self) -> None:
        self.is_used = False
        """Whether the queues of the worker have different priorities."""
        self._queues: dict[QueueName, tuple[str, int]] = {}
        """Lane and rank of the queues for which lower ones wait."""
        self._ranks: dict[str, int] = {}
        """By lane: the highest priority that may have a backlog."""
        self._counted: dict[str, int] = {}
        """By lane: the highest priority that had ready messages at the last count."""
        self._arrived = Counter[tuple[str, int]]()
        """Calls since the last count, by lane and rank."""
        self._prefetch = 0
        self._is_needed = self._is_counting = False
        self._count_at = 0.0

    def assign(self, routes: Mapping[QueueName, CallRoute]) -> None:
        """Set the queues that are consumed."""
        places = {queue: (lane_of(route), route.rank) for queue, route in routes.items()}
        # The last pair of a lane wins, which has its lowest priority.
        lowest = dict(sorted(places.values()))
        self.is_used = len({rank for _, rank in places.values()}) > 1
        self._queues = {
            queue: (lane, rank)
            for queue, (lane, rank) in places.items()
            if rank < lowest[lane]
            and lane != GATHERS
            and not routes[queue].socket.spec.has_partitions
        }
        self._assume_all()

    def set_prefetch(self, prefetch: int) -> None:
        """Set that of each lane; while it is 0, no delivery shows a backlog."""
        self._prefetch = prefetch
        if not prefetch:
            self._assume_all()

    def _assume_all(self) -> None:
        self._ranks = dict(sorted(self._queues.values(), reverse=True))

    def note(self, calls: Iterable[ActiveCall]) -> None:
        """Count calls that arrive; half a prefetch of them is taken for a backlog."""
        for call in calls:
            place = lane, rank = lane_of(call.route), call.route.rank
            if rank < self._ranks.get(lane, 0):
                self._arrived[place] += 1
                if 2 * self._arrived[place] >= self._prefetch:
                    self._ranks[lane] = rank

    def holds_back(self, call: ActiveCall) -> bool:
        """Return whether a call must wait; `to_count` then returns the queues that decide it."""
        # A call that has a place in its partition would keep high calls of that partition waiting.
        self._is_needed = (
            not call.place and self._ranks.get(lane_of(call.route), _LOWEST) < call.route.rank
        )
        return self._is_needed

    def is_behind_backlog(self, call: ActiveCall) -> bool:
        """Return whether the last count found messages that every worker starts before a call."""
        return self._counted.get(lane_of(call.route), _LOWEST) < call.route.rank

    @property
    def count_due(self) -> float:
        """When `to_count` returns queues, in monotonic seconds."""
        return self._count_at if self._is_needed and not self._is_counting else inf

    def to_count(self, now: float) -> list[QueueName]:
        """Return the queues whose ready messages are to be counted now, and passed to `report`."""
        if now < self.count_due:
            return []
        self._is_needed = False
        self._is_counting = bool(self._queues)
        return list(self._queues)

    def report(self, filled: Iterable[QueueName], now: float) -> None:
        """Set the queues that had ready messages."""
        places = [self._queues[queue] for queue in filled if queue in self._queues]
        self._counted = dict(sorted(places, reverse=True))
        self._ranks = dict.fromkeys(self._ranks, _LOWEST) | self._counted
        self._arrived.clear()
        self._is_counting = False
        self._count_at = now + RECOUNT_AFTER if places else now
