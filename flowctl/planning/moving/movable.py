"""Which deployments the scheduler may move only to balance the load."""

from __future__ import annotations

from flowctl.model.cluster.fleet import Agent, Deployment
from flowctl.model.networks.flow import ProcessorSpec, SourceKind
from flowctl.planning.desired_concurrency import is_serial
from flowctl.planning.moving.layout import Layout

_FILE_VARIABLES = frozenset({"SQLITE_FILE", "CSV_FILE", "JSONL_FILE"})
"""With these, processors of the library keep their data in a file of the host."""


def networks_with_files(agent: Agent) -> set[str]:
    """Return the networks whose tasks wrote into a lasting folder or a checkout of an agent."""
    written = {copy.network for copy in agent.resources.written_copies}
    return written.union(agent.resources.networks_with_files)


def movable_on(layout: Layout, agent: Agent) -> list[Deployment]:
    """Return the deployments of an agent that would compute the same on another one."""
    bound = networks_with_files(agent)
    return [
        deployment
        for deployment in layout.on_agent[agent.name]
        if not deployment.pinned
        and deployment.network not in bound
        and layout.fleet.strategies.get(deployment.network, "balanced").lower() == "balanced"
        and not layout.processor(deployment).spec.host
        and not has_state_on_host(layout.processor(deployment).spec)
        and not _may_have_written(layout, deployment, agent)
    ]


def _may_have_written(layout: Layout, deployment: Deployment, agent: Agent) -> bool:
    """Return whether a deployment has a checkout that its agent has not yet found unchanged.

    That is so after a restart.
    """
    is_unchanged = deployment.network in agent.resources.networks_with_unchanged_copies
    return layout.processor(deployment).spec.source.has_checkout and not is_unchanged


def has_state_on_host(spec: ProcessorSpec) -> bool:
    """Return whether the recipe of a processor shows that it uses files or memory of its host."""
    source = spec.source
    is_in_place = source.kind in (SourceKind.PATH, SourceKind.COMMAND) and bool(source.path)
    # `module:Class` with one call at a time: its only instance may keep state in memory.
    has_only_instance = ":" in source.module and is_serial(spec)
    has_file = not _FILE_VARIABLES.isdisjoint(spec.env)
    return is_in_place or has_only_instance or has_file
