"""Forgets hosts from which flowctl cannot be removed, because they no longer exist or answer."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta

from msgspec.structs import replace

from flowctl.errors import FlowError, Refused
from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.hosts import Host
from flowctl.model.states import GONE, AgentStatus
from flowctl.services import change_log
from flowctl.services.cluster import fleet
from flowctl.services.control import Control
from flowctl.services.hosts import addresses
from flowctl.services.hosts.addresses import HostAddress
from flowctl.services.hosts.host_install import HostOutcome

_SILENCE = timedelta(seconds=30)
"""Time without a heartbeat after which an agent counts as dead, also if no scheduler has noticed."""


def remove_or_forget(
    control: Control, host: HostAddress, remove: Callable[[], HostOutcome], *, force: bool
) -> HostOutcome:
    """Remove flowctl from a host, and the host from the list; with `force` the latter also if the former fails."""
    try:
        outcome = remove()
    except FlowError as error:
        if host.name not in {known.name for known in addresses.known_addresses(control)}:
            raise
        if not force:
            advice = f"if the host is gone for good: flowctl host remove {host.name} --force"
            error.remedy = "; ".join(filter(None, (error.remedy, advice)))
            raise
        forget(control, host)
        message = f"nothing was deleted there: {error.message}"
        return HostOutcome(host.name, "forgotten", agent=host.agent, message=message)
    addresses.forget(control, replace(host, agent=outcome.agent))
    return outcome


def forget(control: Control, host: Host) -> None:
    """Delete a host, its agent and its scheduler from the cluster, without contacting it.

    Raises:
        Refused: its agent still sends heartbeats.
    """
    control.may_write()
    for agent in fleet.agents(control):
        if agent.name == host.agent_name:
            _remove_agent(control, agent)
    addresses.forget(control, host)
    command = f"flowctl host remove {host.name} --force"
    change_log.note(control, "remove", command, (f"host/{host.name}",), "forgotten")


def _remove_agent(control: Control, agent: Agent) -> None:
    if agent.status not in GONE:
        silence = control.clock.now() - agent.heartbeat_at
        if silence < _SILENCE:
            raise Refused(
                f"it is not forgotten, because agent {agent.name} sent a heartbeat"
                f" {max(0, silence.total_seconds()):.0f} s ago",
                remedy=f"flowctl agent stop {agent.name}; if the host has just failed,"
                f" try again in {_SILENCE.seconds} s",
            )
        control.store.fleet.mark_agents([agent.name], AgentStatus.LOST, term=None)
    fleet.remove_agent(control, agent.name, force=True)
