"""Chooses the moves that even out the load of agents.

Agents are compared by the share of their slots that executors use. An executor moves if the
strategy `balanced` would place it on a strictly emptier agent after it was removed. With equal
slots, 5 and 3 executors become 4 and 4, but 4 and 3 stay. Between equally full agents, the shares
of the movable executors decide in the same way.

Each move reduces the sum of `executors * (executors - 1) / slots` over all agents, or else that of
the movable ones, so moves come to an end.

`movable.py` decides which executors may move, and `targets.py` which agents may receive them.
"""

import heapq
from collections.abc import Callable, Iterator, Set
from typing import NamedTuple

from flowctl.model.cluster.fleet import Deployment
from flowctl.planning.free_capacity import constraint_of
from flowctl.planning.moving.layout import Layout, owner_of
from flowctl.planning.moving.movable import movable_on
from flowctl.planning.moving.move import Move, begin
from flowctl.planning.moving.running_moves import RunningMoves
from flowctl.planning.moving.targets import Targets
from flowctl.planning.placement import Key

MOST_EXECUTORS = 8
"""Executors in one move."""


class _Choice(NamedTuple):
    source: Deployment
    agent: str


class Balance:
    """The load of the open agents, as it will be when all moves have ended.

    The agents in `held` receive nothing.
    """

    def __init__(
        self,
        layout: Layout,
        targets: Targets,
        moves: RunningMoves,
        may_move: Callable[[Key], bool],
        held: Set[str],
    ) -> None:
        self._layout = layout
        self._targets = targets
        self._moves = moves
        self._may_move = may_move

        agents = [layout.agents[name] for name in targets.open if layout.agents[name].slots]
        self._slots = {agent.name: agent.slots for agent in agents}
        self._trusted = (targets.trusted() & self._slots.keys()) - held
        self._executors = {
            name: self._count_executors(layout.on_agent[name]) for name in self._slots
        }

        self._candidates: dict[str, list[Deployment]] = {}
        self._movable_executors = dict.fromkeys(self._slots, 0)
        self._emptiest: dict[object, str] = {}

        for move in moves.values():
            spec = layout.processor(move.source).spec
            before = move.source.concurrency
            leaving = spec.executors_for(before) - spec.executors_for(before - move.concurrency)
            self._add_executors(move.source.agent, -leaving)

    def begin_moves(self, now: float) -> Iterator[Move]:
        """Yield further moves, from the fullest agents first, and add them to the running ones."""
        if not self._may_be_uneven():
            return

        for name in self._slots:
            self._candidates[name] = movable_on(self._layout, self._layout.agents[name])
            self._movable_executors[name] += self._count_executors(self._candidates[name])

        least = min(self._share(name) for name in self._trusted)
        sources = [self._heap_entry(name) for name in self._slots if self._share(name, -1) > least]
        heapq.heapify(sources)
        while sources and not self._moves.is_full:
            name = heapq.heappop(sources)[-1]
            if choice := self._best_move(name):
                yield self._begin_move(choice, now)
                heapq.heappush(sources, self._heap_entry(name))

    def _may_be_uneven(self) -> bool:
        """Return whether a move is possible by the numbers of executors alone."""
        least = min((self._share(name)[0] for name in self._trusted), default=1.0)
        return least < 1.0 and any(self._share(name, -1)[0] >= least for name in self._slots)

    def _begin_move(self, choice: _Choice, now: float) -> Move:
        executors = self._executors_to_move(choice)
        move = begin(self._layout, choice.source, choice.agent, executors, now)
        self._moves[move.key] = move
        self._add_executors(choice.source.agent, -executors)
        self._add_executors(choice.agent, executors)
        self._emptiest.clear()
        return move

    def _best_move(self, name: str) -> _Choice | None:
        """Return the best move from an agent.

        If the emptiest target of a processor is busy, the processor waits for that one.
        """
        choices = [
            _Choice(source, agent)
            for source in self._candidates[name]
            if owner_of(source) not in self._moves
            if (agent := self._emptiest_target(source))
            and self._share(agent) < self._share(name, -1)
        ]

        agents = {choice.agent for choice in choices}
        free = {agent for agent in agents if self._moves.admits(self._layout.agents[agent])}
        possible = [
            choice
            for choice in choices
            if choice.agent in free and self._may_move(owner_of(choice.source))
        ]
        return min(possible, key=self._rank, default=None)

    def _emptiest_target(self, source: Deployment) -> str:
        """Return the emptiest agent that may receive an executor of a deployment; else empty."""
        spec = self._layout.processor(source).spec
        capacity = self._layout.capacity
        failed = frozenset(self._targets.failures(owner_of(source)))
        kind = constraint_of(spec), spec.resources, failed
        if kind not in self._emptiest:
            allowed = {agent.name for agent in capacity.candidates(spec)} & self._trusted
            names = sorted(name for name in allowed - failed if capacity.free(name, spec.resources))
            self._emptiest[kind] = min(names, key=self._share, default="")
        return self._emptiest[kind]

    def _rank(self, choice: _Choice) -> tuple[int, bool, bool, Key]:
        """Prefer to spread a processor, then one without long calls, then an idle one."""
        key = owner_of(choice.source)
        worker = self._layout.worker(choice.source)
        lead = self._layout.executors(choice.source) - self._layout.executors_on(key, choice.agent)
        has_long_call = bool(worker and worker.call_report and worker.call_report.long_calls)
        return -lead, has_long_call, bool(worker and worker.busy), key

    def _executors_to_move(self, choice: _Choice) -> int:
        """Return how many executors move together, so that no other move must bring one back."""
        source, agent = choice
        spec = self._layout.processor(source).spec
        present = self._layout.executors_on(owner_of(source), agent)
        half = (self._layout.executors(source) - present) // 2
        most = min(MOST_EXECUTORS, half, self._layout.capacity.free(agent, spec.resources))
        mean = sum(self._executors.values()) / sum(self._slots.values())
        for count in range(most, 1, -1):
            if self._share(agent, count)[0] <= mean <= self._share(source.agent, -count)[0]:
                return count
        return 1

    def _share(self, name: str, more: int = 0) -> tuple[float, float]:
        """Return the parts of the slots that all and the movable executors use, plus `more`."""
        slots = self._slots[name]
        return (self._executors[name] + more) / slots, (
            self._movable_executors[name] + more
        ) / slots

    def _heap_entry(self, name: str) -> tuple[float, float, str]:
        """Return the entry of an agent in a heap that has the fullest first."""
        used, movable = self._share(name)
        return -used, -movable, name

    def _add_executors(self, name: str, executors: int) -> None:
        if name in self._slots:
            self._executors[name] += executors
            self._movable_executors[name] += executors

    def _count_executors(self, deployments: list[Deployment]) -> int:
        return sum(map(self._layout.executors, deployments))
