"""Carries out the plans of `room.py`, and keeps the room free until its executors are placed."""

from collections import Counter
from collections.abc import Iterator, Sequence, Set

from msgspec.structs import replace

from flowctl.model.cluster.fleet import Deployment
from flowctl.model.cluster.placement import PlacementStep
from flowctl.planning.moving import movable
from flowctl.planning.moving.evacuation import is_evacuated
from flowctl.planning.moving.layout import Layout, owner_of
from flowctl.planning.moving.move import Move, begin, leaving_concurrency, reduce
from flowctl.planning.moving.room import ImmediateRoom, Room, RoomPlan
from flowctl.planning.moving.running_moves import RunningMoves
from flowctl.planning.moving.targets import Targets
from flowctl.planning.placement import Key, Unplaced
from flowctl.planning.shortage import MAKING_ROOM

COPY_MOVE_TIMEOUT = 10.0
"""Seconds for which production waits for the new executors of a copy that moves out of its way."""
ROOM_TIMEOUT = 30.0
"""Seconds for which production waits for calls and moves, although idle copies could end."""
_RETRY_AFTER = 4.0
"""Seconds after which a search without a result is repeated, although no deployment has changed."""
_NO_RETURN_FOR = 600.0
"""Seconds for which a processor does not return to make room where it left to make room."""


class RoomMaker:
    """The room that one leader is making."""

    def __init__(self, targets: Targets, moves: RunningMoves) -> None:
        self._targets = targets
        self._moves = moves
        self.plan = RoomPlan()
        self._searched: tuple[int, float] = 0, 0.0
        """The revision and the time of the last plan that tried all demands."""
        self._waiting_since: dict[Key, float] = {}
        """For each processor that gets room, since when that is being made."""
        self._left_at: dict[Key, dict[str, float]] = {}
        """When each processor last left an agent to make room."""

    def update(
        self, layout: Layout, unplaced: Sequence[Unplaced], cut_off: Set[str], now: float
    ) -> None:
        """Plan again; the work of the agents in `cut_off` and of drained ones needs room too."""
        stranded = [
            deployment
            for name, agent in layout.agents.items()
            if name in cut_off or is_evacuated(agent)
            for deployment in layout.on_agent[name]
            if not (deployment.pinned or self._targets.failures(owner_of(deployment)))
        ]

        revision, searched_at = self._searched
        is_recent = revision == layout.fleet.revision and now - searched_at < _RETRY_AFTER
        if not is_recent:
            self._searched = layout.fleet.revision, now
            self._forget_departures(now)

        hopeless = self.plan.hopeless if is_recent else ()
        room = Room(layout, self._targets.open, self._moves, self._barred(), hopeless)
        self.plan = room.plan(unplaced, stranded)

        self._waiting_since = {key: self._waiting_since.get(key, now) for key in self.plan.served}
        self._hurry(layout, unplaced, now)

    def _hurry(self, layout: Layout, unplaced: Sequence[Unplaced], now: float) -> None:
        """End idle copies instead, where production has waited too long for its room."""
        overdue = [
            lack
            for lack in unplaced
            if now - self._waiting_since.get((lack.network, lack.processor), now) >= ROOM_TIMEOUT
            and lack.network not in layout.fleet.copies
        ]
        if not (overdue and layout.fleet.copies):
            return

        immediate = ImmediateRoom(layout, self._targets.open).plan(overdue)
        self.plan.agents |= immediate.agents
        self.plan.for_production |= immediate.for_production
        self.plan.departures = immediate.departures or self.plan.departures

    def end_copies(self, layout: Layout) -> list[PlacementStep]:
        """Return the steps that take executors from copies, after their running calls."""
        return [
            reduce(source, leaving_concurrency(layout, source, executors))
            for source, target, executors in self._departures()
            if not target
        ]

    def begin_moves(self, layout: Layout, now: float) -> Iterator[Move]:
        """Yield the moves whose target has room already, and add them to the running ones."""
        awaited: set[str] = set()
        for source, target, executors in self._departures():
            if not target or target in awaited:
                continue

            needs = layout.processor(source).spec.resources
            count = min(executors, layout.capacity.free(target, needs))
            is_ready = movable.may_begin(layout, source) and not self._moves.delays(layout, source)

            if count and is_ready and self._moves.admits(layout.agents[target]):
                key = owner_of(source)
                self._moves[key] = begin(layout, source, target, count, now)
                self._left_at.setdefault(key, {})[source.agent] = now
                executors -= count
                yield self._moves[key]

            # A later move must not take the room that this one waits for.
            if executors:
                awaited.add(target)

    def is_overdue(self, layout: Layout, move: Move, now: float) -> bool:
        """Return whether a copy must leave its agent before its new executors are ready."""
        is_in_the_way = move.source.agent in self.plan.for_production
        is_copy = move.source.network in layout.fleet.copies
        return is_copy and is_in_the_way and now - move.began >= COPY_MOVE_TIMEOUT

    def with_progress(self, lack: Unplaced) -> Unplaced:
        """Add to the reason for a shortage that it is about to end, if that is so."""
        if lack.reason and (lack.network, lack.processor) in self.plan.served:
            return replace(lack, reason=f"{lack.reason}; {MAKING_ROOM}")

        return lack

    def _departures(self) -> Iterator[tuple[Deployment, str, int]]:
        """Yield each source with a target and the number of executors, in the order of the plan."""
        sources = {id(source): source for source, _ in self.plan.departures}
        counts = Counter((id(source), target) for source, target in self.plan.departures)
        for (source, target), executors in counts.items():
            yield sources[source], target, executors

    def _barred(self) -> dict[Key, set[str]]:
        """Return the agents that processors have just left, or on which they have failed."""
        keys = self._targets.failed_processors | self._left_at.keys()
        return {key: {*self._targets.failures(key), *self._left_at.get(key, ())} for key in keys}

    def _forget_departures(self, now: float) -> None:
        self._left_at = {
            key: recent
            for key, times in self._left_at.items()
            if (recent := {name: at for name, at in times.items() if now - at < _NO_RETURN_FOR})
        }
