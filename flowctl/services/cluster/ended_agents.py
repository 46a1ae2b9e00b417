"""Agents of this machine whose process has ended, although the database shows them as alive."""

from collections.abc import Iterable
from contextlib import suppress

from msgspec.structs import replace

from flowctl.base.config.paths import Paths
from flowctl.base.daemons.workers import agent_folder, agent_lock, is_locked
from flowctl.base.system.processes import arguments
from flowctl.model.cluster.fleet import Agent
from flowctl.model.states import AgentStatus, DeploymentStatus
from flowctl.services.control import Control

_NOTICED = (AgentStatus.SUSPECT, AgentStatus.LOST, AgentStatus.STOPPED)


def has_ended(paths: Paths, agent: Agent) -> bool:
    """Return whether the process of an agent ran in this home, and is gone."""
    lock = agent_lock(agent_folder(paths, agent.name))
    with suppress(OSError):
        is_ours = lock.read_bytes() == str(agent.pid).encode()
        # The lock decides, as the agent may be in a container; but to test it could refuse one that
        # starts.
        return is_ours and not arguments(agent.pid) and not is_locked(lock)
    return False


def mark(paths: Paths, agents: Iterable[Agent]) -> list[Agent]:
    """Return agents, with those that have ended as suspect.

    The scheduler needs seconds to notice it.
    """
    return [
        replace(agent, status=AgentStatus.SUSPECT)
        if agent.status not in _NOTICED and has_ended(paths, agent)
        else agent
        for agent in agents
    ]


def record_stop(control: Control) -> None:
    """Record that the ended agents have stopped, which they could not do themselves.

    Their workers must have ended.
    """
    fleet = control.store.fleet
    for agent in fleet.agents():
        if agent.status is AgentStatus.STOPPED or not has_ended(control.settings.paths, agent):
            continue
        for worker in fleet.workers(agent=agent.name):
            fleet.forget_worker(worker.name)
        for deployment in fleet.deployments(agent=agent.name):
            fleet.report(deployment.name, deployment.network, DeploymentStatus.STOPPED)
        fleet.mark_agents([agent.name], AgentStatus.STOPPED, term=None)
