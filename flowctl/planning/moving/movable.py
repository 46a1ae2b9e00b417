"""Which deployments the scheduler may move on its own: to balance the load, or to make room."""

from collections.abc import Iterator
from datetime import timedelta

from flowctl.extensions.kinds import STRATEGY
from flowctl.model.cluster.fleet import Agent, Deployment
from flowctl.model.networks.flow import ProcessorSpec, SourceKind
from flowctl.planning.desired_concurrency import is_serial
from flowctl.planning.moving.layout import Layout

_FILE_VARIABLES = frozenset({"SQLITE_FILE", "CSV_FILE", "JSONL_FILE"})
"""With these, processors of the library keep their data in a file of the host."""
_FIRST_SEARCH = timedelta(seconds=60)
"""The time in which an agent usually reports whether a new checkout is unchanged."""


def networks_with_files(agent: Agent) -> set[str]:
    """Return the networks whose tasks wrote into a lasting folder or a checkout of an agent."""
    written = {copy.network for copy in agent.resources.written_copies}
    return written.union(agent.resources.networks_with_files)


def movable_on(layout: Layout, agent: Agent) -> list[Deployment]:
    """Return the deployments of an agent that balancing may move."""
    return [
        deployment
        for deployment in _independent_of(layout, agent)
        if layout.strategies.get(deployment.network, "balanced") == "balanced"
        and may_begin(layout, deployment)
    ]


def movable_for_room(layout: Layout, agent: Agent) -> list[Deployment]:
    """Return the deployments of an agent that may move to make room, now or in a moment."""
    return [
        deployment
        for deployment in _independent_of(layout, agent)
        if has_built_in_strategy(layout, deployment.network)
        and (may_begin(layout, deployment) or _is_searched_soon(layout, deployment, agent))
    ]


def has_built_in_strategy(layout: Layout, network: str) -> bool:
    """Return whether flowctl chooses the hosts of a network, and not an extension."""
    return layout.strategies.get(network, "balanced") in STRATEGY.built_in


def may_begin(layout: Layout, deployment: Deployment) -> bool:
    """Return whether a deployment has no checkout, or its agent has found that unchanged.

    That is not yet known after the first start of a deployment, and after a restart of its agent.
    """
    unchanged = layout.agents[deployment.agent].resources.networks_with_unchanged_copies
    has_checkout = layout.processor(deployment).spec.source.has_checkout
    return not has_checkout or deployment.network in unchanged


def _is_searched_soon(layout: Layout, deployment: Deployment, agent: Agent) -> bool:
    """Return whether to wait for the first search of a checkout; production waits for no copy."""
    is_new = agent.heartbeat_at - deployment.created_at < _FIRST_SEARCH
    return is_new and deployment.network not in layout.fleet.copies


def _independent_of(layout: Layout, agent: Agent) -> Iterator[Deployment]:
    """Yield the deployments of an agent that are not known to need it."""
    bound = networks_with_files(agent)
    for deployment in layout.on_agent[agent.name]:
        spec = layout.processor(deployment).spec
        is_chosen = deployment.pinned or spec.host
        if not (is_chosen or deployment.network in bound or has_state_on_host(spec)):
            yield deployment


def has_state_on_host(spec: ProcessorSpec) -> bool:
    """Return whether the recipe of a processor shows that it uses files or memory of its host."""
    source = spec.source
    is_in_place = source.kind in (SourceKind.PATH, SourceKind.COMMAND) and bool(source.path)
    # `module:Class` with one call at a time: its only instance may keep state in memory.
    has_only_instance = ":" in source.module and is_serial(spec)
    has_file = not _FILE_VARIABLES.isdisjoint(spec.env)
    return is_in_place or has_only_instance or has_file
