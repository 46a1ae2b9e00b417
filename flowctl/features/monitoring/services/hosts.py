"""Hosts with their resources, workers, recent CPU usage and roles."""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from socket import gethostname

from flowctl.errors import Denied
from flowctl.features.monitoring.rules.host_roles import HostListing
from flowctl.model.cluster.backups import BackupRecord, automatic_of
from flowctl.model.cluster.servers import Member
from flowctl.model.networks.reservations import Offer
from flowctl.model.summaries import HostRow
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.rules import host_roles
lazy from flowctl.features.monitoring.services import metrics
lazy from flowctl.services.cluster import fleet, reserved

_POINTS = 45


def list_hosts(control: Control, members: Sequence[Member]) -> HostListing:
    """Return a row for each host with an agent; `members` are those of the servers."""
    return host_roles.assign(
        _rows(control),
        fleet.hosts(control),
        members,
        fleet.schedulers(control),
        _automatic(control),
        here=gethostname(),
    )


def _automatic(control: Control) -> BackupRecord | None:
    with suppress(Denied):
        return automatic_of(control.store.backups.records())
    return None


def _rows(control: Control) -> list[HostRow]:
    nodes = {node.name: node.hostname for node in fleet.nodes(control)}
    workers = Counter(worker.agent for worker in control.store.fleet.workers())
    given = reserved.used_slots(control)
    agents = fleet.observed_agents(control)
    unreserved = reserved.unreserved_offers(control, agents)

    return [
        HostRow(
            agent=agent,
            hostname=nodes.get(agent.node, ""),
            workers=workers[agent.name],
            given=given[agent.name],
            cpu=metrics.recent_cpu(control, agent.name, _POINTS),
            unreserved=unreserved.get(agent.name, Offer()),
        )
        for agent in agents
    ]
