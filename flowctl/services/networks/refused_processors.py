"""Warns of processors that the hosts refuse because of their user."""

from collections.abc import Iterator

from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.states import GONE
from flowctl.planning.desired_concurrency import is_selected
from flowctl.planning.refused_users import why_refused
from flowctl.services.control import Control


def warnings(control: Control, spec: NetworkSpec) -> Iterator[str]:
    """Yield a warning for each processor that all its hosts refuse, or one that it is pinned to."""
    agents = [agent for agent in control.store.fleet.agents() if agent.status not in GONE]
    for processor in spec.processors:
        if processor.network or not processor.enabled:
            continue
        pins = {pin.agent for pin in spec.deployments if pin.processor == processor.name}
        groups = [[agent] for agent in agents if agent.name in pins]
        groups.append([agent for agent in agents if is_selected(agent, processor)])
        if reason := next(filter(None, (why_refused(group, processor) for group in groups)), ""):
            yield f"{processor.name} cannot run: {reason}"
