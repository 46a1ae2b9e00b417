"""The reason why a processor lacks slots, memory or GPUs, in one clause."""

from collections.abc import Iterable, Sequence

from msgspec import structs

from flowctl.base.text.formatting import first_of, plural, size
from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import ProcessorSpec
from flowctl.model.networks.reservations import Reservation
from flowctl.model.states import AgentStatus
from flowctl.planning.amounts import Amounts
from flowctl.planning.desired_concurrency import is_eligible
from flowctl.planning.free_capacity import FreeCapacity, is_draining

MAKING_ROOM = "the scheduler is making room"
"""Ends the reason for a shortage that needs no action of a user."""
_RUNNING_BUT_CLOSED = frozenset({"not healthy", "out of memory"})


def why_unplaced(
    capacity: FreeCapacity,
    spec: ProcessorSpec,
    *,
    lack: int,
    free: int,
    more: bool,
    holders: str = "",
) -> str:
    """Return the reason; `lack` slots are needed (`more`: in addition) and `free` are free.

    `holders` tells who uses the suitable agents. There is no reason while a suitable agent waits
    for its first health check.
    """
    if any(is_eligible(agent, spec) for agent in capacity.unchecked):
        return ""

    candidates = capacity.candidates(spec)
    if not candidates:
        return _why_no_agent(capacity, spec)

    count = capacity.open_agents(spec)
    if not count:
        return _why_closed(candidates, spec)

    need = f"needs {lack} more" if more else f"needs {lack}"
    where = f"host {spec.host}" if spec.host else plural(count, "agent")
    reason = _why_reserved(capacity, spec) or f"{need} {_slots(lack)}, {free} free on {where}"
    if constraint := _constraint_text(spec):
        reason += f" (only agents {constraint})"

    if spec.resources and not any(
        Amounts.from_agent(one).fits(spec.resources) for one in candidates
    ):
        return reason  # it would not fit an empty agent either

    exceeded = [agent.name for agent in capacity.out_of_memory if is_eligible(agent, spec)]
    closed = exceeded and f"no memory is left on {first_of(exceeded)}"
    return "; ".join(text for text in (reason, holders, closed) if text)


def _constraint_text(spec: ProcessorSpec) -> str:
    """Return what an agent must have, other than a name."""
    required = [f"with label {_labels(spec)}"] if spec.labels else []
    if spec.container.image:
        required.append("with a container engine")

    return " and ".join(required)


def _labels(spec: ProcessorSpec) -> str:
    return ", ".join(f"{key}={value}" for key, value in sorted(spec.labels.items()))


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
    if others := capacity.candidates(structs.replace(spec, container=Container())):
        reason, remedy = why_forbidden(others)
        if reason:
            return f"{reason}; {remedy}"
        where = f"host {spec.host} has no" if spec.host else "no agent has a"
        return f"{where} container engine; install podman or docker"

    labels = _labels(spec)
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
    verb = "is running" if _RUNNING_BUT_CLOSED.isdisjoint(states) else "accepts work"
    return f"of {plural(len(candidates), 'agent')} none {verb} ({', '.join(states)})"


def _state(agent: Agent) -> str:
    if is_draining(agent):
        return "draining"
    if agent.status is AgentStatus.RUNNING and agent.resources.health_problem:
        return "not healthy"
    if agent.status is AgentStatus.RUNNING and agent.resources.is_memory_exceeded:
        return "out of memory"
    if agent.status is AgentStatus.RUNNING:
        return str(agent.requested_status)
    return str(agent.status)


def _slots(count: int) -> str:
    return "slot" if count == 1 else "slots"
