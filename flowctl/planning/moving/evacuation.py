"""Chooses the moves that empty the agents of `agent drain --move`, by each network's strategy."""

from collections.abc import Iterator, Mapping

from flowctl.extensions.kinds import STRATEGY
from flowctl.extensions.placement import Host, PlacementRequest
from flowctl.model.cluster.fleet import Agent, Deployment
from flowctl.model.states import Desired
from flowctl.planning.moving.layout import Layout, owner_of
from flowctl.planning.moving.move import Move, begin
from flowctl.planning.moving.running_moves import RunningMoves
from flowctl.planning.moving.targets import Targets
from flowctl.planning.placement import CallStrategy

STAYS = "stays"
"""The action of the event about a deployment that cannot move."""


def is_evacuated(agent: Agent) -> bool:
    """Return whether the work of an agent is to move to others while it keeps running."""
    return agent.moves_work and agent.requested_status is Desired.PAUSED


class Evacuation:
    """The moves away from drained agents, in one run of the planner."""

    def __init__(
        self, layout: Layout, targets: Targets, moves: RunningMoves, extension: CallStrategy
    ) -> None:
        self._layout = layout
        self._targets = targets
        self._moves = moves
        self._extension = extension
        self.staying: list[tuple[Deployment, str]] = []
        """The deployments that cannot move, with the reasons."""

    def begin_moves(self, now: float) -> Iterator[Move]:
        """Yield further moves, and add them to the running ones."""
        for agent in filter(is_evacuated, self._layout.agents.values()):
            yield from self._leave(agent, now)

    def _leave(self, agent: Agent, now: float) -> Iterator[Move]:
        for source in self._layout.on_agent[agent.name]:
            placed = {} if self._moves.delays(self._layout, source) else self._place(source)
            if not placed:
                continue
            name, executors = next(iter(placed.items()))
            if not self._moves.admits(self._layout.agents[name]):
                return
            move = self._moves[owner_of(source)] = begin(self._layout, source, name, executors, now)
            yield move

    def _place(self, source: Deployment) -> Mapping[str, int]:
        """Return a deployment's executors by their new agent; if there is none, record why."""
        hosts = () if source.pinned else self._hosts(source)
        if not any(host.room for host in hosts):
            self.staying.append((source, self._why_no_room(source)))
            return {}

        name = self._layout.strategies.get(source.network, "balanced")
        request = PlacementRequest(
            network=source.network,
            processor=source.processor,
            executors=self._layout.executors(source),
            hosts=hosts,
        )
        built_in = STRATEGY.built_in.get(name)
        answer = built_in(request) if built_in else self._extension(name, request)

        placed = {agent: count for agent, count in (answer or {}).items() if count}
        if answer is not None and not placed:
            self.staying.append((source, f'placement strategy "{name}" chose no other host'))
        return placed

    def _hosts(self, source: Deployment) -> tuple[Host, ...]:
        key = owner_of(source)
        layout = self._layout
        executors = {
            deployment.agent: layout.executors(deployment) for deployment in layout.active[key]
        }
        usable = self._targets.open - self._targets.failures(key).keys()
        hosts = layout.capacity.hosts(layout.processor(source).spec, executors)
        return tuple(host for host in hosts if host.name in usable)

    def _why_no_room(self, source: Deployment) -> str:
        if source.pinned:
            return "it is pinned"
        if host := self._layout.processor(source).spec.host:
            return f"its processor has `host: {host}`"
        reasons = self._targets.failures(owner_of(source)).values()
        return min(reasons, default="no other suitable agent has room")
