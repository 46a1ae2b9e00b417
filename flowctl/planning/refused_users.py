"""Why agents refuse a processor because of its user, in one clause."""

from collections.abc import Iterable

from flowctl.base.text.formatting import first_of
from flowctl.model.cluster.fleet import Agent
from flowctl.model.cluster.task_users import TaskUsers
from flowctl.model.networks.flow import ProcessorSpec


def why_refused(agents: Iterable[Agent], spec: ProcessorSpec) -> str:
    """Return the reason with its remedy; empty unless there are agents, and all of them refuse."""
    refusing = {}
    for agent in agents:
        users = agent.resources.users
        if users is None or users.accepts(spec):
            return ""
        refusing[agent.name] = users
    if not refusing:
        return ""
    names = first_of(sorted(refusing))
    hosts = f"host {names}" if len(refusing) == 1 else f"hosts {names}"
    allowed = sorted({name for users in refusing.values() for name in users.allowed})
    return "; ".join(refusal(TaskUsers(allowed=tuple(allowed)), spec, hosts))


def refusal(users: TaskUsers, spec: ProcessorSpec, hosts: str) -> tuple[str, str]:
    """Return why some hosts refuse a processor, and the remedy."""
    allowed = f" (allowed: {first_of(users.allowed)})" if users.allowed else ""
    if spec.container.image:
        return f"run_as is required on {hosts}, which excludes containers", "use another host"
    if not spec.run_as:
        return f"run_as is required on {hosts}{allowed}", "set run_as for the processor or network"
    return (
        f'run_as: user "{spec.run_as}" is not allowed on {hosts}{allowed}',
        "the administrator of the host can add the user to `allowed_users`",
    )
