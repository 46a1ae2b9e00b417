"""Plans around agents that report to the database, but cannot work.

They lack the broker, or have a full disk or a failing check.

The scheduler counts a stalled agent as cut off after a grace period, and an unhealthy one at once
(`schedulerd/fleet/fleet_health.py`). `plan_around` has no separate rules: it runs the usual planner
on an altered snapshot.
"""

from collections.abc import Set

from msgspec.structs import replace

from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.placement import Fleet
from flowctl.model.states import AgentStatus, DeploymentStatus, Desired, WorkerStatus
from flowctl.planning.placement import CallStrategy, PlacementPlan, plan, without_extensions


def stalled_agents(fleet: Fleet) -> set[str]:
    """Return the running agents that cannot work.

    Some of their workers lack a server and none works, or their disk is full and a deployment has
    failed.
    """
    having = {
        status: {worker.agent for worker in fleet.workers if worker.status is status}
        for status in (WorkerStatus.UNREACHABLE, WorkerStatus.RUNNING)
    }
    running = {agent.name for agent in fleet.agents if agent.status is AgentStatus.RUNNING}
    full = {agent.name for agent in fleet.agents if agent.resources.is_disk_full}
    failed = {
        deployment.agent
        for deployment in fleet.deployments
        if deployment.status is DeploymentStatus.ERROR
    }
    without_server = having[WorkerStatus.UNREACHABLE] - having[WorkerStatus.RUNNING]
    return running & (without_server | (full & failed))


def unhealthy_agents(fleet: Fleet) -> set[str]:
    """Return the running agents that have deployments although a health check fails."""
    failing = {
        agent.name
        for agent in fleet.agents
        if agent.status is AgentStatus.RUNNING and any(c.reason for c in agent.resources.extensions)
    }
    return failing & {deployment.agent for deployment in fleet.deployments} if failing else failing


def plan_around(
    fleet: Fleet, cut_off: Set[str], avoided: Set[str], extension: CallStrategy = without_extensions
) -> PlacementPlan:
    """Return the usual plan; if it has no steps, one that moves deployments away from `cut_off`.

    They move to no agent in `avoided` or with a full disk. Processors that would not fit elsewhere
    stay where they are.
    """
    usual = plan(fleet, extension)
    if usual.steps or not cut_off:
        return usual

    # The planner empties an agent that is to stop, and adds nothing to a suspect one.
    def mark(agent: Agent) -> Agent:
        if agent.name in cut_off:
            return replace(agent, requested_status=Desired.STOPPED)
        is_avoided = agent.name in avoided or agent.resources.is_disk_full
        if is_avoided and agent.status is AgentStatus.RUNNING:
            return replace(agent, status=AgentStatus.SUSPECT)
        return agent

    without = replace(fleet, agents=tuple(map(mark, fleet.agents)))
    staying = {(lack.network, lack.processor) for lack in plan(without, extension).unplaced}
    # The planner leaves pinned deployments where they are.
    deployments = tuple(
        replace(deployment, pinned=True)
        if (deployment.network, deployment.processor) in staying
        else deployment
        for deployment in fleet.deployments
    )
    moved = plan(replace(without, deployments=deployments), extension)
    # A strategy may have answered differently this time, or not at all.
    left = {(lack.network, lack.processor) for lack in moved.unplaced} - staying
    steps = tuple(step for step in moved.steps if (step.network, step.processor) not in left)
    return replace(usual, steps=steps)
