"""The reason why a processor lacks slots, memory or GPUs, in one clause."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import structs

from flowctl.base.text.formatting import first_of, plural, size
from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.reservations import Reservation
from flowctl.model.states import AgentStatus
from flowctl.planning.amounts import Amounts
from flowctl.planning.desired_concurrency import is_eligible, is_selected
from flowctl.planning.free_capacity import FreeCapacity, is_draining
from flowctl.planning.refused_users import why_refused


def why_unplaced(
    capacity: FreeCapacity, spec: ProcessorSpec, *, lack: int, free: int, more: bool
) -> str:
    """Return the reason; `lack` slots are needed (`more`: in addition) and `free` are free.

    There is none while a suitable agent waits for its first health check.
    """
    if any(is_eligible(agent, spec) for agent in capacity.unchecked):
        return ""
    candidates = capacity.candidates(spec)
    if not candidates:
        return _why_no_agent(capacity, spec)
    count = capacity.open_agents(spec)
    if not count:
        return _why_closed(candidates, spec)
    if reason := _why_reserved(capacity, spec):
        return reason
    need = f"needs {lack} more" if more else f"needs {lack}"
    return f"{need} {_slots(lack)}, {free} free on {plural(count, 'agent')}"


def why_exceeded(agent: Agent, left: Amounts, needs: Reservation) -> str:
    """Return how much more than it offers is reserved on an agent by pinned deployments, if any."""
    excess = []
    if needs.memory and left.memory < 0:
        excess.append(f"{size(-left.memory)} of memory")
    if needs.gpu and left.gpus < 0:
        excess.append(plural(-left.gpus, "GPU"))
    text = " and ".join(excess)
    return f"pinned deployments reserve {text} more than agent {agent.name} offers" if text else ""


def _why_reserved(capacity: FreeCapacity, spec: ProcessorSpec) -> str:
    """Return which reservation fits no agent with a free slot; empty if only slots are lacking."""
    needs = spec.resources
    largest = capacity.largest(spec) if spec.resources else None
    if largest is None:
        return ""
    memory = f"{size(needs.memory)} of memory"
    gpus = plural(needs.gpu, "GPU")
    if needs.memory > largest.memory[0]:
        free, name = largest.memory
        is_close = size(free) == size(needs.memory)
        shown = f"{free >> 20:,} MiB" if is_close else size(free)
        return f"needs {memory} per executor; {_most(free, shown, name)}"
    if needs.gpu > largest.gpus[0]:
        if not any(Amounts.from_agent(agent).gpus for agent in capacity.candidates(spec)):
            where = f"host {spec.host} offers none" if spec.host else "no suitable agent offers one"
            return f"needs {gpus} per executor; {where}"
        free, name = largest.gpus
        return f"needs {gpus} per executor; {_most(free, str(free), name)}"
    return f"needs {memory} and {gpus} per executor; no agent has both free"


def _most(free: int, shown: str, name: str) -> str:
    return f"the most that an agent has free is {shown} ({name})" if free > 0 else "none is free"


def why_forbidden(agents: Iterable[Agent]) -> tuple[str, str]:
    """Return which of these agents may not use their host's podman, and the remedy.

    Both texts are empty if there is no such agent.
    """
    names = [agent.name for agent in agents if agent.resources.forbidden_engine]
    if not names:
        return "", ""
    units, verb = ("unit of agent", "does") if len(names) == 1 else ("units of agents", "do")
    return (
        f"the systemd {units} {first_of(names)} {verb} not allow podman",
        "run there as root: flowctl service install podman",
    )


def _why_no_agent(capacity: FreeCapacity, spec: ProcessorSpec) -> str:
    selected = (agent for agent in capacity.agents.values() if is_selected(agent, spec))
    if reason := why_refused(selected, spec):
        return reason
    if others := capacity.candidates(structs.replace(spec, container=Container())):
        reason, remedy = why_forbidden(others)
        if reason:
            return f"{reason}; {remedy}"
        where = f"host {spec.host} has no" if spec.host else "no agent has a"
        return f"{where} container engine; install podman or docker"
    labels = ", ".join(f"{key}={value}" for key, value in sorted(spec.labels.items()))
    if spec.host:
        lack = f"host {spec.host} does not have label {labels}"
        return lack if spec.host in capacity.agents else f"unknown host {spec.host}"
    if not capacity.agents:
        return "there is no agent"
    return f"no agent has label {labels}"


def _why_closed(candidates: Sequence[Agent], spec: ProcessorSpec) -> str:
    if len(candidates) == 1:
        noun = "host" if spec.host else "agent"
        agent = candidates[0]
        problem = agent.status is AgentStatus.RUNNING and agent.resources.health_problem
        return f"{noun} {agent.name} is {_state(agent)}" + (f": {problem}" if problem else "")
    states = sorted({_state(agent) for agent in candidates})
    verb = "accepts work" if "not healthy" in states else "is running"
    return f"of {plural(len(candidates), 'agent')} none {verb} ({', '.join(states)})"


def _state(agent: Agent) -> str:
    if is_draining(agent):
        return "draining"
    if agent.status is AgentStatus.RUNNING and agent.resources.health_problem:
        return "not healthy"
    if agent.status is AgentStatus.RUNNING:
        return str(agent.requested_status)
    return str(agent.status)


def _slots(count: int) -> str:
    return "slot" if count == 1 else "slots"
