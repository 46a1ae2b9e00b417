"""The moves in progress, and the limits that keep them gradual."""

from flowctl.model.cluster.fleet import Agent, Deployment
from flowctl.planning.desired_concurrency import is_serial
from flowctl.planning.moving.layout import Layout, owner_of
from flowctl.planning.moving.move import Move
from flowctl.planning.placement import Key

MOST_MOVES = 64
_MOST_ARRIVALS = 4
"""Moves to one agent at the same time; one more for each `_SLOTS_PER_ARRIVAL` of its slots."""
_SLOTS_PER_ARRIVAL = 16


class RunningMoves(dict[Key, Move]):
    """At most one move for each processor, by its key."""

    @property
    def is_full(self) -> bool:
        """Whether no further move may begin."""
        return len(self) >= MOST_MOVES

    def delays(self, layout: Layout, source: Deployment) -> bool:
        """Return whether a move of a deployment must wait for an earlier one of its processor."""
        key = owner_of(source)
        return key in self or (key in layout.ending and is_serial(layout.processor(source).spec))

    def admits(self, agent: Agent) -> bool:
        """Return whether another move to an agent may begin."""
        arrivals = sum(move.arrival.agent == agent.name for move in self.values())
        return not self.is_full and arrivals < _MOST_ARRIVALS + agent.slots // _SLOTS_PER_ARRIVAL
