"""The findings about what the workers of hosts use: too much memory, or all cores of one host."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from flowctl.base.text.formatting import first_of, size
from flowctl.model.addresses import address_of
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.fleet import Agent, Worker
from flowctl.model.states import AgentStatus
from flowctl.planning.free_capacity import takes_new

SATURATED = 0.85
IDLE = 0.25
"""The parts of its usable cores that the workers of a host use at least, and at most."""
_MOST_NAMED = 3


def is_short_of_memory(agent: Agent) -> bool:
    """Return whether an agent that still reports has executors that exceed its offer."""
    is_reporting = agent.status in (AgentStatus.RUNNING, AgentStatus.DRAINING)
    return is_reporting and agent.resources.is_memory_exceeded


def exceeded_memory(agent: Agent, workers: Iterable[Worker]) -> Iterator[Finding]:
    """Yield a finding if an agent is short of memory; `workers` are its own."""
    if not is_short_of_memory(agent):
        return

    resources = agent.resources
    by_task = _memory_by_task(workers)

    # The level of the agent outlasts the calls that have caused it; the parts are current.
    current = min(resources.memory_used, by_task.total() or resources.memory_used)
    has_ended = current <= resources.offer.memory
    usage = f"recently used {size(resources.memory_used)}" if has_ended else f"use {size(current)}"

    text = (
        f"the executors of agent {agent.name} {usage} of memory,"
        f" but it offers {size(resources.offer.memory)}, so it gets no further executors"
    )
    largest = by_task.most_common(_MOST_NAMED)
    if largest and not has_ended:
        text += ": " + ", ".join(f"{name} uses {size(used)}" for name, used in largest)

    remedy = "lower the concurrency, set `memory` or `resources.memory`, or add a host"
    yield Finding("hosts", Severity.ERROR, text, remedy, kind="agent", name=agent.name)


def _memory_by_task(workers: Iterable[Worker]) -> Counter[str]:
    """Return the bytes by address; what no task has added counts for the processor."""
    used = Counter[str]()
    for worker in workers:
        tasks = (worker.call_report and worker.call_report.task_usage) or ()
        for task in tasks:
            used[address_of(worker.network, task.socket)] += task.memory

        rest = worker.memory - sum(task.memory for task in tasks)
        used[address_of(worker.network, worker.processor)] += rest
    return +used


def find_saturated(agents: Sequence[Agent]) -> tuple[list[Agent], list[Agent]]:
    """Return the saturated agents and the idle ones that accept work; none unless there are both.

    An agent of an earlier release, which reports no `usable_cores`, is neither.
    """
    measured = [agent for agent in agents if agent.resources.usable_cores]
    saturated = [
        agent
        for agent in measured
        if agent.status is AgentStatus.RUNNING and _used_part(agent) >= SATURATED
    ]
    idle = [
        agent
        for agent in measured
        if agent.slots and takes_new(agent) and _used_part(agent) <= IDLE
    ]
    return (saturated, idle) if saturated and idle else ([], [])


def _used_part(agent: Agent) -> float:
    return agent.resources.cores_used / agent.resources.usable_cores


def saturation(agent: Agent, workers: Iterable[Worker], idle: Sequence[Agent]) -> Finding:
    """Return the finding about a saturated agent; `workers` are its own."""
    idle_names = first_of([other.name for other in idle])
    verb = "is" if len(idle) == 1 else "are"
    resources = agent.resources
    text = (
        f"agent {agent.name} is saturated while {idle_names} {verb} idle:"
        f" its workers use {resources.cores_used:.1f} of {resources.usable_cores:g} cores"
    )

    percents = Counter[str]()
    for worker in workers:
        percents[address_of(worker.network, worker.processor)] += round(worker.cpu_percent)
    if busiest := (+percents).most_common(_MOST_NAMED):
        text += " (" + ", ".join(f"{name} {percent}%" for name, percent in busiest) + ")"

    remedy = "nothing moves by load: place a busy processor elsewhere with `host` or `labels`"
    return Finding("hosts", Severity.NOTICE, text, remedy, kind="agent", name=agent.name)
