"""Forgets hosts from which flowctl cannot be removed, because they no longer exist or answer."""

from collections.abc import Callable

from msgspec.structs import replace

from flowctl.errors import FlowError, Refused
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_install import SILENCE, HostOutcome, Report
from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.hosts import Host
from flowctl.model.states import GONE, AgentStatus
from flowctl.services.control import Control
lazy from flowctl.features.hosts.services import addresses, host_accounts
lazy from flowctl.services import change_log, waiting
lazy from flowctl.services.cluster import fleet


def remove_or_forget(
    control: Control,
    host: HostAddress,
    remove: Callable[[], HostOutcome],
    report: Report,
    *,
    force: bool,
) -> HostOutcome:
    """Remove flowctl from a host, and the host from the list.

    With `force`, the host leaves the list even if flowctl cannot be removed.
    """
    try:
        outcome = remove()
    except FlowError as error:
        if host.name not in {known.name for known in addresses.known_addresses(control)}:
            raise

        if not force:
            advice = f"if the host is gone for good: flowctl host remove {host.name} --force"
            error.remedy = "; ".join(filter(None, (error.remedy, advice)))
            raise

        forget(control, host, report)
        message = f"nothing was deleted there: {error.message}"
        return HostOutcome(host.name, "forgotten", agent=host.agent, message=message)

    _delete_accounts(control, replace(host, agent=outcome.agent or host.agent), report)
    addresses.forget(control, replace(host, agent=outcome.agent))
    return outcome


def forget(control: Control, host: Host, report: Report) -> None:
    """Delete a host with its daemons and accounts from the cluster, without contacting it.

    Raises:
        Refused: its agent still sends heartbeats.
    """
    control.may_write()
    for agent in fleet.agents(control):
        if agent.name == host.agent_name:
            remove_agent(control, agent, report)
    _delete_accounts(control, host, report)
    addresses.forget(control, host)
    command = f"flowctl host remove {host.name} --force"
    change_log.note(control, "remove", command, (f"host/{host.name}",), "forgotten")


def _delete_accounts(control: Control, host: Host, report: Report) -> None:
    """Delete the accounts of a host, unless a successor with its host name uses them."""
    others = [other for other in addresses.known_addresses(control) if other.name != host.name]
    if host.agent_name not in {other.agent for other in others if not other.failure}:
        host_accounts.delete(control, host.agent_name, report=report)


def remove_agent(control: Control, agent: Agent, report: Report) -> None:
    """Delete the agent of a host that has left, with the deployments that it still has.

    A scheduler would withdraw them, but the last one may have left with the host.

    Raises:
        Refused: the agent still sends heartbeats.
    """
    if agent.status not in GONE:
        _await_silence(control, agent, report)
        control.store.fleet.mark_agents([agent.name], AgentStatus.LOST, term=None)
    fleet.remove_agent(control, agent.name, force=True)


def _await_silence(control: Control, agent: Agent, report: Report) -> None:
    """Wait until the last heartbeat of an agent is old; raise `Refused` at a new one."""
    silence = max(0.0, (control.clock.now() - agent.heartbeat_at).total_seconds())
    deadline = control.clock.monotonic() + SILENCE - silence
    sentence = f"waiting up to {SILENCE:g} s for a heartbeat of agent {agent.name}"

    def look() -> waiting.ConditionState:
        present = fleet.agent(control, agent.name)
        is_gone = present.status in GONE
        if not is_gone and present.heartbeat_at != agent.heartbeat_at:
            raise Refused(
                f"it is not forgotten, because agent {agent.name} still sends heartbeats",
                remedy=f"flowctl agent stop {agent.name}",
            )
        return waiting.ConditionState(is_gone or control.clock.monotonic() >= deadline, sentence)

    waiting.until(look, control.clock, on_change=report)
