"""The free slots, memory and GPUs of each agent during one planning run.

Retired deployments keep their resources until their worker has ended, so what is assigned is really
free and no agent is overcommitted.

The built-in strategies choose the emptiest agents, or with `packs` the fullest. `best_hosts` pops
these from a heap, and `take` puts them back with what they then have free.
"""

import heapq
from collections.abc import Iterable, Mapping
from operator import itemgetter
from typing import NamedTuple

from flowctl.extensions.placement import Host, Rank, emptiest, fullest
from flowctl.model.cluster.fleet import Agent, Deployment
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.reservations import NOTHING, Reservation, executors_for
from flowctl.model.states import GONE, HALTED, AgentStatus, Desired
from flowctl.planning.amounts import Amounts
from flowctl.planning.desired_concurrency import is_eligible

Constraint = tuple[str, bool, tuple[tuple[str, str], ...]]
"""Requirements of a processor for its agent: host, whether it needs a container engine, labels,
user, and whether it is built in.
"""


def is_gone(agent: Agent | None) -> bool:
    """Return whether the deployments of the agent must be placed elsewhere at once."""
    return agent is None or agent.status in GONE


def is_draining(agent: Agent) -> bool:
    """Return whether the agent must have no deployments: it was asked to stop, or is stopping."""
    if agent.requested_status in HALTED:
        return True
    return agent.status is AgentStatus.DRAINING and agent.requested_status is not Desired.PAUSED


def takes_new(agent: Agent) -> bool:
    """Return whether the agent may get more slots to serve."""
    is_open = agent.status is AgentStatus.RUNNING and agent.requested_status is Desired.RUNNING
    is_unhealthy = agent.resources.extensions and agent.resources.health_problem
    return is_open and not (is_unhealthy or agent.resources.is_memory_exceeded)


def constraint_of(spec: ProcessorSpec) -> Constraint:
    """Return what decides which agents are eligible for a processor."""
    labels = tuple(sorted(spec.labels.items()))
    return spec.host, bool(spec.container.image), labels


class Largest(NamedTuple):
    """The most memory and GPUs that one agent with a free slot has left, with its name."""

    memory: tuple[int, str]
    gpus: tuple[int, str]


