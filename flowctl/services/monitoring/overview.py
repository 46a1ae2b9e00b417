"""The overview of the cluster: current problems with their causes, then totals."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from datetime import timedelta

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.alerts import subject
from flowctl.model.cluster.fleet import Agent, Lease
from flowctl.model.networks.flow import Processor
from flowctl.model.states import AgentStatus, CallStatus
from flowctl.model.summaries import REQUEUE, Finding, Overview, QueueRates
from flowctl.services.cluster import fleet, health, obstacles
from flowctl.services.control import Control
from flowctl.services.monitoring import alerts, flows, metrics, queue_rates, status
from flowctl.services.monitoring.blocked_messages import UNREAD
from flowctl.services.monitoring.queue_rates import Measured
from flowctl.services.object_names import scope
from flowctl.text.formatting import age, plural

_POINTS = 60
_GONE = (AgentStatus.LOST, AgentStatus.SUSPECT)
_COUNTED = 1000


def read(control: Control, network: str = "") -> Overview:
    """Return the overview of one network, or of all if `network` is empty."""
    network = scope(control, network)
    leader, agents = fleet.leader(control), tuple(fleet.agents(control))
    processors = control.store.flows.processors(network)
    numbers = queue_rates.measured(control, network)
    queues = queue_rates.listed(control, network, numbers)
    broker = all(queue.ready is not None for queue in queues)
    calls = metrics.of(control, "cluster", "all", minutes=metrics.RECENT, points=_POINTS)
    findings = (
        *_daemons(control, leader, agents, broker=broker),
        *_hosts(control, agents, network),
        *_processors(processors),
        *_queues(queues, processors),
        *_failed(control, network),
        *_limits(numbers),
        *_updates(control, processors),
        *(Finding(held.what, view="events", bad=False) for held in obstacles.held_events(control)),
    )
    findings = (*_alerts(control, network, findings), *findings)
    held = [queue for queue in queues if queue.held]
    return Overview(
        at=control.clock.now(),
        leader=leader,
        findings=findings,
        flows=tuple(flows.listed(control, network)),
        agents=agents,
        cpu={agent.name: metrics.recent_cpu(control, agent.name, _POINTS) for agent in agents},
        levels=tuple(sorted(held, key=lambda queue: -queue.held)),
        calls=calls["calls"].values if "calls" in calls else (),
        failed=calls["failed"].values if "failed" in calls else (),
        minutes=metrics.RECENT,
        broker=broker,
    )


def _alerts(control: Control, network: str, told: Sequence[Finding]) -> Iterator[Finding]:
    """Yield the alerts about objects without another finding."""
    known = {(finding.kind, finding.name) for finding in told}
    for alert in alerts.listed(control, network):
        if (alert.kind, alert.object) not in known:
            what = f"{alert.sentence}, since {age(alert.at, control.clock.now())}"
            kind, name = subject(alert.kind, alert.object, alert.name)
            yield Finding(what, kind, name, alert.network, bad=alert.severity == "critical")


def _daemons(
    control: Control, leader: Lease | None, agents: Sequence[Agent], *, broker: bool
) -> Iterator[Finding]:
    if not broker:
        yield Finding(
            "the broker does not respond: no messages can be sent or received", view="queues"
        )
    elif found := obstacles.broker(control):
        yield Finding(found.what, view="queues")
    if leader is None:
        yield Finding(obstacles.NO_SCHEDULER.what, view="schedulers")
    if absent := obstacles.without_agent(agents):
        yield Finding(absent.what, view="hosts")
    for agent in agents:
        if agent.status in _GONE:
            silent = age(agent.heartbeat_at, control.clock.now())
            moved = (
                "its work moves to other agents"
                if agent.status is AgentStatus.LOST
                else "its work has not moved yet"
            )
            what = f"host {agent.name} is {agent.status}: no heartbeat for {silent}, {moved}"
            wanted = {"requested_status": str(agent.requested_status)}
            yield Finding(what, "agent", agent.name, document=wanted)


def _hosts(control: Control, agents: Sequence[Agent], network: str) -> Iterator[Finding]:
    wanted = {agent.name: {"requested_status": str(agent.requested_status)} for agent in agents}
    for name, what in obstacles.on_hosts(agents, control.store.fleet.workers(network=network)):
        yield Finding(what, "agent", name, document=wanted[name])


def _processors(processors: Iterable[Processor]) -> Iterator[Finding]:
    for processor in processors:
        standing = health.check_desired(processor)
        if not standing.done:
            what = f"{processor.network}/{standing.sentence}"
            yield Finding(
                what, "processor", processor.name, processor.network,
                bad=bool(processor.error), document=_document(processor),
            )  # fmt: skip


def _document(processor: Processor) -> dict[str, object]:
    return {"cpus": processor.spec.cpus, "requested_status": str(processor.requested_status)}


def _queues(levels_: Iterable[QueueRates], processors: Iterable[Processor]) -> Iterator[Finding]:
    told = {
        (processor.network, processor.name)
        for processor in processors
        if not health.check_desired(processor).done
    }
    for level in levels_:
        if level.role == "dead" and level.held:
            what = f"{plural(level.held, 'dead letter')} of {level.network}/{level.owner}"
            yield Finding(
                what, "queue", level.name, level.network,
                cure=REQUEUE, document={"ready": level.ready},
            )  # fmt: skip
        elif (level.status or level.reason) and (level.network, level.reader) not in told:
            what = f"{plural(level.held, 'message')} in {level.name}: {level.reason or UNREAD}"
            yield Finding(what, "queue", level.name, level.network, bad=False)


def _failed(control: Control, network: str) -> Iterator[Finding]:
    wanted = CallFilter(
        network=network, status=(CallStatus.FAILED,), limit=1, most=_COUNTED,
        since=control.clock.now() - timedelta(minutes=1),
    )  # fmt: skip
    newest, total = control.store.traffic.calls.page(wanted)
    if not newest:
        return
    last = newest[0]
    failure = f": {last.failure.type}: {last.failure.message}" if last.failure else ""
    what = f"{plural(total, 'call')} failed in the last minute, the last in {last.socket}{failure}"
    yield Finding(what, "call", last.id, last.network)


def _limits(numbers: Measured) -> Iterator[Finding]:
    for topology, reading in numbers:
        # Rate limits are reported with their queues.
        if (limit := reading.limit) is not None and not (limit.stuck or limit.rated):
            name = topology.network.name
            what = f"{name}/{limit.processor} limits the flow: {limit.reason}; {limit.advice}"
            found = next(
                processor for processor in topology.processors if processor.name == limit.processor
            )
            yield Finding(
                what, "processor", limit.processor, name,
                bad=False, document=_document(found),
            )  # fmt: skip


def _updates(control: Control, processors: Sequence[Processor]) -> Iterator[Finding]:
    for item in status.updates(control, processors):
        network, _, name = item.address.partition("/")
        yield Finding(item.sentence, "processor", name, network, bad=False)
