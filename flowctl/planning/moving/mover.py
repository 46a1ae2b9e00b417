"""Adds the steps of moves to the plan of `placement.py`; remembers them for one term. No clock.

A move first adds executors on its target (`move.py`). `placement.py` would remove these executors,
so it gets a snapshot in which the desired concurrency is raised by as much. Moves have three
reasons, in this order: to empty drained agents (`evacuation.py`), to make room for pending
executors (`room_making.py`), and to even out the load (`balance.py`).
"""

from collections.abc import Callable, Iterator, Set
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from flowctl.model.cluster.fleet import Deployment
from flowctl.model.cluster.placement import Fleet, PlacementStep
from flowctl.model.networks.flow import Processor
from flowctl.model.states import DeploymentStatus
from flowctl.planning.cut_off import stalled_agents
from flowctl.planning.desired_concurrency import target_concurrency
from flowctl.planning.moving import move as one
from flowctl.planning.moving.balance import Balance
from flowctl.planning.moving.evacuation import Evacuation
from flowctl.planning.moving.layout import Layout, owner_of
from flowctl.planning.moving.move import Goal, Move
from flowctl.planning.moving.room_making import RoomMaker
from flowctl.planning.moving.running_moves import RunningMoves
from flowctl.planning.moving.targets import Targets
from flowctl.planning.placement import (
    CallStrategy,
    Key,
    PlacementPlan,
    plan,
    without_extensions,
)

UsualPlanner = Callable[[Fleet, CallStrategy], PlacementPlan]


class MovingPlan(Struct, frozen=True, kw_only=True):
    """A plan, with what is to be reported about its moves."""

    placement: PlacementPlan
    begun: tuple[Move, ...]
    staying: tuple[tuple[Deployment, str], ...]
    """Deployments that cannot move, with the reasons; each appears once while it stays the same."""