class FreeCapacity:
    """What all agents have free, assigned one choice at a time.

    `needs` are the reservations of processors, by network and name; others need only slots.
    `sharing` has the `calls_per_executor` of processors where it is not 1.
    """

    def __init__(
        self,
        agents: Iterable[Agent],
        deployments: Iterable[Deployment],
        needs: Mapping[tuple[str, str], Reservation] | None = None,
        sharing: Mapping[tuple[str, str], int] = {},
    ) -> None:
        self.agents = {agent.name: agent for agent in agents}
        self._accepting = {name for name, agent in self.agents.items() if takes_new(agent)}
        self.unchecked = [
            agent
            for agent in self.agents.values()
            if agent.resources.extensions and agent.status is AgentStatus.RUNNING
            if any(check.is_pending for check in agent.resources.extensions)
        ]
        """Agents that may accept work in a moment, when their health checks have run."""
        self.out_of_memory = [
            agent
            for agent in self.agents.values()
            if agent.resources.is_memory_exceeded and agent.status is AgentStatus.RUNNING
        ]
        """Agents that accept no work, because their executors use more than they offer."""

        self.left = {name: Amounts.from_agent(agent) for name, agent in self.agents.items()}
        """What deployments, also retired ones, leave of the offer of each agent."""
        needs = needs or {}
        for deployment in deployments:
            if deployment.agent in self.left:
                key = deployment.network, deployment.processor
                slots = executors_for(deployment.concurrency, sharing.get(key, 1))
                self.left[deployment.agent].take(needs.get(key, NOTHING), slots)

        self._queues: dict[tuple[bool, Constraint, Reservation], _AgentQueue] = {}
        self._popped: tuple[_AgentQueue | None, Iterable[str]] = None, ()
        self._candidates: dict[Constraint, list[Agent]] = {}
        self._open: dict[Constraint, int] = {}
        self._largest: dict[tuple[Constraint, Reservation], Largest | None] = {}

    def free(self, name: str, needs: Reservation = NOTHING) -> int:
        """Return how many more executors with these needs fit an agent; 0 if it accepts none."""
        return self.left[name].fits(needs) if name in self._accepting else 0

    def share(self, name: str) -> float:
        """Return the free part of the agent, from 0 to 1."""
        free = self.free(name)
        return free / self.agents[name].slots if free else 0.0

    def give_back(self, name: str, slots: int, needs: Reservation = NOTHING) -> None:
        """Release what so many executors on an agent needed."""
        if name in self.left:
            self.left[name].take(needs, -slots)

    def has_room(self, spec: ProcessorSpec) -> bool:
        """Return whether another executor of `spec` fits on an agent."""
        best = self.best_hosts(spec, 1, packs=False)
        # This only returns the agents to their heap.
        self.take(spec, {})
        return bool(best)

    def hosts(self, spec: ProcessorSpec, own: Mapping[str, int]) -> tuple[Host, ...]:
        """Return all agents that accept executors of `spec`; `own` has their number by agent."""
        names = (agent.name for agent in self.candidates(spec) if agent.name in self._accepting)
        return tuple(self._host(name, spec.resources, own.get(name, 0)) for name in names)

    def best_hosts(self, spec: ProcessorSpec, executors: int, *, packs: bool) -> tuple[Host, ...]:
        """Return only those `hosts` that a built-in strategy can choose for so many executors.

        `take` must follow. Otherwise the time of planning would grow with processors times agents.
        """
        key = (packs, constraint_of(spec), spec.resources)
        if (queue := self._queues.get(key)) is None:
            names = [agent.name for agent in self.candidates(spec)]
            queue = self._queues[key] = _AgentQueue(names, self, spec.resources, packs=packs)
        best: dict[str, Host] = {}
        while executors > 0 and (name := queue.pop(self)):
            if name not in best:
                best[name] = host = self._host(name, spec.resources, 0)
                executors -= host.room if packs else 1
        self._popped = queue, best
        return tuple(best.values())

    def take(self, spec: ProcessorSpec, placed: Mapping[str, int]) -> None:
        """Assign what so many executors on each agent need."""
        for name, executors in placed.items():
            self.left[name].take(spec.resources, executors)
        popped_from, popped = self._popped
        self._popped = None, ()
        for queue in self._queues.values():
            if queue is popped_from:
                for name in popped:
                    queue.put(name, self)
            # A fuller agent rises in such a heap, so `pop` would find it too late.
            elif queue.packs:
                for name in placed:
                    queue.put(name, self)

    def _host(self, name: str, needs: Reservation, executors: int) -> Host:
        agent = self.agents[name]
        left = self.left[name]
        return Host(
            name=name,
            labels=agent.labels,
            slots=agent.slots,
            free_slots=max(0, left.slots),
            room=left.fits(needs),
            executors=executors,
            cpu_percent=agent.resources.cpu_percent,
        )

    def candidates(self, spec: ProcessorSpec) -> list[Agent]:
        """Return the agents that `spec` allows, whatever their status."""
        key = constraint_of(spec)
        if key not in self._candidates:
            named = [self.agents[spec.host]] if spec.host in self.agents else []
            agents = named if spec.host else self.agents.values()
            self._candidates[key] = [agent for agent in agents if is_eligible(agent, spec)]
        return self._candidates[key]

    def open_agents(self, spec: ProcessorSpec) -> int:
        """Return how many agents that `spec` allows accept deployments, free slots or not."""
        key = constraint_of(spec)
        if key not in self._open:
            self._open[key] = sum(takes_new(candidate) for candidate in self.candidates(spec))
        return self._open[key]

    def largest(self, spec: ProcessorSpec) -> Largest | None:
        """Return what was left when `spec` no longer fitted; None if no agent had a free slot."""
        key = (constraint_of(spec), spec.resources)
        if key not in self._largest:
            names = sorted(agent.name for agent in self.candidates(spec) if self.free(agent.name))
            left = [(self.left[name], name) for name in names]
            memory = [(amounts.memory, name) for amounts, name in left]
            gpus = [(amounts.gpus, name) for amounts, name in left]
            most = itemgetter(0)
            largest = Largest(max(memory, key=most), max(gpus, key=most)) if left else None
            self._largest[key] = largest
        return self._largest[key]


class _AgentQueue:
    """The agents with room for certain executors, best first; outdated entries are reinserted."""

    def __init__(
        self, names: Iterable[str], capacity: FreeCapacity, needs: Reservation, *, packs: bool
    ) -> None:
        self.packs = packs
        self._needs = needs
        self._rank = fullest if packs else emptiest
        self._names = frozenset(name for name in names if capacity.free(name, needs))
        self._heap = [self._entry(name, capacity) for name in self._names]
        heapq.heapify(self._heap)

    def pop(self, capacity: FreeCapacity) -> str | None:
        """Remove and return the best agent with room for another executor."""
        while self._heap:
            entry = heapq.heappop(self._heap)
            name = entry[-1]
            if not capacity.left[name].fits(self._needs):
                continue
            fresh = self._entry(name, capacity)
            if fresh == entry:
                return name
            heapq.heappush(self._heap, fresh)
        return None

    def put(self, name: str, capacity: FreeCapacity) -> None:
        """Insert an agent at its present position."""
        if name in self._names and capacity.left[name].fits(self._needs):
            heapq.heappush(self._heap, self._entry(name, capacity))

    def _entry(self, name: str, capacity: FreeCapacity) -> Rank:
        return self._rank(name, capacity.agents[name].slots, capacity.left[name].slots)
