"""Chooses the copies that end because their use of memory keeps production away from an agent."""

from flowctl.model.cluster.fleet import Agent, Deployment
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.states import Desired
from flowctl.planning.amounts import Amounts
from flowctl.planning.desired_concurrency import is_eligible
from flowctl.planning.moving.layout import Layout


def copies_to_end(layout: Layout, agent: Agent, spec: ProcessorSpec) -> list[Deployment] | None:
    """Return the largest copies, without which an agent that is out of memory can take `spec`.

    The list is empty if the excess is ending already, and None if the end of no copy helps.
    """
    if agent.requested_status is not Desired.RUNNING or not is_eligible(agent, spec):
        return None

    # The agent's own figure stays for some seconds after the end of a worker.
    def used(deployment: Deployment) -> int:
        worker = layout.worker(deployment)
        return worker.memory if worker else 0

    copies: list[Deployment] = []
    left = Amounts.from_agent(agent)
    excess = -agent.resources.offer.memory
    for deployment in layout.on_agent[agent.name]:
        excess += used(deployment)
        if deployment.network in layout.fleet.copies and not deployment.pinned:
            copies.append(deployment)
        else:
            left.take(layout.processor(deployment).spec.resources, layout.executors(deployment))

    ending: list[Deployment] = []
    for deployment in sorted(copies, key=used, reverse=True):
        if excess > 0:
            ending.append(deployment)
            excess -= used(deployment)

    return ending if excess <= 0 and left.fits(spec.resources) else None
