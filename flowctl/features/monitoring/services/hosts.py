"""Hosts with their resources, workers and recent CPU usage."""

from __future__ import annotations

from collections import Counter

from flowctl.features.monitoring.services import metrics
from flowctl.model.networks.reservations import Offer
from flowctl.model.summaries import HostRow
from flowctl.services.cluster import fleet, reserved
from flowctl.services.control import Control

_POINTS = 45


def list_hosts(control: Control) -> list[HostRow]:
    """Return a row for each host."""
    nodes = {node.name: node.hostname for node in fleet.nodes(control)}
    workers = Counter(worker.agent for worker in control.store.fleet.workers())
    given = reserved.used_slots(control)
    agents = fleet.agents(control)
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
