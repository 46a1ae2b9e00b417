"""Deployments that a user pins to an agent: the scheduler does not check whether it can run containers or projects."""

from __future__ import annotations

from flowctl.errors import Refused
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import plug_name
from flowctl.model.states import ALIVE
from flowctl.planning.shortage import why_forbidden
from flowctl.services.control import Control

_DELAYS = 2
"""The level from which agents delay the messages of plugs."""


def check_engines(control: Control, spec: NetworkSpec) -> None:
    """Check that the agents of pinned containers have a container engine, as far as they are known.

    Agents of earlier releases report none, and would run the code outside of its container.

    Raises:
        Refused: one of them has none, or is too old for its processor.
    """
    _check_delays(control, spec)
    images = {item.name for item in spec.processors if item.container.image}
    levels = {item.name: item.required_level for item in spec.processors if item.required_level}
    pinned = [item for item in spec.deployments if item.processor in images | set(levels)]
    if not pinned:
        return
    agents = {agent.name: agent for agent in control.store.fleet.agents()}
    for deployment in pinned:
        agent = agents.get(deployment.agent)
        if agent and levels.get(deployment.processor, 0) > agent.resources.known_level:
            raise Refused(
                f"{deployment.processor} has settings that agent {agent.name} is too old for",
                remedy="upgrade the agent, or pin it to another one",
            )
        if agent and deployment.processor in images and not agent.resources.container_engine:
            reason, remedy = why_forbidden([agent])
            if reason:
                raise Refused(
                    f"{deployment.processor} runs in a container: {reason}", remedy=remedy
                )
            raise Refused(
                f"{deployment.processor} runs in a container, and agent {agent.name} has no container engine",
                remedy="install podman or docker there, upgrade the agent, or pin it to another one",
            )


def _check_delays(control: Control, spec: NetworkSpec) -> None:
    """Refuse a delay while an agent runs that would ignore it; placement knows only processors."""
    plug = next((plug for plug in spec.plugs if plug.delay), None)
    for agent in control.store.fleet.agents() if plug else ():
        if plug and agent.status in ALIVE and agent.resources.known_level < _DELAYS:
            raise Refused(
                f"{plug_name(plug)} has a delay, which agent {agent.name} is too old for",
                remedy="upgrade the agent",
            )
