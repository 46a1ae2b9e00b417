"""What a worker requests of sockets with partitions: messages to store, and calls to run. Pure.

One worker of the processor consumes the queues of these sockets and stores the calls; all workers
take them from the database. `commit/held_calls.py` does both in the committer's thread.
"""

from collections.abc import Mapping, Sequence

from msgspec import Struct, structs

from agentd.worker.call.active_call import SUSPECT_AFTER, ActiveCall
from agentd.worker.intake.triage import Triage, local_delivery
from flowctl.model.addresses import QueueName, SocketName, priority_queue, whole_queue
from flowctl.model.calls.held_calls import LimitPlace, TakenCall
from flowctl.model.calls.messages import Outgoing, rank_of
from flowctl.model.cluster.placement import Assignment

INTAKE_PREFETCH = 2000
"""Messages of one queue that are being stored. It is fixed: two consumers would mix them."""
MAX_LINGER = 0.02
"""Seconds that an outcome waits for others: the next call of its partition waits for its commit."""


class Demand(Struct, frozen=True):
    """The state of the worker, as far as it concerns held calls."""

    assignment: Assignment | None = None
    accepts: bool = False
    """Whether it accepts calls at all, even if its executors are busy."""
    max_taken: int = 0
    """How many taken calls it holds at once."""
    max_taken_by_socket: Mapping[str, int] = {}
    """The same for sockets with a separate lane, by name; their calls are not in `max_taken`."""


class PartitionIntake:
    """The side of the main thread; the committer decides whether this worker is the intake."""

    def __init__(self) -> None:
        self.queues: frozenset[QueueName] = frozenset()
        """The queues that this worker consumes as the intake."""
        self.has_loaded = False
        """Whether the parameters of the tasks are known, which paths and joins need."""
        self.is_connected = True
        self._demand = Demand()

    def lanes(
        self, assignment: Assignment | None, lanes: Mapping[QueueName, str]
    ) -> dict[QueueName, str]:
        """Return the lanes, with one for each queue of the intake and none for another intake's."""
        ordered = intake_queues(assignment)
        others = {queue: lane for queue, lane in lanes.items() if queue not in ordered}
        return others | {queue: queue for queue in ordered.keys() & self.queues}

    def prefetch_by_lane(self, *, accepts: bool) -> dict[str, int]:
        """Return the prefetch of those lanes."""
        assignment = self._demand.assignment
        lengths = held_lengths(assignment) if assignment and self.queues else {}
        return {
            queue: min(INTAKE_PREFETCH, lengths.get(whole_queue(queue), INTAKE_PREFETCH))
            if accepts
            else 0
            for queue in self.queues
        }

    def change(self, demand: Demand) -> Demand | None:
        """Return the demand for the committer; None if it is unchanged."""
        if not (self.has_loaded and self.is_connected):
            demand = structs.replace(demand, accepts=False)
        before = self._demand
        self._demand = demand
        return None if demand == before else demand


def intake_queues(assignment: Assignment | None) -> dict[QueueName, int]:
    """Return the queues of the sockets with partitions, with the ranks of their priorities.

    Values for gathers have no order, and are omitted.
    """
    if assignment is None:
        return {}
    sockets = {s.name: s for s in assignment.sockets if s.spec.has_partitions}
    whole = {socket.queue: socket.default_priority(None) for socket in sockets.values()}
    for plug in assignment.inbound:
        if plug.spec.target in sockets and not plug.spec.gather:
            whole[plug.queue] = sockets[SocketName(plug.spec.target)].default_priority(plug)
    parts = {
        priority_queue(queue, priority): priority
        for queue in whole
        for priority in assignment.priorities.get(queue, ())
    }
    return {
        queue: rank_of(priority)
        for part, priority in (whole | parts).items()
        for queue in (part, *assignment.successors.get(part, ()))
    }


def held_lengths(assignment: Assignment) -> dict[QueueName, int]:
    """Return the `max_length` of the queues of the intake.

    With so many held calls, it leaves the rest in the queue.
    """
    queues = intake_queues(assignment)
    # A sender may have the place that the held calls of such a socket need.
    sharing = {
        socket.name for socket in assignment.sockets if socket.spec.limit and socket.spec.limit.name
    }
    return {
        plug.queue: plug.spec.queue.max_length
        for plug in assignment.inbound
        if plug.spec.queue.max_length
        and plug.queue in queues
        and not (plug.name in assignment.unpaced and plug.spec.target in sharing)
    }


def taken_calls(
    triage: Triage, taken: Sequence[TakenCall], now: float
) -> tuple[list[ActiveCall], list[LimitPlace]]:
    """Return the calls for the admission, and the places of those whose socket is gone here."""
    calls = []
    unbound = []
    queues = triage.queues()

    for held in taken:
        queue = held.queue if held.queue in queues else held.place.socket  # its plug was removed
        queue = part if (part := priority_queue(queue, held.message.priority)) in queues else queue
        triaged = triage.sort(
            [local_delivery(Outgoing(queue=queue, message=held.message))], {}, now
        )

        for call in triaged.calls.values():
            call.tags = []
            call.place = held.place
            call.has_expired = held.has_expired
            call.redelivered = held.starts > 1
            call.suspect = held.starts > SUSPECT_AFTER
            calls.append(call)
        if not triaged.calls:
            unbound.append(held.place)

    return calls, unbound
