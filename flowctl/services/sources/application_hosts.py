"""What a cluster offers to an application that is applied from this machine without a recipe."""

import os
import socket
from dataclasses import dataclass

from flowctl.base.clock import boot_id
from flowctl.base.daemons.workers import agent_folder, agent_lock
from flowctl.base.system import procfs, ssh_calls, users
from flowctl.errors import NotFound
from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.states import SERVING, AgentStatus
from flowctl.services.control import Control

_ENDED = (AgentStatus.STOPPED, AgentStatus.LOST)


@dataclass(frozen=True)
class Hosts:
    """The hosts of a cluster as this machine sees them; by default those of a private instance."""

    applied: ProcessorSpec | None = None
    """A processor of the application, if its network exists."""
    is_like_shell: bool = True
    """Whether this machine's agent has the user and files of this process, and may run them."""
    pin: str = ""
    """The agent for tasks that run in place; empty if they need no `host`."""
    others: tuple[str, ...] = ()
    """All agents but that of this machine."""
    is_remote: bool = False
    """Whether the cluster has agents, but none on this machine."""

    @property
    def is_single(self) -> bool:
        """Whether the only host can run an application as this shell would."""
        return self.is_like_shell and not self.others


@ssh_calls.on_host
def read(control: Control, network: str) -> Hosts:
    """Return the hosts for the application of a network."""
    settings = control.settings
    applied = _applied(control, network)
    agents = control.store.fleet.agents()
    if not settings.shared:  # those that have ended are former names of this machine
        agents = [agent for agent in agents if agent.status not in _ENDED]

    if ssh_calls.is_host():  # no agent has the files of the client
        return Hosts(
            applied=applied,
            is_like_shell=False,
            others=tuple(agent.name for agent in agents),
            is_remote=True,
        )

    local = _local_agent(control, agents, applied.host if applied else "")
    is_like_shell = _is_like_shell(control, local) if local else not settings.shared
    is_pinned = settings.shared and not (applied and _is_spread(control, network, applied, local))
    return Hosts(
        applied=applied,
        is_like_shell=is_like_shell and not settings.allowed_sources,
        pin=local.name if local and is_pinned else "",
        others=tuple(agent.name for agent in agents if agent is not local),
        is_remote=settings.shared and bool(agents) and local is None,
    )


def _applied(control: Control, network: str) -> ProcessorSpec | None:
    try:
        processors = control.store.flows.spec(network).processors
    except NotFound:
        return None
    return next((processor for processor in processors if processor.source.application), None)


def _local_agent(control: Control, agents: list[Agent], preferred: str) -> Agent | None:
    """Return the agent of this machine.

    Of several, that is the one that has the application or the usual name.
    """
    nodes = {node.name: node for node in control.store.fleet.nodes()}

    def is_local(agent: Agent) -> bool:
        node = nodes.get(agent.node)
        if node is None or node.hostname != socket.gethostname():
            return False
        return node.boot_id == boot_id() or agent.status in _ENDED

    def rank(agent: Agent) -> tuple[bool, ...]:
        return agent.name != preferred, agent.status in _ENDED, agent.name != control.settings.agent

    return min(filter(is_local, agents), key=rank, default=None)


def _is_like_shell(control: Control, agent: Agent) -> bool:
    """Return False for an agent of another user, in a container, or in the sandbox of a service."""
    if agent.status in _ENDED or not procfs.exists(agent.pid):
        lock = agent_lock(agent_folder(control.settings.paths, agent.name))
        return os.path.exists(lock)  # noqa: PTH110
    has_same_files = list(procfs.mounts(procfs.folder_of(agent.pid))) == list(procfs.mounts())
    return has_same_files and procfs.user_of(agent.pid) == users.own_id()


def _is_spread(control: Control, network: str, applied: ProcessorSpec, local: Agent | None) -> bool:
    """Return whether other hosts run an application in place, as they can with a shared folder."""
    if applied.source.project or applied.host:
        return False
    deployments = control.store.fleet.deployments(network)
    serving = {
        deployment.agent
        for deployment in deployments
        if deployment.processor == applied.name and deployment.status in SERVING
    }
    return bool(serving - {local.name if local else ""})
