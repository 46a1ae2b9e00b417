"""Chooses the executors that move, and those of copies that end, so that pending ones fit.

Production comes first, and then the oldest processor. A copy loses executors only for production,
and only if no move helps. Each plan starts from the fleet as it will be after the running moves and
calls, so it needs no earlier one. `room_search.py` finds the room for one executor, and
`placement.py` places the pending executors when their room is free.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Set
from copy import copy
from functools import cached_property

from msgspec.structs import replace

from flowctl.model.cluster.fleet import Deployment
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.states import Desired
from flowctl.planning.amounts import Amounts
from flowctl.planning.desired_concurrency import is_eligible
from flowctl.planning.free_capacity import Constraint, constraint_of
from flowctl.planning.moving import movable
from flowctl.planning.moving.layout import Layout, owner_of
from flowctl.planning.moving.move import Move
from flowctl.planning.moving.room_search import Departure, Kind, Resident, RoomSearch
from flowctl.planning.moving.used_memory import copies_to_end
from flowctl.planning.placement import Key, Unplaced, precedence

Demand = tuple[Kind, bool]
"""A kind of pending executors, and whether copies end for them."""

_NOWHERE = frozenset[str]()
_MOST_WORK = 6000
"""The work of the search after which the remaining processors are left to a later plan."""


class RoomPlan:
    """The departures that make room, and the agents and processors that they concern."""

    def __init__(self, hopeless: Iterable[Demand] = ()) -> None:
        self.departures: list[Departure] = []
        """In an order in which each executor finds room on its target."""
        self.served: set[Key] = set()
        """The processors that get room, or that are left to a later plan."""
        self.agents: set[str] = set()
        """The agents whose room the plan needs."""
        self.for_production: set[str] = set()
        """Those of `agents` whose room production needs."""
        self.hopeless = set(hopeless)
        """The demands for which no room can be made."""


class Room:
    """The open agents as they will be when all moves and retired deployments have ended.

    `barred` has the agents to which a processor must not move. The demands in `hopeless` are
    not tried.
    """

    def __init__(
        self,
        layout: Layout,
        open_agents: Set[str],
        moves: Mapping[Key, Move] = {},
        barred: Mapping[Key, Set[str]] = {},
        hopeless: Iterable[Demand] = (),
    ) -> None:
        self._layout = layout
        self._open = open_agents
        self._moves = moves
        self._barred = barred
        self._plan = RoomPlan(hopeless)
        self._pending = Counter[Key]()
        self._allowed: dict[Constraint, frozenset[str]] = {}
        self._with_room: dict[Kind, list[str]] = {}
        self._beyond_moves: set[Kind] = set()
        self._served: set[Demand] = set()
        self._exhausted = set(self._plan.hopeless)

    def plan(self, unplaced: Iterable[Unplaced], stranded: Iterable[Deployment] = ()) -> RoomPlan:
        """Return the plan for executors without a place, and for those that must leave theirs."""
        layout = self._layout
        for lack in unplaced:
            if lack.reason and lack.concurrency:
                key = lack.network, lack.processor
                self._pending[key] += layout.processors[key].spec.executors_for(lack.concurrency)

        for deployment in stranded:
            self._pending[owner_of(deployment)] += self._staying(deployment)

        # The strategy of an extension may decline the room, which would then be made in vain.
        keys = [key for key in self._pending if movable.has_built_in_strategy(layout, key[0])]
        for key in sorted(keys, key=lambda key: precedence(layout.fleet, layout.processors[key])):
            if not self._serve(key, self._pending[key]) and is_running_production(layout, key):
                self._free_memory(key)

        self._plan.hopeless = self._exhausted - self._served
        return self._plan

    def _serve(self, key: Key, executors: int) -> bool:
        """Plan the room for executors of a processor; return False if some get none."""
        processor = self._layout.processors[key]
        kind = Kind(self._allowed_agents(processor.spec), processor.spec.resources)
        is_production = is_running_production(self._layout, key)
        demand = kind, is_production
        if demand not in self._exhausted and not self._may_have_room(demand):
            self._exhausted.add(demand)

        while executors and demand not in self._exhausted:
            agents = self._take_free_room(kind)
            if not agents and self._search.work > _MOST_WORK:
                self._plan.served.add(key)
                return True

            agents = agents or self._make_room(kind, is_production=is_production)
            if not agents:
                self._exhausted.add(demand)
                break

            executors -= 1
            self._served.add(demand)
            self._plan.served.add(key)
            self._plan.agents.update(agents)
            if is_production:
                self._plan.for_production.update(agents)

        return not executors

    def _free_memory(self, key: Key) -> None:
        """End the copies whose use of memory keeps production away from an agent."""
        spec = self._layout.processors[key].spec
        for agent in self._layout.capacity.out_of_memory:
            if agent.name not in self._plan.for_production:
                copies = copies_to_end(self._layout, agent, spec)
                if copies is None:
                    continue

                for source in copies:
                    self._plan.departures += [Departure(source, "")] * self._layout.executors(
                        source
                    )
                self._plan.for_production.add(agent.name)

            if is_eligible(agent, spec):
                self._plan.served.add(key)
                return

    def _may_have_room(self, demand: Demand) -> bool:
        """Return False in the usual cases without any hope, at little cost."""
        kind, is_production = demand
        agents = self._layout.agents
        if not any(Amounts.from_agent(agents[name]).fits(kind.needs) for name in kind.agents):
            return False

        has_copies = is_production and bool(self._layout.fleet.copies)
        return has_copies or any(left.slots > 0 for left in self._left.values())

    def _take_free_room(self, kind: Kind) -> list[str]:
        """Take room that needs no further departure; return its agent, if there is one."""
        if kind not in self._with_room:
            self._with_room[kind] = sorted(kind.agents, reverse=True)

        agents = self._with_room[kind]
        while agents and not self._left[agents[-1]].fits(kind.needs):
            agents.pop()

        if agents:
            self._search.take(agents[-1], kind.needs, 1)
        return agents[-1:]

    def _make_room(self, kind: Kind, *, is_production: bool) -> list[str]:
        """Add the departures for one executor to the plan; return its agent and their targets."""
        room = None if kind in self._beyond_moves else self._search.place(kind, ends_copies=False)
        if room is None and is_production and self._layout.fleet.copies:
            self._beyond_moves.add(kind)
            room = self._search.place(kind, ends_copies=True)

        if room is None:
            return []

        agent, departures = room
        self._plan.departures += departures
        return [agent, *(departure.target for departure in departures if departure.target)]

    def _allowed_agents(self, spec: ProcessorSpec) -> frozenset[str]:
        constraint = constraint_of(spec)
        if constraint not in self._allowed:
            names = (agent.name for agent in self._layout.capacity.candidates(spec))
            self._allowed[constraint] = frozenset(name for name in names if name in self._open)

        return self._allowed[constraint]

    def _staying(self, deployment: Deployment) -> int:
        """Return the executors that a deployment has after the move of its processor."""
        key = owner_of(deployment)
        move = self._moves.get(key)
        leaving = move.concurrency if move and move.source.name == deployment.name else 0
        return self._layout.processors[key].spec.executors_for(deployment.concurrency - leaving)

    @cached_property
    def _left(self) -> dict[str, Amounts]:
        layout = self._layout
        left = {name: copy(layout.capacity.left[name]) for name in self._open}

        changing = layout.ending | self._moves.keys()
        names = {one.agent for one in layout.fleet.deployments if owner_of(one) in changing}
        for name in names & self._open:
            left[name] = Amounts.from_agent(layout.agents[name])
            for deployment in layout.on_agent[name]:
                needs = layout.processor(deployment).spec.resources
                left[name].take(needs, self._staying(deployment))

        return left

    @cached_property
    def _search(self) -> RoomSearch:
        return RoomSearch(self._left, {name: list(self._residents(name)) for name in self._open})

    def _residents(self, name: str) -> Iterator[Resident]:
        layout = self._layout
        may_move = set(map(id, movable.movable_for_room(layout, layout.agents[name])))

        for deployment in layout.on_agent[name]:
            key = deployment.network, deployment.processor
            spec = layout.processors[key].spec
            is_copy = deployment.network in layout.fleet.copies

            # A processor that lacks room would fill the target of its move with new executors.
            targets = _NOWHERE
            if id(deployment) in may_move and key not in self._pending:
                targets = self._allowed_agents(spec)
                if key in self._barred:
                    targets -= self._barred[key]

            if targets:
                kind = Kind(targets, spec.resources)
                yield Resident(
                    deployment, kind, self._staying(deployment), self._busy(deployment), is_copy
                )
            elif is_copy and not deployment.pinned:
                yield self._ending(deployment, self._staying(deployment), self._busy(deployment))

    def _ending(self, deployment: Deployment, executors: int, busy: int) -> Resident:
        """Return executors of a copy that cannot move."""
        spec = self._layout.processor(deployment).spec
        bound = movable.networks_with_files(self._layout.agents[deployment.agent])
        has_files = deployment.network in bound or movable.has_state_on_host(spec)

        kind = Kind(_NOWHERE, spec.resources)
        return Resident(deployment, kind, executors, busy, is_copy=True, has_files=has_files)

    def _busy(self, deployment: Deployment) -> int:
        calls = self._calls.get((deployment.network, deployment.name))
        return self._layout.processor(deployment).spec.executors_for(calls) if calls else 0

    @cached_property
    def _calls(self) -> dict[Key, int]:
        """The running calls by deployment."""
        workers = self._layout.fleet.workers
        return {
            (worker.network, worker.deployment): worker.busy for worker in workers if worker.busy
        }


class ImmediateRoom(Room):
    """The room that idle copies can give at once, without waiting for any call or move."""

    @cached_property
    def _left(self) -> dict[str, Amounts]:
        layout = self._layout
        staying = [
            deployment
            for deployment in layout.fleet.deployments
            if deployment.requested_status is not Desired.REMOVED
            or (deployment.network, deployment.name) in self._calls
        ]

        left = Layout(replace(layout.fleet, deployments=tuple(staying))).capacity.left
        return {name: left[name] for name in self._open}

    def _residents(self, name: str) -> Iterator[Resident]:
        for deployment in self._layout.on_agent[name]:
            idle = self._layout.executors(deployment) - self._busy(deployment)
            if (
                idle > 0
                and deployment.network in self._layout.fleet.copies
                and not deployment.pinned
            ):
                yield self._ending(deployment, idle, 0)


def is_running_production(layout: Layout, key: Key) -> bool:
    """Return whether copies end for a processor; a paused one would not use their room."""
    is_running = layout.processors[key].requested_status is Desired.RUNNING
    return is_running and key[0] not in layout.fleet.copies
