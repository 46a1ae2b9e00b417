"""The findings about agents, processors, queues and calls: each condition and its words.

Why a socket does not run is in `socket_state.py`.
Services and the scheduler read the objects; `features/monitoring/services/checks.py` runs all
checks.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from flowctl.base.daemons.systemd import START_AGENT, START_SCHEDULER
from flowctl.base.text.formatting import age, duration, first_of, plural, size
from flowctl.model.addresses import (
    QueueName,
    SocketName,
    address_of,
    address_prefix,
    live_queue,
    network_of,
    processor_of,
    short_name_of,
    socket_of,
    split_queue,
)
from flowctl.model.calls.calls import Call
from flowctl.model.calls.failing_tasks import TaskFailures
from flowctl.model.calls.joining import IncompleteJoins
from flowctl.model.cluster.alerts import Alert
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.fleet import Agent, Deployment, Lease, Worker
from flowctl.model.cluster.hosts import Host
from flowctl.model.cuts import MOST_COUNTED
from flowctl.model.networks.flow import Processor
from flowctl.model.states import AgentStatus, Desired, WorkerStatus
from flowctl.planning.health import progress
lazy from flowctl.planning import extension_findings, written_copies

DEAD_LETTERS = "dead letters"
PROGRESS = "progress"
"""The names of checks."""
WAITING = "{0} waiting in {1}"
"""The text for a number of messages and their queue."""
NO_CONSUMER, ALL_BUSY = "no consumer", "all executors are busy"
"""Why no worker consumes a queue, if its processor has no obstacle."""
FOR_ROOM = "for room in queue"
"""Marks the alert about a wait for a full queue, which ends with its remedy."""
BRIEF_JOIN = timedelta(seconds=5)
"""Time for which a value may wait in a join without being shown, or reported if its run has failed.
"""
LONG_JOIN = timedelta(minutes=5)
"""Time after which every incomplete join is reported."""
JOIN_CAUSES = {
    "failed": "a call of the same run failed",
    "ended": "the run has ended without the missing value",
    "": f"no value for {duration(LONG_JOIN.total_seconds())} or more",
}
"""Why joins are reported, by the state of their runs."""
_RELEASE_STRANDED = (
    "while all nodes of RabbitMQ run, on one after the other:"
    " rabbitmq-upgrade drain && rabbitmq-upgrade revive"
)
"""Gives each queue a new leader, which notices that the consumer is gone if its node responds.