class Mover:
    """Plans for one leader.

    Agents and processors must be unchanged for `delay` seconds before they are balanced.
    """

    def __init__(
        self, delay: float, usual: UsualPlanner = plan, extension: CallStrategy = without_extensions
    ) -> None:
        self.moves = RunningMoves()
        self._delay = delay
        self._usual = usual
        self._extension = extension
        self._targets = Targets(delay)
        self._room = RoomMaker(self._targets, self.moves)
        self._goals: dict[Key, tuple[Goal, float]] = {}
        """The goal of each processor, and since when it has that."""
        self._reported: set[tuple[str, ...]] = set()

    def plan(self, fleet: Fleet, now: float, cut_off: Set[str] = frozenset()) -> MovingPlan:
        """Return the next steps.

        `cut_off` are the agents that lose their work because they cannot do it.
        """
        layout = Layout(fleet)
        self._targets.update(layout, now, stalled=stalled_agents(fleet), cut_off=cut_off)
        self._follow_goals(layout, now)
        usual = self._plan_usual(layout)

        changing = {owner_of(step) for step in usual.steps} | self.moves.keys()
        staying: list[tuple[Deployment, str]] = []
        steps = [*one.resume_standbys(layout, changing), *self._continue(layout, now, staying)]

        # Other steps change the load and the free room; the next run follows at once.
        if not (usual.steps or steps):
            self._room.update(layout, usual.unplaced, cut_off, now)
            steps = self._room.end_copies(layout)

        begun = () if usual.steps or steps else tuple(self._begin(layout, now, staying))
        steps += [move.arrival for move in begun]

        unplaced = tuple(map(self._room.with_progress, usual.unplaced))
        placement = PlacementPlan(steps=(*usual.steps, *steps), unplaced=unplaced)
        return MovingPlan(placement=placement, begun=begun, staying=tuple(staying))

    @property
    def is_busy(self) -> bool:
        """Whether the next run may have steps although the fleet stays the same."""
        return bool(self.moves or self._room.plan.served)

    @property
    def is_waiting(self) -> bool:
        """Whether a move may begin later although the fleet stays the same."""
        return self._targets.has_waits

    def _follow_goals(self, layout: Layout, now: float) -> None:
        before = self._goals
        self._goals = {}
        for key, processor in layout.processors.items():
            goal = one.goal_of(processor)
            known = before.get(key)
            self._goals[key] = known if known and known[0] == goal else (goal, now)

    def _plan_usual(self, layout: Layout) -> PlacementPlan:
        """Return the plan that keeps the surplus of moves; give up moves that it would change."""
        for key, move in list(self.moves.items()):
            if one.find_target(layout, move) is None:
                del self.moves[key]

        fleet = replace(layout.fleet, closed_to_copies=frozenset(self._room.plan.for_production))
        while True:
            usual = self._usual(self._with_surplus(fleet), self._extension)
            disturbed = self.moves.keys() & {owner_of(step) for step in usual.steps}
            if not disturbed:
                break
            for key in disturbed:
                del self.moves[key]
        self._targets.record_scaling(
            step.agent for step in usual.steps if layout.processors[owner_of(step)].spec.scale
        )
        return usual

    def _with_surplus(self, fleet: Fleet) -> Fleet:
        def raised(processor: Processor) -> Processor:
            move = self.moves.get((processor.network, processor.name))
            if move is None:
                return processor
            concurrency = target_concurrency(processor) + move.concurrency
            spec = replace(processor.spec, concurrency=concurrency, scale=None)
            return replace(processor, spec=spec)

        if not self.moves:
            return fleet
        return replace(fleet, processors=tuple(map(raised, fleet.processors)))

    def _continue(
        self, layout: Layout, now: float, staying: list[tuple[Deployment, str]]
    ) -> Iterator[PlacementStep]:
        """Yield the steps that finish or undo moves; add sources of failed ones to `staying`."""
        for move in list(self.moves.values()):
            target = one.find_target(layout, move)
            assert target is not None
            is_open = target.agent in self._targets.open
            is_overdue = self._room.is_overdue(layout, move, now)
            if is_open and (is_overdue or one.can_finish(layout, move, target)):
                # The move is forgotten when a snapshot shows this step, so a lost one is repeated.
                yield one.reduce(move.source, move.concurrency)
                continue
            if reason := one.why_failed(layout, move, target, now):
                self._targets.record_failure(layout, move, reason)
                staying.append((move.source, reason))
            if reason or not is_open:
                del self.moves[move.key]
                yield one.reduce(target, move.concurrency)

    def _begin(
        self, layout: Layout, now: float, staying: list[tuple[Deployment, str]]
    ) -> Iterator[Move]:
        """Yield new moves, and add the deployments that stay on drained agents to `staying`."""
        evacuation = Evacuation(layout, self._targets, self.moves, self._extension)
        urgent = list(evacuation.begin_moves(now))
        room = self._room.plan
        stuck = [entry for entry in evacuation.staying if owner_of(entry[0]) not in room.served]
        staying += self._news(layout, stuck)

        urgent = urgent or list(self._room.begin_moves(layout, now))
        yield from urgent

        if not urgent and len(self._targets.open) > 1:
            is_steady = partial(self._is_steady, layout, now=now)
            balance = Balance(layout, self._targets, self.moves, is_steady, room.agents)
            yield from balance.begin_moves(now)

    def _news(
        self, layout: Layout, staying: list[tuple[Deployment, str]]
    ) -> list[tuple[Deployment, str]]:
        """Return those that were not reported since the last request to their agent."""
        current: dict[tuple[str, ...], tuple[Deployment, str]] = {
            (layout.agents[deployment.agent].receipt, deployment.id, reason): (deployment, reason)
            for deployment, reason in staying
        }
        before = self._reported
        self._reported = set(current)
        return [entry for identity, entry in current.items() if identity not in before]

    def _is_steady(self, layout: Layout, key: Key, now: float) -> bool:
        """Return whether a processor serves as desired, and nothing else changes it."""
        processor = layout.processors[key]
        deployments = layout.active[key]
        if processor.rollout or key in layout.ending or now - self._goals[key][1] < self._delay:
            return False
        if sum(deployment.concurrency for deployment in deployments) != target_concurrency(
            processor
        ):
            return False
        return all(
            deployment.status is DeploymentStatus.RUNNING and layout.is_ready(deployment)
            for deployment in deployments
        )
