"""The planner: assigns processors to agents. A snapshot of the fleet in, steps out.

Processors get their desired concurrency as far as there are free slots, memory and GPUs, with as
few changes as possible: production first, and then the oldest. Nothing is assigned twice: what
retired deployments use is free only in a later snapshot, when their workers have ended.

A retired deployment is removed after its running calls. `_Draft` holds the planned concurrency of
each other deployment; `leave`, `shrink`, `evict` and `grow` change it in this order, and `steps`
returns the differences.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Set
from functools import partial
from itertools import chain, count, product

from msgspec import Struct

from flowctl.base.text.formatting import plural
from flowctl.extensions.kinds import STRATEGY
from flowctl.extensions.placement import PlacementRequest, balanced
from flowctl.model.cluster.fleet import Agent, Deployment
from flowctl.model.cluster.placement import Create, Fleet, PlacementStep, Resize, Retire
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.reservations import NOTHING, Reservation, executors_for
from flowctl.model.states import SERVING, AgentStatus, Desired
from flowctl.planning.amounts import Amounts
from flowctl.planning.desired_concurrency import is_eligible, ready_concurrency, target_concurrency
from flowctl.planning.free_capacity import FreeCapacity, is_draining, is_gone, takes_new
from flowctl.planning.holders import Holders
from flowctl.planning.shortage import why_exceeded, why_unplaced

Key = tuple[str, str]
"""Network and name, of a processor or of a deployment."""
CallStrategy = Callable[[str, PlacementRequest], Mapping[str, int] | None]
"""Returns the checked result of the extension with this name; None if that has to wait for a later
plan.
"""


class Unplaced(Struct, frozen=True, kw_only=True):
    """Concurrency of a processor that could not be placed."""

    network: str
    processor: str
    concurrency: int
    reason: str
    """Empty while its strategy or a health check has yet to answer."""


class PlacementPlan(Struct, frozen=True, kw_only=True):
    """The steps in order, and what could not be placed."""

    steps: tuple[PlacementStep, ...] = ()
    unplaced: tuple[Unplaced, ...] = ()


def without_extensions(_name: str, request: PlacementRequest) -> Mapping[str, int]:
    """Place executors by the default strategy."""
    return balanced(request)


def plan(fleet: Fleet, extension: CallStrategy = without_extensions) -> PlacementPlan:
    """Return the fewest steps to the desired state, and the reasons for what is not possible."""
    draft = _Draft(fleet, extension)

    # In a large fleet, nearly all processors are in place.
    processors = [processor for processor in fleet.processors if not draft.is_in_place(processor)]
    processors.sort(key=partial(precedence, fleet))

    deployed = [processor for processor in processors if draft.is_deployed(processor)]
    for processor in deployed:
        draft.leave(processor)
    for processor in deployed:
        draft.shrink(processor)
    draft.evict(deployed)

    unplaced = [draft.grow(one) for one in processors if one.network not in fleet.copies]
    draft.close(fleet.closed_to_copies)
    unplaced += [draft.grow(one) for one in processors if one.network in fleet.copies]

    return PlacementPlan(steps=draft.steps(), unplaced=tuple(filter(None, unplaced)))


class _Draft:
    """The planned deployments beside the present ones."""

    def __init__(self, fleet: Fleet, extension: CallStrategy) -> None:
        self._strategies = {network: name.lower() for network, name in fleet.strategies.items()}
        self._extension = extension
        self._needs = {
            (processor.network, processor.name): processor.spec.resources
            for processor in fleet.processors
            if processor.spec.resources
        }
        self._calls_per_executor = {
            (processor.network, processor.name): processor.spec.calls_per_executor
            for processor in fleet.processors
        }

        self._capacity = FreeCapacity(
            fleet.agents, fleet.deployments, self._needs, self._calls_per_executor
        )
        self._holders = Holders(fleet, self._capacity)
        self._steady_agents = {
            name: agent
            for name, agent in self._capacity.agents.items()
            if not (is_gone(agent) or is_draining(agent) or self._capacity.left[name].is_exceeded())
        }

        self._busy = {(w.network, w.deployment): w.busy for w in fleet.workers if w.busy}
        self._ready = {(w.network, w.deployment): w.executors for w in fleet.workers}
        self._exceeded: dict[str, Amounts] = {}
        """What is left of the offer of agents whose pinned deployments exceed it."""

        self._names = {(deployment.network, deployment.name) for deployment in fleet.deployments}
        self._unused_names: dict[Key, Iterator[str]] = {}
        self._creates: list[Create] = []
        self._concurrency: dict[Key, int] = {}
        """The planned concurrency of each deployment; 0 retires it."""
        self._deployments: dict[Key, list[Deployment]] = defaultdict(list)
        self._retiring_calls: dict[Key, int] = defaultdict(int)
        """The calls of each processor that its retired deployments still run."""

        for deployment in sorted(fleet.deployments, key=_key_of):
            if deployment.requested_status is not Desired.REMOVED:
                self._deployments[deployment.network, deployment.processor].append(deployment)
                self._concurrency[_key_of(deployment)] = deployment.concurrency
            elif not is_gone(self._capacity.agents.get(deployment.agent)):
                running = self._busy.get(_key_of(deployment), 0)
                self._retiring_calls[deployment.network, deployment.processor] += running

    def is_in_place(self, processor: Processor) -> bool:
        """Return whether a processor has its concurrency, on agents where nothing must change."""
        concurrency = 0
        for deployment in self._deployments.get((processor.network, processor.name), ()):
            agent = self._steady_agents.get(deployment.agent)
            if agent is None or not is_eligible(agent, processor.spec):
                return False

            concurrency += deployment.concurrency

        return concurrency == target_concurrency(processor)

    def is_deployed(self, processor: Processor) -> bool:
        """Return whether a processor has deployments."""
        return (processor.network, processor.name) in self._deployments

    def leave(self, processor: Processor) -> None:
        """Retire deployments that may not stay on their agent."""
        needs_none = target_concurrency(processor) == 0
        for deployment in self._unpinned(processor):
            agent = self._capacity.agents.get(deployment.agent)
            if needs_none or not _may_stay(agent, processor):
                self._concurrency[_key_of(deployment)] = 0

    def shrink(self, processor: Processor) -> None:
        """Remove surplus concurrency of a processor."""
        surplus = self._deployed_concurrency(processor) - target_concurrency(processor)
        if surplus > 0:
            surplus -= self._cut_unready(processor, surplus)
        if surplus <= 0:
            return

        deployments = [
            deployment for deployment in self._unpinned(processor) if self._planned(deployment)
        ]
        packs = self._strategy(processor) == "efficient"
        deployments.sort(key=lambda deployment: self._removal_rank(deployment, packs=packs))

        busy = {
            deployment.name: self._busy.get(_key_of(deployment), 0) for deployment in deployments
        }
        changed = shrink(
            [(deployment.name, self._planned(deployment)) for deployment in deployments],
            surplus,
            busy,
        )
        for deployment in deployments:
            if deployment.name in changed:
                self._cut(deployment, self._planned(deployment) - changed[deployment.name])

    def _cut_unready(self, processor: Processor, surplus: int) -> int:
        """Remove executors that are being added to a running worker; return their concurrency."""
        left = surplus
        for deployment in self._unpinned(processor):
            if ready := self._ready.get(_key_of(deployment)):
                serving = max(
                    ready_concurrency(ready, processor.spec, deployment.concurrency),
                    self._busy.get(_key_of(deployment), 0),
                )
                if (unready := min(left, self._planned(deployment) - serving)) > 0:
                    self._cut(deployment, unready)
                    left -= unready
        return surplus - left

    def evict(self, processors: Sequence[Processor]) -> None:
        """Retire deployments on agents that now offer less than is used.

        Idle ones go first, then the newest.
        """
        exceeded = self._exceeded_agents()
        if not exceeded:
            return

        for keeps_busy, processor in product((True, False), reversed(processors)):
            for deployment in self._unpinned(processor):
                kept = self._busy.get(_key_of(deployment), 0) if keeps_busy else 0
                if deployment.agent in exceeded and self._planned(deployment) > kept:
                    spec = processor.spec
                    used = self._slots(deployment, self._planned(deployment))
                    excess = exceeded[deployment.agent].excess(spec.resources)
                    slots = min(excess, used - self._slots(deployment, kept))
                    exceeded[deployment.agent].take(spec.resources, -slots)
                    fitting = (used - slots) * spec.calls_per_executor
                    self._cut(deployment, max(0, self._planned(deployment) - fitting))

        self._exceeded = {
            name: amounts for name, amounts in exceeded.items() if amounts.is_exceeded()
        }

    def _exceeded_agents(self) -> dict[str, Amounts]:
        """Return what the planned deployments leave on the agents that offer too little."""
        left = {
            name: Amounts.from_agent(agent)
            for name, agent in self._capacity.agents.items()
            if name not in self._steady_agents
        }

        for deployment in chain.from_iterable(self._deployments.values() if left else ()):
            if deployment.agent in left:
                slots = self._slots(deployment, self._planned(deployment))
                left[deployment.agent].take(self._needs_of(deployment), slots)

        return {name: amounts for name, amounts in left.items() if amounts.is_exceeded()}

    def close(self, agents: Iterable[str]) -> None:
        """Give no further slots of these agents away."""
        for name in self._capacity.left.keys() & agents:
            self._capacity.left[name].slots = 0

    def grow(self, processor: Processor) -> Unplaced | None:
        """Place missing concurrency of a processor, or record why that is impossible."""
        key = (processor.network, processor.name)
        spec = processor.spec
        deployed = 0

        # Calls of retired deployments count until they end, or too many would run at once.
        missing = target_concurrency(processor) - self._retiring_calls.get(key, 0)
        if key in self._deployments:
            deployed = self._deployed_concurrency(processor)
            missing = self._fill_executors(processor, missing - deployed)

        missing_executors = spec.executors_for(missing)
        reason = ""
        placed = self._place(processor, missing_executors) if missing > 0 else {}
        if placed:
            missing -= self._add(processor, placed, missing)

        if missing <= 0 and not (reason := self._why_exceeded(processor)):
            return None

        if missing > 0 and placed is not None:
            placed_executors = missing_executors - spec.executors_for(missing)
            reason = self._why_declined(
                processor, missing_executors - placed_executors
            ) or why_unplaced(
                self._capacity,
                spec,
                lack=missing_executors,
                free=placed_executors,
                more=deployed > 0,
                holders=self._holders.describe(processor),
            )

        return Unplaced(
            network=processor.network,
            processor=processor.name,
            concurrency=max(0, missing),
            reason=reason,
        )

    def _place(self, processor: Processor, executors: int) -> Mapping[str, int] | None:
        """Assign agents to so many executors by the strategy; None if that has to wait."""
        name = self._strategy(processor)
        spec = processor.spec
        if built_in := STRATEGY.built_in.get(name):
            hosts = self._capacity.best_hosts(spec, executors, packs=name == "efficient")
        elif self._capacity.has_room(spec):
            present: dict[str, int] = defaultdict(int)
            for deployment in self._deployments[processor.network, processor.name]:
                present[deployment.agent] += self._slots(deployment, self._planned(deployment))
            hosts = self._capacity.hosts(spec, present)
        else:
            return {}

        request = PlacementRequest(
            network=processor.network, processor=processor.name, executors=executors, hosts=hosts
        )
        placed = built_in(request) if built_in else self._extension(name, request)
        self._capacity.take(spec, placed or {})
        return placed

    def _why_declined(self, processor: Processor, executors: int) -> str:
        """Return that the strategy left executors without a host, if there is room for them."""
        name = self._strategy(processor)
        if name in STRATEGY.built_in or not self._capacity.has_room(processor.spec):
            return ""
        return f'placement strategy "{name}" chose no host for {plural(executors, "executor")}'

    def _fill_executors(self, processor: Processor, missing: int) -> int:
        """Add concurrency to executors with room for more calls; return what is still missing."""
        if missing <= 0:
            return missing
        for deployment in self._unpinned(processor):
            room = min(missing, -self._planned(deployment) % processor.spec.calls_per_executor)
            if room and takes_new(self._capacity.agents[deployment.agent]):
                self._concurrency[_key_of(deployment)] += room
                missing -= room
        return missing

    def _why_exceeded(self, processor: Processor) -> str:
        """Return why the pinned deployments of a processor need more than their agent offers."""
        if not processor.spec.resources:
            return ""
        for deployment in self._deployments[processor.network, processor.name]:
            if deployment.agent in self._exceeded and self._planned(deployment):
                agent = self._capacity.agents[deployment.agent]
                return why_exceeded(
                    agent, self._exceeded[deployment.agent], processor.spec.resources
                )
        return ""

    def steps(self) -> tuple[PlacementStep, ...]:
        """Return the differences: first steps that free slots, then those that need them."""
        retires: list[PlacementStep] = []
        resizes: list[tuple[int, Resize]] = []
        for deployments in self._deployments.values():
            for deployment in deployments:
                slots = self._planned(deployment)
                if slots == 0 and deployment.concurrency:
                    retires.append(Retire(**step_fields(deployment)))
                elif slots != deployment.concurrency:
                    resizes.append(
                        (
                            slots - deployment.concurrency,
                            Resize(**step_fields(deployment), concurrency=slots),
                        )
                    )

        resizes.sort(key=lambda resize: (resize[0] > 0, resize[1].network, resize[1].deployment))
        return (*sorted(retires, key=_step_key), *(step for _, step in resizes), *self._creates)

    def _add(self, processor: Processor, placed: Mapping[str, int], missing: int) -> int:
        """Add executors for at most `missing` calls, and return their concurrency.

        The last agent gets the remainder.
        """
        present = {
            deployment.agent: deployment
            for deployment in self._unpinned(processor)
            if self._planned(deployment)
        }

        calls = processor.spec.calls_per_executor
        last = [*placed][-1]
        offered = sum(placed.values()) * calls
        unused = max(0, offered - missing)

        for agent, executors in sorted(placed.items()):
            concurrency = executors * calls
            if agent == last:
                concurrency -= unused
            if agent in present:
                self._concurrency[_key_of(present[agent])] += concurrency
            else:
                self._create(processor, agent, concurrency)

        return offered - unused

    def _create(self, processor: Processor, agent: str, concurrency: int) -> None:
        self._creates.append(
            Create(
                network=processor.network,
                processor=processor.name,
                agent=agent,
                deployment=self._new_name(processor),
                concurrency=concurrency,
            )
        )

    def _new_name(self, processor: Processor) -> str:
        key = (processor.network, processor.name)
        if key not in self._unused_names:
            self._unused_names[key] = unused_names(processor, self._names)
        return next(self._unused_names[key])

    def _cut(self, deployment: Deployment, concurrency: int) -> None:
        before = self._planned(deployment)
        self._concurrency[_key_of(deployment)] = before - concurrency
        # A retired deployment keeps everything, also what was given back when it was only reduced.
        freed = self._slots(deployment, before) - self._slots(
            deployment, self._planned(deployment) or deployment.concurrency
        )
        self._capacity.give_back(deployment.agent, freed, self._needs_of(deployment))

    def _unpinned(self, processor: Processor) -> Iterable[Deployment]:
        """Return the deployments of a processor that are not pinned."""
        deployments = self._deployments.get((processor.network, processor.name))
        return (
            [deployment for deployment in deployments if not deployment.pinned]
            if deployments
            else ()
        )

    def _deployed_concurrency(self, processor: Processor) -> int:
        deployments = self._deployments[processor.network, processor.name]
        return sum(self._planned(deployment) for deployment in deployments)

    def _planned(self, deployment: Deployment) -> int:
        """Return the planned concurrency of a deployment."""
        return self._concurrency[_key_of(deployment)]

    def _slots(self, deployment: Deployment, concurrency: int) -> int:
        return executors_for(
            concurrency, self._calls_per_executor.get((deployment.network, deployment.processor), 1)
        )

    def _needs_of(self, deployment: Deployment) -> Reservation:
        return self._needs.get((deployment.network, deployment.processor), NOTHING)

    def _strategy(self, processor: Processor) -> str:
        return self._strategies.get(processor.network, "balanced")

    def _removal_rank(
        self, deployment: Deployment, *, packs: bool
    ) -> tuple[bool, bool, float, str]:
        """Return the sort key of a deployment for scale-in: the least is removed first."""
        agent = self._capacity.agents[deployment.agent]
        share = self._capacity.share(deployment.agent)
        is_healthy = agent.status is not AgentStatus.SUSPECT and not agent.resources.health_problem
        return is_healthy, deployment.status in SERVING, -share if packs else share, deployment.name


def unused_names(processor: Processor, taken: Set[Key]) -> Iterator[str]:
    """Yield names for new deployments of a processor."""
    names = (f"{processor.name}.deploy{number}" for number in count(1))
    return (name for name in names if (processor.network, name) not in taken)


def _may_stay(agent: Agent | None, processor: Processor) -> bool:
    if agent is None or is_gone(agent) or is_draining(agent):
        return False
    return is_eligible(agent, processor.spec)


def precedence(fleet: Fleet, processor: Processor) -> tuple[object, ...]:
    """Return the sort key by which processors get room: production first, then the oldest."""
    network = processor.network
    return network in fleet.copies, processor.created_at, network, processor.name


def _key_of(deployment: Deployment) -> Key:
    return deployment.network, deployment.name


def _step_key(step: PlacementStep) -> Key:
    return step.network, step.deployment


def step_fields(deployment: Deployment) -> dict[str, str]:
    """Return the fields that all steps for a deployment have."""
    return {
        "network": deployment.network,
        "processor": deployment.processor,
        "agent": deployment.agent,
        "deployment": deployment.name,
    }


def shrink(
    deployments: Sequence[tuple[str, int]], surplus: int, busy: Mapping[str, int] = {}
) -> dict[str, int]:
    """Return the new concurrency of each changed deployment; 0 removes it.

    Among equal choices, the one with the fewest restarts is taken. `busy` has the running calls by
    deployment. The surplus is taken from deployments without calls, then from the idle executors of
    the others, and only then from busy executors.
    """
    left = dict(deployments)
    unused = {name: slots for name, slots in deployments if not busy.get(name)}
    idle = {
        name: slots - busy[name] for name, slots in deployments if 0 < busy.get(name, 0) < slots
    }
    for offered in (unused, idle, left):
        available = {name: slots for name, slots in offered.items() if slots}
        while surplus > 0 and available:
            name = _choose(available, surplus)
            taken = min(available.pop(name), surplus)
            left[name] -= taken
            surplus -= taken
    return {name: left[name] for name, slots in deployments if left[name] != slots}


def _choose(available: dict[str, int], surplus: int) -> str:
    """Return the first deployment with exactly the surplus, else with more, else the largest."""
    for name, slots in available.items():
        if slots == surplus:
            return name
    for name, slots in available.items():
        if slots > surplus:
            return name
    return max(available, key=lambda name: available[name])