Restarting the nodes is not enough: the leader may be on that very node.
"""
_RENEWAL = timedelta(days=30)
"""Time before its expiry from which a certificate should be renewed."""

# Daemons and servers


def no_scheduler(agents: Iterable[Agent]) -> Finding:
    """Return the finding that no scheduler leads; the agents show how daemons are started here."""
    remedy = "flowctl up, or start schedulerd"
    if any(agent.resources.is_service for agent in agents):
        remedy = f"a standby takes over within seconds; otherwise, on its host: {START_SCHEDULER}"
    text = "no active scheduler: no workers are placed, no schedules run"
    return Finding("scheduler", Severity.ERROR, text, remedy)


def no_agent(agents: Iterable[Agent]) -> Finding:
    """Return the finding that none of these agents runs."""
    remedy = "flowctl up, or start agentd on a host"
    if any(agent.resources.is_service for agent in agents):
        remedy = f"on a host: {START_AGENT}"
    text = "no running agent: no workers are started or restarted"
    return Finding("agents", Severity.ERROR, text, remedy)


def missing_daemons(leader: Lease | None, agents: Sequence[Agent]) -> list[Finding]:
    """Return which daemons are missing, so that nothing is placed or executed."""
    return list(filter(None, (None if leader else no_scheduler(agents), missing_agent(agents))))


def missing_agent(agents: Sequence[Agent]) -> Finding | None:
    """Return why no agent accepts new workers; None if one does."""
    drained = ""
    for agent in agents:
        if agent.status is AgentStatus.RUNNING:
            return None
        if (agent.status, agent.requested_status) == (AgentStatus.DRAINING, Desired.PAUSED):
            drained = drained or agent.name
    if not drained:
        return no_agent(agents)
    text = "all running agents are drained: no new workers are placed"
    return Finding("agents", Severity.ERROR, text, f"flowctl agent resume {drained}")


def silent_agent(agent: Agent, hosts: Iterable[Host] = ()) -> Finding | None:
    """Return a finding if an agent is suspect or lost; `hosts` are those of `flowctl host`."""
    if agent.status is AgentStatus.LOST:
        state = "is lost: no heartbeat, its work moves to other agents where possible"
    elif agent.status is AgentStatus.SUSPECT:
        state = "is suspect: no heartbeat, its work has not moved yet"
    else:
        return None
    text = f"agent {agent.name} {state}"
    remedy = _agent_remedy(agent, hosts)
    return Finding("agents", Severity.ERROR, text, remedy, kind="agent", name=agent.name)


def _agent_remedy(agent: Agent, hosts: Iterable[Host]) -> str:
    host = next((host for host in hosts if host.agent_name == agent.name), None)
    if agent.resources.is_service:
        start = f"boot its host, or run there: {START_AGENT}"
    elif host:
        start = f"flowctl host install {host.name} starts it"
    else:
        return f"start agentd there, or if the host is gone: flowctl agent rm {agent.name}"
    if host is None or agent.status is not AgentStatus.LOST:  # after a failover, all are suspect
        return start
    return f"{start}; if the host is gone for good: flowctl host remove {host.name} --force"


def of_agent(
    agent: Agent, workers: Iterable[Worker], hosts: Iterable[Host] = ()
) -> Iterator[Finding]:
    """Yield the findings about an agent and its host; `workers` may include those of others."""
    if silent := silent_agent(agent, hosts):
        yield silent
    if agent.status is not AgentStatus.RUNNING:
        return  # what it reported last is out of date

    texts = [f"the disk of agent {agent.name} is full"] if agent.resources.is_disk_full else []
    reasons = [
        worker.reason.partition("\n")[0]
        for worker in workers
        if worker.status is WorkerStatus.UNREACHABLE and worker.agent == agent.name
    ]
    if reasons:
        count = plural(len(reasons), "worker")
        texts.append(f"{count} on agent {agent.name} cannot work: {reasons[0]}")
    for text in texts:
        yield Finding("hosts", Severity.ERROR, text, kind="agent", name=agent.name)

    if agent.resources.cache_shortage and not agent.resources.is_disk_full:
        yield _short_disk(agent.name, agent.resources.cache_shortage)
    yield from extension_findings.of_agent(agent)
    yield from written_copies.of_agent(agent.name, agent.resources.written_copies)
    if clock := wrong_clock(agent.resources.clock_offset, agent.name):
        yield clock


def _short_disk(agent: str, least_free: int) -> Finding:
    text = (
        f"the disk of agent {agent} is short: less than {size(least_free)} is free, "
        "although its unused caches are removed"
    )
    remedy = "free or add disk space, remove unused previews, or move the cache with FLOWCTL_CACHE"
    return Finding("hosts", Severity.WARNING, text, remedy, kind="agent", name=agent)


def wrong_clock(offset: float, agent: str = "") -> Finding | None:
    """Return a finding if the clock of an agent, or else this host, is off by `offset` seconds."""
    if not offset:
        return None
    owner = f"agent {agent}" if agent else "this host"
    side = "ahead of" if offset > 0 else "behind"
    text = f"the clock of {owner} is {duration(abs(offset))} {side} the database's"
    remedy = "run a time service on all hosts"
    return Finding("clock", Severity.NOTICE, text, remedy, kind=agent and "agent", name=agent)


def blocked_broker(reason: str, remedy: str = "") -> Finding:
    """Return the finding about a broker that refuses messages or does not respond."""
    return Finding("broker", Severity.CRITICAL, f"the broker accepts no messages: {reason}", remedy)


def certificate(name: str, expires_at: datetime, now: datetime) -> Finding:
    """Return when a certificate expires, with a remedy if that is soon."""
    is_expired = expires_at <= now
    text = f"the {name} expire{'d' if is_expired else 's'} on {expires_at:%Y-%m-%d}"
    if expires_at - now >= _RENEWAL:
        return Finding("certificates", Severity.OK, text)
    severity = Severity.CRITICAL if is_expired else Severity.NOTICE
    remedy = "renew it; if flowctl installed the servers: flowctl host install @all --servers HOST"
    return Finding("certificates", severity, text, remedy)


# Processors


def about(
    processor: Processor, text: str, remedy: str = "", severity: Severity = Severity.NOTICE
) -> Finding:
    """Return a finding about a processor; further lines of `text` become its details."""
    first, newline, rest = text.strip().partition("\n")
    return Finding(
        "processors",
        severity,
        first,
        remedy,
        newline + rest,
        kind="processor",
        name=processor.name,
        network=processor.network,
        processor=processor.name,
    )


def undesired_state(processor: Processor) -> Finding | None:
    """Return a finding if a processor is not in its desired state."""
    state = progress(processor)
    if state.done:
        return None
    text = address_prefix(processor.network) + state.sentence
    return in_error(processor) or about(processor, text, severity=Severity.PENDING)


def in_error(processor: Processor) -> Finding | None:
    """Return a finding if a processor has an error, even if its previous version serves calls."""
    state = progress(processor)
    if not state.has_error:
        return None
    text = "\n".join(
        (address_prefix(processor.network) + state.sentence, *processor.error.splitlines()[1:])
    )
    remedy = f"flowctl show processor {processor.address}"
    return about(processor, text, remedy, Severity.ERROR)


def stalled(alert: Alert, call: str = "") -> Finding:
    """Return the finding for the alert about a stalled processor, which may name a `call`."""
    text = alert.sentence
    remedy = f"flowctl logs {alert.object}, then flowctl restart {alert.object}"
    if call:
        remedy = f"flowctl cancel {call} ends it; a `timeout` ends such calls in future"
    elif FOR_ROOM in text:
        text, _, remedy = text.rpartition("; ")
    return Finding(
        PROGRESS,
        Severity.ERROR,
        text,
        remedy,
        kind="processor",
        name=alert.object,
        network=alert.network,
        processor=alert.object,
        running_call=call,
    )


def failed_deployment(deployment: Deployment) -> Finding:
    """Return the finding about a deployment that is lost or in error."""
    reason, newline, rest = deployment.reason.strip().partition("\n")
    state = f"deployment {deployment.name} on {deployment.agent} is {deployment.status}"
    return Finding(
        "deployments",
        Severity.ERROR,
        f"{state}: {reason}" if reason else state,
        f"flowctl logs {deployment.processor}",
        newline + rest,
        kind="deployment",
        name=deployment.name,
        network=deployment.network,
        processor=deployment.processor,
    )


# Queues and calls


def about_queue(queue: QueueName, processor: str, text: str, remedy: str = "") -> Finding:
    """Return a notice about a queue that belongs to a processor."""
    return Finding(
        "queues",
        Severity.NOTICE,
        text,
        remedy,
        kind="queue",
        name=queue,
        network=network_of(queue),
        processor=processor,
    )


def waiting_messages(queue: QueueName, processor: str, count: int, reason: str) -> Finding:
    """Return the finding about waiting messages; `reason` is why they are not consumed, if so."""
    text = WAITING.format(plural(count, "message"), queue)
    return about_queue(queue, processor, f"{text}: {reason}" if reason else text)


def orphaned_messages(queue: QueueName, count: int) -> Finding:
    """Return the finding about messages whose socket or plug was removed."""
    text = f"{plural(count, 'message')} in {queue}, which has no consumer any more"
    remedy = f"flowctl queue move {queue} TASK, or flowctl queue purge {queue}"
    notice = about_queue(queue, "", text, remedy)
    return replace(notice, severity=Severity.ERROR)


def stranded_calls(network: str, processor: str, ids: Sequence[str]) -> str:
    """Return the sentence about interrupted calls whose messages have not returned."""
    return (
        f"RabbitMQ has not returned {plural(len(ids), 'interrupted call')} of "
        f"{address_of(network, processor)}: {first_of(ids)}; {_RELEASE_STRANDED}"
    )


def stranded_messages(counts: Mapping[QueueName, int]) -> str:
    """Return the sentence about unacknowledged messages that no worker holds, by queue."""
    return (
        f"no worker holds {plural(sum(counts.values()), 'unacknowledged message')} of "
        f"{first_of(sorted(counts))}: a call that has not ended would wait, and one that has ended"
        f" is not repeated; {_RELEASE_STRANDED}"
    )


def dead_letters(queue: QueueName, processor: str, count: int) -> Finding:
    """Return the finding about a queue of dead letters that is not empty."""
    text = f"{plural(count, 'dead letter')} in {queue}"
    notice = about_queue(queue, processor, text, "flowctl errors lists the failed calls")
    task = socket_of(live_queue(queue))
    return replace(notice, check=DEAD_LETTERS, severity=Severity.WARNING, failing_task=task)


def incomplete_joins(joins: IncompleteJoins, now: datetime, runs: str, noun: str) -> Finding:
    """Return the finding about incomplete joins or gathers; `runs` is a key of `JOIN_CAUSES`."""
    network, socket = split_queue(joins.socket)
    return Finding(
        "joins",
        Severity.WARNING if runs else Severity.NOTICE,
        f"{plural(joins.count, f'incomplete {noun}')} at {address_of(network, socket)}: "
        f"{JOIN_CAUSES[runs]}",
        "flowctl ls joins shows what is missing",
        f"; the oldest has waited {age(joins.oldest_at, now)}",
        kind="socket",
        name=socket,
        network=network,
        processor=processor_of(socket),
    )


def failed_runs(last: Call, count: int, remedy: str, *, is_cut: bool = False) -> Finding:
    """Return the finding about `count` runs that have failed without a dead letter.

    `last` is the newest of their failures, to which `remedy` applies. With `is_cut`, older
    failures were not counted.
    """
    place = address_of(last.network, last.socket)
    runs = f"at least {plural(count, 'run')}" if is_cut else plural(count, "run")
    text = f"{runs} failed without a dead letter, the last at {place}"
    return Finding(
        "failed runs",
        Severity.WARNING,
        f"{text} with {last.failure.type}" if last.failure else text,
        remedy,
        f": {last.failure.message}" if last.failure else "",
        kind="call",
        name=last.id,
        network=last.network,
        processor=processor_of(last.socket),
        failing_task=last.socket,
    )


def failed_calls(
    last: Call,
    count: int,
    period: str = "",
    sockets: Mapping[SocketName, int] | None = None,
    runs: int = 0,
) -> Finding:
    """Return the finding about `count` failed calls of one processor; `last` is the newest.

    `sockets` has their number by socket, if the processor has several. `runs` is 0 if unknown.
    """
    processor = processor_of(last.socket)
    tasks = Counter(sockets).most_common()
    name = tasks[0][0] if len(tasks) == 1 else processor

    number = plural(count, "call") if count <= MOST_COUNTED else f"more than {MOST_COUNTED:,} calls"
    text = f"{number} of {address_of(last.network, name)} failed {period}".rstrip()
    if len(tasks) > 1:
        parts = [f"{short_name_of(socket)}: {calls:,}" for socket, calls in tasks]
        text += f" ({first_of(parts)})"
    if 0 < runs < count:
        text += f", in {plural(runs, 'run')}"
    if last.failure:
        text += f", the last with {last.failure.type}"

    return Finding(
        "calls",
        Severity.WARNING,
        text,
        f"flowctl show call {last.id[:12]}",
        f": {last.failure.message}" if last.failure else "",
        kind="call",
        name=last.id,
        network=last.network,
        processor=processor,
        failing_task="" if len(tasks) > 1 else last.socket,
    )


def poisoned_calls(network: str, socket: SocketName, last: str, count: int) -> Finding:
    """Return the finding about `count` calls that ended their workers; `last` is the newest."""
    calls = f"call {last}" + (f" and {count - 1:,} more" if count > 1 else "")
    return Finding(
        "calls",
        Severity.WARNING,
        f"{calls} of {address_of(network, socket)} killed the worker at each start, and failed",
        f"flowctl show call {last[:12]}; if memory is the cause, give the processor `memory`",
        kind="call",
        name=last,
        network=network,
        processor=processor_of(socket),
        failing_task=socket,
    )


def failing_attempts(network: str, socket: SocketName, failures: TaskFailures) -> Finding:
    """Return the finding about a task whose attempts fail, and are retried or caught."""
    facts = []
    if failures.attempts:
        total = failures.attempts + (failures.successes or 0)
        share = "" if failures.successes is None else f" of {total:,}"
        facts.append(f"{failures.attempts:,}{share} in the last minute")
    if failures.retrying:
        facts.append(f"{plural(failures.retrying, 'call')} waiting for a retry")
    last = failures.last
    if failure := last and last.failure:
        facts.append(f"the last with {failure.type}")

    processor = processor_of(socket)
    logs = f"flowctl logs {address_of(network, processor)}"
    return Finding(
        "calls",
        Severity.WARNING,
        f"attempts of {address_of(network, socket)} fail: {', '.join(facts)}",
        f"flowctl show call {last.id[:12]}" if last else logs,
        f": {failure.message}" if failure else "",
        kind="socket",
        name=socket,
        network=network,
        processor=processor,
        failing_task=socket,
    )
