"""Adds what the database knows about hosts to what they have answered."""

from collections.abc import Sequence
from dataclasses import replace
from datetime import timedelta

from flowctl.errors import Refused
from flowctl.features.hosts.services.addresses import HostAddress
from flowctl.features.hosts.services.host_install import HostOutcome
from flowctl.model.cluster.fleet import Scheduler
from flowctl.model.cluster.hosts import SCHEDULER, Host
from flowctl.services.control import Control
lazy from flowctl.features.hosts.services import addresses
lazy from flowctl.services.cluster import fleet

_RECENT = timedelta(minutes=1)
"""The age up to which a heartbeat shows that an agent runs."""


def with_schedulers(control: Control, outcomes: Sequence[HostOutcome]) -> list[HostOutcome]:
    """Return outcomes with the role of the scheduler of each host."""
    if not addresses.has_list(control):
        return list(outcomes)
    hosts = {host.name: host for host in addresses.known_addresses(control)}
    schedulers = fleet.schedulers(control)
    return [
        replace(outcome, scheduler=_role(hosts[outcome.host], schedulers))
        if outcome.host in hosts
        else outcome
        for outcome in outcomes
    ]


def _role(host: Host, schedulers: Sequence[Scheduler]) -> str:
    roles = (str(scheduler.role) for scheduler in schedulers if scheduler.host == host.agent_name)
    return next(roles, "unknown" if SCHEDULER in host.roles else "")


def after_status(
    control: Control, hosts: Sequence[HostAddress], outcomes: Sequence[HostOutcome]
) -> list[HostOutcome]:
    """Return the states of hosts with their records, and remember the logins that have worked."""
    pairs = list(zip(hosts, outcomes, strict=True))
    addresses.remember_logins(control, [host for host, outcome in pairs if not outcome.error])
    return with_schedulers(control, [_with_failure(host, outcome) for host, outcome in pairs])


def _with_failure(host: Host, outcome: HostOutcome) -> HostOutcome:
    if not host.failure:
        return outcome
    error = outcome.error or Refused(f"the installation is incomplete: {host.failure}")
    return replace(outcome, done="incomplete", message=host.failure, error=error)


def unlisted_agents(control: Control) -> list[str]:
    """Return the running agents that belong to no listed host.

    An example is the agent of a forgotten host that has returned.
    """
    listed = {host.agent_name for host in addresses.known_addresses(control)}
    since = control.clock.now() - _RECENT
    agents = control.store.hosts.agents().values()
    return sorted({agent.name for agent in agents if agent.heartbeat_at > since} - listed)
