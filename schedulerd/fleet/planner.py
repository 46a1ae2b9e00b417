"""One run of the planner: monitor agents, plan, place, record health."""

import logging
from collections.abc import Sequence

from msgspec import Struct, structs

from flowctl.base import failpoints
from flowctl.base.text.formatting import plural
from flowctl.extensions.kinds import STRATEGY
from flowctl.model.addresses import address_of
from flowctl.model.calls.calls import Event
from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.placement import Fleet, PlacementStep
from flowctl.model.states import AgentStatus
from flowctl.planning.health import Health
from flowctl.planning.moving.evacuation import STAYS
from flowctl.planning.moving.mover import Mover, MovingPlan
from flowctl.planning.placement import PlacementPlan
from flowctl.services.control import Control
from flowctl.services.leader.fleet_cache import CachedFleet, FleetCache
from schedulerd.fleet import fleet_health
from schedulerd.fleet.copies import CopyUpdater
from schedulerd.fleet.extensions import ExtensionReporter
from schedulerd.policy import Policy

log = logging.getLogger(__name__)

STEPS_PER_TRANSACTION = 2500
"""Maximum steps in one transaction, which blocks other writers of SQLite."""
MAX_STEPS = 10_000
"""Maximum steps in one run, so that the daemon renews its watchdog in between."""


class PlannerRun(Struct, frozen=True, kw_only=True):
    """The result of one run."""

    revision: int
    restless: bool
    """Something is changing, so the next run should come soon."""
    placed: int
    sentence: str


class Planner:
    """Reconciles the fleet with the desired state, in one term."""

    def __init__(self, control: Control, policy: Policy, term: int, *, observe: bool) -> None:
        self._control = control
        self._fleet_cache = FleetCache(control)
        self._final_run: dict[int, PlannerRun] = {}
        """The last run by the reading of its fleet, if it left nothing to do."""
        self._has_unplaced = False
        self._term = term
        self._observe = observe
        self._watch = fleet_health.AgentMonitor(control, policy, term)
        self._cut_off = fleet_health.CutOffAgents(control, policy)
        self._copies = CopyUpdater(control)
        self.extensions = ExtensionReporter(control, term)
        self._mover = Mover(
            policy.balance_after, self._cut_off.plan, self.extensions.strategies.call
        )

    def look(self) -> PlannerRun:
        """Bring the fleet one step nearer to the desired state.

        Raises:
            Conflict: another scheduler leads.
        """
        fleet, reading = self._read_fleet()
        marked = self._watch.mark(fleet.agents)
        if not marked and reading in self._final_run:
            self.extensions.record()
            return self._final_run[reading]
        self._final_run = {}
        if marked + fleet_health.finish_retired(self._control, fleet):
            fleet, reading = self._read_fleet()
        return self._reconcile(fleet, reading)

    def _read_fleet(self) -> CachedFleet:
        # Time and calls matter only while something is open.
        is_waiting = self._has_unplaced or self._mover.is_waiting or self._cut_off.is_avoiding
        return self._fleet_cache.for_plan(is_final=bool(self._final_run) and not is_waiting)

    def _reconcile(self, fleet: Fleet, reading: int) -> PlannerRun:
        if not self._observe:
            self._copies.run(fleet)

        strategies = _strategy_names(fleet)
        self.extensions.strategies.begin(strategies)

        moving = self._mover.plan(fleet, self._control.clock.monotonic(), self._cut_off.names)
        placement = moving.placement
        self._has_unplaced = bool(placement.unplaced)
        placed = self._place(placement.steps)
        if not self._observe:
            self._report_moves(moving)
        self.extensions.record()

        observed = fleet_health.write_health(self._control, fleet, placement.unplaced)
        is_steady = all(
            verdict.is_in_desired_state(processor)
            for verdict, processor in zip(observed, fleet.processors, strict=True)
        )
        run = PlannerRun(
            revision=fleet.revision,
            restless=not is_steady or placed > 0 or (bool(self._mover.moves) and not self._observe),
            placed=placed,
            sentence=describe(fleet, placement, observed, placed, observe=self._observe),
        )

        # The strategy of an extension may decide otherwise about the same fleet.
        if not (placement.steps or self._mover.is_busy or strategies):
            self._final_run = {reading: structs.replace(run, restless=False)}
        return run

    def _report_moves(self, moving: MovingPlan) -> None:
        for move in moving.begun:
            log.info(
                "%s: moving concurrency %d from %s to %s",
                address_of(*move.key),
                move.concurrency,
                move.source.agent,
                move.arrival.agent,
            )

        now = self._control.clock.now()
        events = [
            Event(
                id=0,
                at=now,
                kind="deployment",
                object=deployment.name,
                action=STAYS,
                note=f"on {deployment.agent}: {reason}",
                network=deployment.network,
            )
            for deployment, reason in moving.staying
        ]

        for event in events:
            log.warning("%s/%s stays %s", event.network, event.object, event.note)
        if events:
            self._control.store.events.add(events)

    def _place(self, steps: Sequence[PlacementStep]) -> int:
        """Execute the first steps in short transactions, and return their number.

        The remaining ones are planned again in the next run, which follows at once.
        """
        if self._observe:
            return 0
        taken = 0
        for first in range(0, min(len(steps), MAX_STEPS), STEPS_PER_TRANSACTION):
            together = steps[first : first + STEPS_PER_TRANSACTION]
            rejected = self._control.store.fleet.place(together, term=self._term)
            failpoints.reach("scheduler.placed")
            for step, reason in rejected:
                log.warning("cannot place %s on %s: %s", step.deployment, step.agent, reason)
            taken += len(together) - len(rejected)
        return taken


def _strategy_names(fleet: Fleet) -> dict[tuple[str, str], str]:
    """Return the strategy of each processor whose network has one of an extension."""
    names = {network: name.lower() for network, name in fleet.strategies.items()}
    names = {network: name for network, name in names.items() if name not in STRATEGY.built_in}
    processors = fleet.processors if names else ()
    return {(p.network, p.name): names[p.network] for p in processors if p.network in names}


def describe(
    fleet: Fleet, placement: PlacementPlan, seen: Sequence[Health], placed: int, *, observe: bool
) -> str:
    """Return a summary of a run in one sentence."""
    parts = [_hosts(fleet.agents), _describe_slots(fleet, seen)]
    if placed:
        parts.append(f"changed {plural(placed, 'deployment')}")
    if observe and placement.steps:
        parts.append(f"would change {plural(len(placement.steps), 'deployment')}")
    if unplaced := [lack for lack in placement.unplaced if lack.reason]:
        first = unplaced[0]
        more = f" (and {len(unplaced) - 1} more)" if len(unplaced) > 1 else ""
        parts.append(f"{first.processor} {first.reason}{more}")
    return f"{'observing' if observe else 'leading'}: {', '.join(parts)}"


def _hosts(agents: Sequence[Agent]) -> str:
    running = sum(agent.status is AgentStatus.RUNNING for agent in agents)
    text = plural(len(agents), "agent")
    return text if running == len(agents) else f"{text} ({running} running)"


def _describe_slots(fleet: Fleet, observed: Sequence[Health]) -> str:
    offered = sum(agent.slots for agent in fleet.agents if agent.status is AgentStatus.RUNNING)
    pairs = zip(fleet.processors, observed, strict=True)
    used = sum(processor.spec.executors_for(health.running) for processor, health in pairs)
    return f"{used} of {offered} slots in use"
