"""The overview of the cluster in the cockpit: findings, then totals and their history."""

from collections.abc import Iterable

from msgspec.structs import replace

from flowctl.model.cluster.findings import Finding
from flowctl.model.networks.nodes import ProcessorType
from flowctl.model.summaries import Overview, urgency
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.services import checks, flows, metrics, queue_rates, servers
lazy from flowctl.services.queues import stored_calls

_POINTS = 60


def observe(control: Control, network: str) -> checks.Observation:
    """Return what the checks of the cockpit need."""
    # Without the write that probes the database: it is read every few seconds.
    observation = checks.observe(control, network, may_write=False)
    return checks.with_members(observation, servers.recent_members(control))


def read(control: Control, network: str = "") -> Overview:
    """Return the overview of one network, or of all if `network` is empty."""
    observation = observe(control, network)
    numbers = queue_rates.measure(control, observation.network)
    filled = [row for row in observation.queues or () if row.waiting or row.delayed]
    queues = queue_rates.with_awaited(control, queue_rates.with_rates(filled, numbers), network)

    return Overview(
        at=control.clock.now(),
        leader=observation.leader,
        findings=(*fold_tasks(checks.run(observation)), *queue_rates.bottlenecks(numbers)),
        flows=tuple(flows.with_queues(control, observation.network, observation.queues)),
        agents=tuple(observation.agents),
        processors=tuple(observation.processors),
        cpu={
            agent.name: metrics.recent_cpu(control, agent.name, _POINTS)
            for agent in observation.agents
        },
        queues=tuple(sorted(queues, key=urgency)),
        broker=observation.queues is not None,
        approvals=_count_approvals(control, observation),
    )


def fold_tasks(findings: Iterable[Finding]) -> list[Finding]:
    """Return the findings with one for each failing task: the first, continued by the others."""
    folded: dict[object, Finding] = {}
    for number, finding in enumerate(findings):
        key = (finding.network, finding.failing_task) if finding.failing_task else number
        if first := folded.get(key):
            details = first.details.partition("\n")[0]
            folded[key] = replace(first, details=f"{details}; {finding.text}{finding.details}")
        else:
            folded[key] = finding
    return list(folded.values())


def _count_approvals(control: Control, observation: checks.Observation) -> int:
    if all(
        processor.spec.type is not ProcessorType.APPROVAL for processor in observation.processors
    ):
        return 0
    return sum(stored_calls.count_approvals(control, network=observation.network).values())
