"""Finds the queues that need no frequent checks: the empty ones of processors that have no calls.

A message in such a queue goes to a worker at once, or starts one if the processor is idle. Either
changes the record of that worker. Until then the queues stay empty, unless an operator or an outage
interferes. So they are checked in turns, and a host may have thousands of them at little cost.

RabbitMQ is asked for each queue separately. So the empty queues of a processor are also checked in
turns while it has few calls, and room for more: these queues are *calm*.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import datetime

from flowctl.broker.base import Depth
from flowctl.model.addresses import QueueName, is_dead
from flowctl.model.cluster.fleet import Worker
from flowctl.model.cluster.placement import Fleet
from flowctl.model.networks.flow import Processor, SocketSpec
from flowctl.model.networks.nodes import HOLDING
from flowctl.model.states import AgentStatus, WorkerStatus
from flowctl.services.leader.fleet_cache import CachedFleet
from flowctl.services.leader.flow_cache import CachedFlows

Key = tuple[str, str]
"""Network and name of a processor."""
Beats = dict[Key, list[datetime]]
"""The last heartbeats of the workers of each processor without calls."""

ROUNDS = 24
"""Checks within which each quiet queue has its turn."""
LEAST = 10
"""Quiet queues that are included in each check anyway."""
CALM_ROUNDS, CALM_LEAST = 6, 5
"""The same two for calm queues, which no heartbeat of a worker has checked."""
FEW_CALLS = 2
"""Calls for each queue between two checks, beyond which a processor may have a backlog unseen."""


class Turns:
    """Selects a part of many names for each check, those first that have waited longest."""

    def __init__(self, *, is_calm: bool = False) -> None:
        self._is_calm = is_calm
        self._waiting: list[QueueName] = []

    def take(self, names: frozenset[QueueName]) -> list[QueueName]:
        """Return the names whose turn it is."""
        waiting = [name for name in self._waiting if name in names]
        waiting += sorted(names.difference(waiting))
        rounds, least = (CALM_ROUNDS, CALM_LEAST) if self._is_calm else (ROUNDS, LEAST)
        count = max(least, -(-len(names) // rounds))
        self._waiting = waiting[count:] + waiting[:count]
        return waiting[:count]


class QuietQueues:
    """The depths of all queues. One thread measures; others may read `names`."""

    def __init__(self, *, spares_broker: bool = False) -> None:
        self.names: frozenset[QueueName] = frozenset()
        """The queues that were quiet at the last measurement."""
        self.calm: frozenset[QueueName] = frozenset()
        """Those that were calm; none unless `spares_broker`."""
        self._spares_broker = spares_broker
        self._ended: dict[tuple[str, int], int] = {}
        """The calls that each process of a worker had ended then."""
        self._depths: Mapping[QueueName, Depth] = {}
        self._beats: Beats = {}
        self._revision = -1
        self._inputs: tuple[int, int] | None = None
        """The revision of the flows and the reading of the fleet at the last measurement."""
        self._turns = Turns()
        self._calm_turns = Turns(is_calm=True)

    def measure(
        self,
        model: CachedFlows,
        cached: CachedFleet,
        read_depths: Callable[[Sequence[QueueName]], Mapping[QueueName, Depth]],
    ) -> Mapping[QueueName, Depth]:
        """Return the depths of all queues that exist; the fleet must have been read before.

        Raises:
            BrokerUnavailable: from `read_depths`; the next measurement includes all queues.
        """
        fleet = cached.fleet
        inputs = model.revision, cached.reading
        rests = inputs == self._inputs
        beats = self._beats if rests else _beats_without_calls(model, fleet)
        owners = model.owners

        quiet = self.names if rests else self._still_quiet(model, fleet, beats)
        if self._spares_broker and not rests:
            self.calm = self._still_calm(model, fleet)
        due = self._turns.take(quiet - self.calm) + self._calm_turns.take(self.calm)
        skipped = (quiet | self.calm).difference(due)

        try:
            depths = dict(read_depths([name for name in owners if name not in skipped]))
            if not all(_is_quiet(name, depths.get(name)) for name in due):
                depths |= read_depths(sorted(skipped))  # the cause may concern others as well
            else:
                depths |= {name: self._depths[name] for name in skipped}
        except BaseException:
            self.names = self.calm = frozenset()
            self._depths = {}
            self._inputs = None
            raise

        if rests and depths == self._depths:
            return self._depths

        self.calm = frozenset(name for name in self.calm if _is_quiet(name, depths.get(name)))
        self._inputs = inputs
        self._depths = depths
        self._beats = beats
        self._revision = fleet.revision
        self.names = frozenset(
            name
            for name, depth in depths.items()
            if owners[name] in beats and _is_quiet(name, depth)
        )
        return depths

    def _still_calm(self, model: CachedFlows, fleet: Fleet) -> frozenset[QueueName]:
        """Return the empty queues of the processors that would take their next messages at once."""
        before = self._ended
        self._ended = {(worker.name, worker.pid): _count_ended(worker) for worker in fleet.workers}
        if fleet.revision != self._revision:  # a running worker may have stopped consuming
            return frozenset()

        calls = Counter[Key]()
        for worker in fleet.workers:
            ended = _count_ended(worker) - before.get((worker.name, worker.pid), 0)
            calls[worker.network, worker.processor] += ended

        queues = Counter(model.consumers.values())
        roomy = {key for key in _with_room(fleet) if calls[key] <= FEW_CALLS * queues[key]}
        delaying = {(s.network, s.name) for s in model.sockets if _delays_own_calls(s.spec)}
        return frozenset(
            name
            for name, key in model.consumers.items()
            if key in roomy and name not in model.held
            if (key[0], model.targets[name]) not in delaying
            if _is_quiet(name, self._depths.get(name))
        )

    def _still_quiet(self, model: CachedFlows, fleet: Fleet, beats: Beats) -> frozenset[QueueName]:
        """Return the quiet queues of the processors whose workers have reported nothing since."""
        unchanged = {key for key, times in beats.items() if self._beats.get(key) == times}
        if fleet.revision != self._revision:  # a running worker may have stopped consuming
            unchanged -= awake(fleet.workers)
        return frozenset(name for name in self.names if model.owners.get(name) in unchanged)


def is_idle(worker: Worker) -> bool:
    """Return whether a worker has no process, and its agent starts one for the next message."""
    return not worker.pid and worker.status is WorkerStatus.RUNNING


def awake(workers: Iterable[Worker]) -> set[Key]:
    """Return the processors with a worker that is not idle."""
    return {(worker.network, worker.processor) for worker in workers if not is_idle(worker)}


def _beats_without_calls(model: CachedFlows, fleet: Fleet) -> Beats:
    """Return the heartbeats of the workers of each processor that has no calls to run."""
    running = {agent.name for agent in fleet.agents if agent.status is AgentStatus.RUNNING}
    excluded = {
        (worker.network, worker.processor) for worker in fleet.workers if not is_free(worker)
    }
    delaying = {
        (processor.network, processor.name)
        for processor in fleet.processors
        if _delays_calls(processor)
    }
    excluded |= delaying & awake(fleet.workers)
    excluded |= {model.consumers[queue] for queue in model.held}

    beats: Beats = defaultdict(list)
    for worker in fleet.workers:
        if (key := (worker.network, worker.processor)) not in excluded and worker.agent in running:
            beats[key].append(worker.heartbeat_at)
    return dict(beats)


def is_free(worker: Worker) -> bool:
    """Return whether a worker would run the next message at once."""
    is_serving = worker.status is WorkerStatus.RUNNING and worker.executors > 0
    return is_idle(worker) or (is_serving and not worker.busy and not worker.reason)


def _count_ended(worker: Worker) -> int:
    return worker.call_report.ended if worker.call_report else 0


def _with_room(fleet: Fleet) -> set[Key]:
    """Return the processors of which all workers serve, and each could begin another call."""
    running = {agent.name for agent in fleet.agents if agent.status is AgentStatus.RUNNING}
    calls_per_executor = {
        (processor.network, processor.name): processor.spec.calls_per_executor
        for processor in fleet.processors
        if not (processor.spec.rate or processor.spec.type in HOLDING or processor.rollout)
    }

    has_room: dict[Key, bool] = {}
    for worker in fleet.workers:
        key = worker.network, worker.processor
        is_serving = worker.agent in running and worker.status is WorkerStatus.RUNNING
        is_full = worker.busy >= worker.executors * calls_per_executor.get(key, 0)
        is_held_up = worker.reason or (worker.call_report and worker.call_report.waits_for_queue)
        has_room[key] = has_room.get(key, True) and is_serving and not (is_full or is_held_up)
    return {key for key, is_true in has_room.items() if is_true}


def _delays_own_calls(socket: SocketSpec) -> bool:
    return bool(socket.rate or socket.has_partitions or socket.batch)


def _delays_calls(processor: Processor) -> bool:
    """Return whether messages may wait although a worker is free."""
    spec = processor.spec
    if spec.rate or spec.type in HOLDING:
        return True
    return any(socket.rate or socket.has_partitions for socket in spec.sockets)


def _is_quiet(name: QueueName, depth: Depth | None) -> bool:
    """Return whether a queue exists, is empty, and has a consumer if it needs one."""
    if depth is None or depth.waiting or depth.unacked:
        return False
    return depth.consumers > 0 or is_dead(name)
