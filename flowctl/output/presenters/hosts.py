"""Listings and details of hosts, their daemons and workers."""

from flowctl.output.presenters.selection import Page, Selection
from flowctl.output.render.basics.table import Sheet, Table
from flowctl.output.render.cluster import fleet as fleet_views
from flowctl.output.render.networks import flow_tables as flow_views
from flowctl.services.control import Control
lazy from flowctl.output.render.cluster.health import with_findings
lazy from flowctl.planning import findings, load_findings
lazy from flowctl.services.cluster import fleet, reserved


def _list_nodes(control: Control, _selection: Selection) -> Table:
    return fleet_views.nodes(fleet.nodes(control), control.clock.now())


def _describe_node(control: Control, name: str) -> Sheet:
    node = fleet.node(control, name)
    agents = [agent for agent in fleet.observed_agents(control) if agent.node == node.name]
    return fleet_views.node_sheet(node, agents, control.clock.now())


def _list_agents(control: Control, _selection: Selection) -> Table:
    agents = fleet.observed_agents(control)
    return fleet_views.agents(
        agents, control.clock.now(), reserved.unreserved_offers(control, agents)
    )


def _describe_agent(control: Control, name: str) -> Sheet:
    agent = fleet.observed_agent(control, name)
    now = control.clock.now()
    deployments, workers = fleet.agent_assignments(control, name)
    workers = fleet.with_releases(control, workers)
    unreserved = reserved.unreserved_offers(control, [agent])
    sheet = fleet_views.agent_sheet(agent, deployments, workers, now, unreserved)
    faults = findings.of_agent(agent, workers, fleet.hosts(control))
    return with_findings(sheet, [*faults, *load_findings.exceeded_memory(agent, workers)])


def _list_schedulers(control: Control, _selection: Selection) -> Table:
    return fleet_views.schedulers(fleet.schedulers(control), control.clock.now())


def _describe_scheduler(control: Control, name: str) -> Sheet:
    scheduler = fleet.scheduler(control, name)
    now = control.clock.now()
    return flow_views.row_sheet(
        "scheduler", scheduler.holder, fleet_views.SCHEDULERS, scheduler, now
    )


def _list_deployments(control: Control, selection: Selection) -> Table:
    deployments = fleet.deployments(
        control, selection.network, selection.processor, selection.agent
    )
    return fleet_views.deployments(deployments, control.clock.now())


def _describe_deployment(control: Control, name: str) -> Sheet:
    deployment = fleet.deployment(control, name)
    processor_workers = fleet.with_releases(
        control, fleet.workers(control, deployment.network, deployment.processor)
    )
    workers = [worker for worker in processor_workers if worker.deployment == deployment.name]
    return fleet_views.deployment_sheet(deployment, workers, control.clock.now())


def _list_workers(control: Control, selection: Selection) -> Table:
    workers = fleet.workers(control, selection.network, selection.processor, selection.agent)
    return fleet_views.workers(fleet.with_releases(control, workers), control.clock.now())


def _describe_worker(control: Control, name: str) -> Sheet:
    (worker,) = fleet.with_releases(control, [fleet.worker(control, name)])
    return fleet_views.worker_sheet(worker, control.clock.now())


PAGES = {
    "node": Page(_list_nodes, _describe_node),
    "agent": Page(_list_agents, _describe_agent),
    "scheduler": Page(_list_schedulers, _describe_scheduler),
    "deployment": Page(_list_deployments, _describe_deployment),
    "worker": Page(_list_workers, _describe_worker),
}
"""Read by `kinds.py`, which imports this module by its name."""
