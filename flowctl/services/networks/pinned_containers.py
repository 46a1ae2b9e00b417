"""Deployments that a user pins to an agent.

The scheduler does not check whether that agent can run containers.
"""

from flowctl.errors import Refused
from flowctl.model.networks.flow import NetworkSpec
from flowctl.planning.shortage import why_forbidden
from flowctl.services.control import Control


def check_engines(control: Control, spec: NetworkSpec) -> None:
    """Check that the agents of pinned containers have a container engine, as far as they are known.

    Raises:
        Refused: one of them has none.
    """
    images = {processor.name for processor in spec.processors if processor.container.image}
    pinned = [deployment for deployment in spec.deployments if deployment.processor in images]
    if not pinned:
        return

    agents = {agent.name: agent for agent in control.store.fleet.agents()}
    for deployment in pinned:
        agent = agents.get(deployment.agent)
        if agent and not agent.resources.container_engine:
            reason, remedy = why_forbidden([agent])
            if reason:
                raise Refused(
                    f"{deployment.processor} runs in a container: {reason}", remedy=remedy
                )
            raise Refused(
                f"{deployment.processor} runs in a container, "
                f"and agent {agent.name} has no container engine",
                remedy="install podman or docker there, or pin it to another one",
            )
