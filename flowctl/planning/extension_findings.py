"""The findings about extensions: faulty ones, and failing health checks."""

from collections.abc import Iterable, Iterator, Sequence

from flowctl.base.text.formatting import first_of
from flowctl.extensions.kinds import KINDS, POLICY, STRATEGY, Kind
from flowctl.model.cluster.extensions import ExtensionFault, HostExtension, SchedulerExtensions
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.fleet import Agent
from flowctl.model.networks.flow import NetworkSpec, Processor

EXTENSIONS = "extensions"
"""The name of the check."""


def chosen(spec: NetworkSpec) -> dict[str, tuple[Kind, str]]:
    """Return a recipe's policies, and its strategy unless built in, by the path of their key."""
    policies = {
        f"processors.{processor.name}.scale.policy": (POLICY, processor.scale.policy)
        for processor in spec.processors
        if processor.scale and processor.scale.has_policy
    }
    strategy = spec.strategy.lower()
    return (
        policies if strategy in STRATEGY.built_in else {"strategy": (STRATEGY, strategy)} | policies
    )


def unhealthy(agent: Agent) -> Finding | None:
    """Return a finding if health checks keep work away from an agent."""
    if not (reason := agent.resources.health_problem):
        return None
    has_failed = any(extension.reason for extension in agent.resources.extensions)
    severity = Severity.ERROR if has_failed else Severity.PENDING
    text = f"agent {agent.name} gets no new work: {reason}"
    return Finding(EXTENSIONS, severity, text, kind="agent", name=agent.name)


def host_fault(agent: str, extension: HostExtension) -> Finding:
    """Return the finding about a faulty extension of an agent."""
    text = f'{KINDS[extension.kind].noun} "{extension.name}" of agent {agent} {extension.fault}'
    remedy = "repair or uninstall its package, then restart agentd"
    return Finding(EXTENSIONS, Severity.ERROR, text, remedy, kind="agent", name=agent)


def of_agent(agent: Agent) -> Iterator[Finding]:
    """Yield the failing checks and the faulty extensions of an agent."""
    yield from filter(None, [unhealthy(agent)])
    yield from (
        host_fault(agent.name, extension)
        for extension in agent.resources.extensions
        if extension.fault
    )


def scheduler_fault(fault: ExtensionFault, processors: Sequence[str]) -> Finding:
    """Return the finding about a faulty strategy or policy, for these of its processors."""
    kind = KINDS[fault.kind]
    text = f'{kind.noun} "{fault.name}" of {first_of(processors)} {fault.cause}'
    instead = f'; "{next(iter(kind.built_in))}" is used instead'
    remedy = "repair its package on all schedulers, or choose another in the recipe"
    return Finding(EXTENSIONS, Severity.ERROR, text + instead, remedy)


def of_scheduler(report: SchedulerExtensions, processors: Iterable[Processor]) -> Iterator[Finding]:
    """Yield the faults of the leading scheduler's extensions that concern these processors."""
    names = {processor.address for processor in processors} if report.faults else set()
    for fault in report.faults:
        if affected := [name for name in fault.processors if name in names]:
            yield scheduler_fault(fault, affected)


def shadowed(report: SchedulerExtensions) -> Iterator[Finding]:
    """Yield the installed extensions that have the name of a built-in one."""
    for kind in (STRATEGY, POLICY):
        for name in sorted(kind.built_in.keys() & (report.installed or {}).get(kind.name, ())):
            text = f'an installed {kind.noun} is ignored: "{name}" is the name of a built-in one'
            yield Finding(EXTENSIONS, Severity.NOTICE, text, "rename its entry point")
