"""Why a processor cannot reach its desired state until a person acts."""

from collections.abc import Sequence
from datetime import datetime

from msgspec.structs import replace

from flowctl.model.cluster.findings import Finding
from flowctl.model.cluster.fleet import Agent, Deployment
from flowctl.model.networks.flow import Processor
from flowctl.model.states import AgentStatus, Desired, ProcessorStatus
from flowctl.planning.desired_concurrency import is_eligible, target_concurrency
from flowctl.planning.shortage import MAKING_ROOM
lazy from flowctl.planning import findings, liveness


def needs_scheduler(processor: Processor) -> bool:
    """Return whether deployments must be added or removed for a processor that is to run."""
    return target_concurrency(processor) not in (0, processor.deployed_concurrency)


def must_move(
    processor: Processor, deployments: Sequence[Deployment], agents: Sequence[Agent]
) -> bool:
    """Return whether the scheduler has yet to retire a deployment whose agent no longer fits."""
    unfit = {agent.name for agent in agents if not is_eligible(agent, processor.spec)}
    return any(
        deployment.agent in unfit
        and not deployment.pinned
        and deployment.requested_status is not Desired.REMOVED
        for deployment in deployments
    )


def lacks_room(processor: Processor) -> bool:
    """Return whether the scheduler can neither find nor make room for some of its concurrency."""
    if processor.error.endswith(MAKING_ROOM):
        return False

    has_shortage = bool(processor.error) and processor.status is not ProcessorStatus.ERROR
    return has_shortage and processor.deployed_concurrency < target_concurrency(processor)


def is_freeing_room(deployments: Sequence[Deployment], agents: Sequence[Agent]) -> bool:
    """Return whether a deployment is ending on a running agent, which then has room for another."""
    running = {agent.name for agent in agents if agent.status is AgentStatus.RUNNING}
    return any(
        deployment.requested_status is Desired.REMOVED and deployment.agent in running
        for deployment in deployments
    )


def absent_agent(
    deployments: Sequence[Deployment],
    agents: Sequence[Agent],
    now: datetime,
    *,
    has_scheduler: bool,
) -> Finding | None:
    """Return which agent of these deployments does not respond, unless its work will move."""
    observed = liveness.with_overdue(agents, now, has_scheduler=has_scheduler)
    known = {agent.name: agent for agent in observed}
    has_other = has_scheduler and any(agent.status is AgentStatus.RUNNING for agent in agents)

    for deployment in deployments:
        is_moved = has_other and not deployment.pinned
        is_deleted = has_scheduler and deployment.requested_status is Desired.REMOVED
        if is_moved or is_deleted:
            continue

        agent = known.get(deployment.agent)
        if agent is None:
            return replace(findings.no_agent(agents), text=f"there is no agent {deployment.agent}")
        if agent.status is AgentStatus.STOPPED:
            return replace(findings.no_agent([agent]), text=f"agent {agent.name} is stopped")
        if silent := findings.silent_agent(agent):
            return silent
    return None
