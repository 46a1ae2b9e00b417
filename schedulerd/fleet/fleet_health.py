"""Monitors agents, cleans up after lost hosts, and records the health of processors.

An agent without heartbeats first gets the status `suspect`, and no new work. Then the agent is
lost, and its work is placed elsewhere. An agent that sends heartbeats but cannot work, for example
without the broker, is stalled. After a grace period it counts as cut off, and its work moves to
agents with room.
"""

import logging
from collections import defaultdict
from collections.abc import Iterable, Sequence

from flowctl.base.clock import within
from flowctl.model.cluster.fleet import Agent, Deployment, Worker
from flowctl.model.cluster.placement import Fleet
from flowctl.model.states import AgentStatus, Desired, WorkerStatus
from flowctl.planning.cut_off import plan_around, stalled_agents, unhealthy_agents
from flowctl.planning.free_capacity import is_gone
from flowctl.planning.health import Health, health
from flowctl.planning.liveness import LastBeat, judge, record_beats
from flowctl.planning.placement import CallStrategy, PlacementPlan, Unplaced, without_extensions
from flowctl.services.cluster import obstacles
from flowctl.services.control import Control
from schedulerd.policy import Policy

log = logging.getLogger(__name__)

AVOIDED_FOR = 300.0
"""Seconds for which no work is moved to an agent that was cut off: it would move back and forth.

A worker that runs there ends that time.
"""


class AgentMonitor:
    """Heartbeats seen in one term; a new leader starts with a full grace period for all agents."""

    def __init__(self, control: Control, policy: Policy, term: int) -> None:
        self._control = control
        self._fleet = control.store.fleet
        self._clock = control.clock
        self._policy = policy
        self._term = term
        self._beats: dict[str, LastBeat] = {}

    def mark(self, agents: Sequence[Agent]) -> int:
        """Mark suspect and lost agents; return the number of changes."""
        now = self._clock.monotonic()
        self._beats = record_beats(
            self._beats, [(agent.name, agent.heartbeat_at) for agent in agents], now
        )

        verdict = judge(
            agents,
            self._beats,
            now,
            suspect_after=self._policy.suspect_after,
            lost_after=self._policy.lost_after,
        )

        if (verdict.suspect or verdict.lost) and obstacles.database(self._control):
            self._beats = {}  # agents cannot write their heartbeats either
            return 0

        for status, names in (
            (AgentStatus.SUSPECT, verdict.suspect),
            (AgentStatus.LOST, verdict.lost),
        ):
            if names:
                log.warning("%s: %s", status, ", ".join(names))
                self._fleet.mark_agents(names, status, term=self._term)
        return len(verdict.suspect) + len(verdict.lost)


class CutOffAgents:
    """Agents whose workers cannot work although this scheduler reaches the broker, in one term."""

    def __init__(self, control: Control, policy: Policy) -> None:
        self._control = control
        # Workers need most of the other half to notice a silent broker.
        self._grace = policy.lost_after / 2
        self._since: dict[str, float] = {}
        self._last: dict[str, float] = {}
        """When each agent was last found to be cut off."""
        self.names: set[str] = set()
        """The agents that the last plan moved work away from."""

    @property
    def is_avoiding(self) -> bool:
        """Whether agents were cut off within `AVOIDED_FOR`."""
        return bool(self._last)

    def plan(self, fleet: Fleet, extension: CallStrategy = without_extensions) -> PlacementPlan:
        """Return the plan for a fleet.

        It moves work away from these agents and unhealthy ones where others have room.
        """
        names = stalled_agents(fleet)
        now = self._control.clock.monotonic()
        with within(0.0):
            if names and obstacles.broker(self._control):
                names = set()  # no agent would do better
        self._since = {name: self._since.get(name, now) for name in names}
        cut_off = {name for name, since in self._since.items() if now - since >= self._grace}
        if new := cut_off - self._last.keys():
            log.warning("cannot work: %s", ", ".join(sorted(new)))

        working = {w.agent for w in fleet.workers if w.status is WorkerStatus.RUNNING} - names
        recent = {name: at for name, at in self._last.items() if now - at < AVOIDED_FOR}
        self._last = {name: at for name, at in recent.items() if name not in working}
        self._last |= dict.fromkeys(cut_off, now)
        self.names = cut_off | unhealthy_agents(fleet)
        return plan_around(fleet, self.names, names | self._last.keys(), extension)


def finish_retired(control: Control, fleet: Fleet) -> int:
    """Finish retired deployments on hosts that cannot do it themselves; return their number."""
    agents = {agent.name: agent for agent in fleet.agents}
    left = [
        deployment
        for deployment in fleet.deployments
        if deployment.requested_status is Desired.REMOVED and is_gone(agents.get(deployment.agent))
    ]
    for deployment in left:
        control.store.fleet.finish(deployment.name, deployment.network)
    return len(left)


def write_health(control: Control, fleet: Fleet, unplaced: Iterable[Unplaced]) -> list[Health]:
    """Record the health of all processors where it changed; return it for all."""
    lacks = {(gap.network, gap.processor): gap.reason for gap in unplaced}
    deployments = _group_by_processor(fleet.deployments)
    workers = _group_by_processor(fleet.workers)

    observed: dict[tuple[str, str], Health] = {}
    for processor in fleet.processors:
        key = (processor.network, processor.name)
        observed[key] = health(processor, deployments[key], workers[key], lacks.get(key, ""))

    news = {
        (processor.network, processor.name): verdict
        for processor, verdict in zip(fleet.processors, observed.values(), strict=True)
        if verdict != Health.of(processor)
    }
    if news:
        control.store.flows.record_health(news)
    return list(observed.values())


def _group_by_processor[Row: (Deployment, Worker)](
    rows: Iterable[Row],
) -> dict[tuple[str, str], list[Row]]:
    groups: dict[tuple[str, str], list[Row]] = defaultdict(list)
    for row in rows:
        groups[row.network, row.processor].append(row)
    return groups
