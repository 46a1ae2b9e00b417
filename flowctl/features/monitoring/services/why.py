"""The findings that concern one processor, for `flowctl why`; the most important first.

To those of `checks`, it adds what is too slow or too detailed for a whole cluster.
"""

import re
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import NotFound
from flowctl.features.monitoring.services.checks import Observation
from flowctl.model.addresses import QueueName, address_of, dead_queue, has_socket, is_dead
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.fleet import BLOCKED_LOOP, LONG_CALL
from flowctl.model.cuts import MOST_COUNTED
from flowctl.model.networks.embedding import copies_of
from flowctl.model.networks.flow import Processor, Socket
from flowctl.model.states import CallStatus, DeploymentStatus
from flowctl.planning.extension_findings import EXTENSIONS
from flowctl.planning.health import progress
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.rules import stalls
lazy from flowctl.features.monitoring.services import checks, queue_rates
lazy from flowctl.planning import findings, socket_state
lazy from flowctl.services import object_names
lazy from flowctl.services.cluster import extensions, fleet, locks, processors, running_calls
lazy from flowctl.services.networks import edited_files, sockets
lazy from flowctl.services.queues import backlog_tags
lazy from flowctl.services.waits import waits

_UNBLOCK = "all async calls wait for it: use `await`, `asyncio.to_thread`, or a plain `def`"

_DAEMON_CHECKS = ("scheduler", "agents")
_LONGEST_QUEUES = 3
"""Queues of a processor whose tags are counted."""


def why(control: Control, address: str) -> tuple[Processor, list[Finding]]:
    """Return a processor and the findings that concern it, the likeliest cause first.

    If it stands for a network, these are the findings of all its copies. A task stands for its
    processor, without the dead letters and earlier failures of its other tasks.
    """
    find_task = sockets.find if has_socket(address) else sockets.as_task
    if task := find_task(control, address):
        address = address_of(task.network, task.processor)
    recorded = _find_processor(control, address)

    observation = checks.observe(control, recorded.network)
    numbers = (
        queue_rates.measure(control, observation.network) if observation.queues is not None else ()
    )
    general = [*checks.run(observation), *queue_rates.bottlenecks(numbers)]
    if task:
        general = [finding for finding in general if not _is_of_other_task(finding, task)]

    all_processors = locks.with_locks(control, observation.processors)
    processor = next(
        (candidate for candidate in all_processors if candidate.id == recorded.id), recorded
    )
    if not processor.spec.network:
        return processor, _explain(observation, general, processor, task.name if task else "")

    explained = [finding for finding in general if finding.kind == "network"]
    for copy in copies_of(all_processors, processor):
        copy_findings = _explain(observation, general, copy)
        explained += [
            replace(finding, text=f"{copy.name}: {finding.text}") for finding in copy_findings
        ]
    return processor, explained


def _find_processor(control: Control, address: str) -> Processor:
    try:
        return processors.find(control, address)
    except NotFound as error:
        if not (id_ := re.fullmatch(r"(?:run/|call/)?([0-9a-f]{6,32})", address)):
            raise
        remedy = f"`why` explains tasks and processors; for a run or call: flowctl trace {id_[1]}"
        raise NotFound(error.kind, error.name, message=error.message, remedy=remedy) from error


def _is_of_other_task(finding: Finding, task: Socket) -> bool:
    if finding.failing_task not in ("", task.name):
        return True
    queue = QueueName(finding.name)
    return finding.kind == "queue" and is_dead(queue) and queue != dead_queue(task.queue)


def _explain(
    observation: Observation, general: Sequence[Finding], processor: Processor, socket: str = ""
) -> list[Finding]:
    control = observation.control
    of_processor = [finding for finding in general if finding.processor == processor.name]
    stall = [finding for finding in of_processor if finding.check == findings.PROGRESS]

    requests = socket_state.find_obstacles(processor, among=socket_state.REQUESTS)
    requests += socket_state.held_sockets(processor).values()
    causes = list(_causes(observation, general, processor))
    can_scale = not any(cause.check in _DAEMON_CHECKS for cause in causes)

    explained = [
        *(request.finding for request in requests),
        *causes,
        *stall,
        *_ending(control, processor),
        *_errors(control, processor),
        *_code(control, processor),
        *_long_calls(observation, processor, stall),
        *_waiting_reasons(observation, processor, can_scale=can_scale),
        *_backlog_tags(observation, processor, socket),
        *of_processor,
    ]

    if not any(finding.kind == "call" for finding in explained):
        explained += _earlier_failures(control, processor, socket)
    if all(finding.severity is Severity.OK for finding in explained):
        text = f"{progress(processor).sentence}, as requested"
        explained.insert(0, findings.about(processor, text, severity=Severity.OK))

    return checks.distinct([*explained, *_lock(control, processor)])


def _causes(
    observation: Observation, general: Sequence[Finding], processor: Processor
) -> Iterator[Finding]:
    """Yield the problems of servers and of its agents.

    If it is not in its desired state, or lacks an agent, those of all daemons are included.
    """
    yield from observation.servers

    faults = socket_state.find_obstacles(processor, among=socket_state.FAULTS)
    deployments = fleet.deployments(observation.control, processor.network, processor.name)
    agents = {deployment.agent for deployment in deployments}
    lacks_agent = any(
        finding.check == "agents" and finding.is_failure and finding.name in ("", *agents)
        for finding in general
    )

    for finding in general:
        is_own = finding.kind == "agent" and finding.name in agents
        is_of_host = (finding.check, finding.kind) == (EXTENSIONS, "agent")
        if is_own or ((faults or lacks_agent) and (is_of_host or finding.check in _DAEMON_CHECKS)):
            yield finding

    yield from extensions.find_problems(observation.control, observation.leader, [processor])
    yield from (fault.finding for fault in faults)


def _long_calls(
    observation: Observation, processor: Processor, stall: Sequence[Finding]
) -> Iterator[Finding]:
    """Yield where the oldest long call of each task is, unless the stall names it."""
    agents = {agent.name for agent in observation.agents if agent.status in stalls.REPORTING}
    workers = [
        w for w in observation.workers if w.processor == processor.name and w.agent in agents
    ]
    now = observation.control.clock.now()
    oldest = {call.socket: call for call in reversed(stalls.long_calls(workers))}
    for call in sorted(oldest.values(), key=lambda call: call.since):
        is_named = any(call.id[: stalls.SHORT_ID] in finding.text for finding in stall)
        if not is_named and (now - call.since).total_seconds() >= LONG_CALL:
            yield findings.about(processor, stalls.describe(call, now), severity=Severity.OK)


def _lock(control: Control, processor: Processor) -> Iterator[Finding]:
    if lock := processor.lock:
        noun = object_names.words(control, lock.network).of(lock.kind)
        text = f"{lock.describe(noun)}; others cannot change it"
        address = address_of(lock.network, lock.name) if lock.name else lock.network
        yield findings.about(processor, text, f"flowctl unlock {noun} {address}")


def _ending(control: Control, processor: Processor) -> Iterator[Finding]:
    if calls := running_calls.of_ending_workers(control, [processor]):
        yield findings.about(processor, f"{processor.name} {calls}")


def _errors(control: Control, processor: Processor) -> Iterator[Finding]:
    """Yield the errors of a processor, its deployments and workers that its state lacks."""
    error = processor.error
    if error and not progress(processor).has_error:
        yield findings.about(processor, error, f"flowctl show processor {processor.name}")
    for deployment in fleet.deployments(control, processor.network, processor.name):
        if deployment.status is DeploymentStatus.ERROR and deployment.reason.strip() not in error:
            yield findings.failed_deployment(deployment)
    for worker in fleet.workers(control, processor.network, processor.name):
        if worker.reason and worker.reason.strip() not in error:
            text = f"worker {worker.name} is {worker.status}: {worker.reason}"
            is_blocked = worker.reason.startswith(BLOCKED_LOOP)
            yield findings.about(processor, text, _UNBLOCK if is_blocked else "")


def _code(control: Control, processor: Processor) -> Iterator[Finding]:
    """Yield how the code that runs differs from the code on its hosts."""
    restart = f"flowctl restart {processor.name}"
    code = edited_files.find_edited(control, processor.network, [processor.spec])
    for paths in code.files.values():
        yield findings.about(processor, f"{first_of(paths)} changed since it was loaded", restart)
    for warning in code.warnings():
        yield findings.about(processor, warning)
    workers = fleet.workers(control, processor.network, processor.name)
    commits = {worker.short_commit: worker.agent for worker in workers if worker.commit}
    if len(commits) > 1:
        shown = [f"{commit} on {agent}" for commit, agent in sorted(commits.items())]
        kind = "images" if processor.spec.container.image else "commits"
        text = f"its workers run different {kind}: {first_of(shown)}"
        yield findings.about(processor, text, restart)


def _waiting_reasons(
    observation: Observation, processor: Processor, *, can_scale: bool
) -> Iterator[Finding]:
    """Yield all waiting messages of a processor, with a remedy where concurrency would help."""
    name = processor.name
    rows = [
        row
        for row in observation.queues or ()
        if row.role in ("socket", "plug") and row.reader == name
    ]

    for row in rows:
        if row.delayed:
            text = f"{plural(row.delayed, 'message')} in {row.name} delayed, or before a retry"
            yield findings.about_queue(row.name, name, text, f"flowctl queue peek {row.name}")

    for wait in waits.list_waits(observation.control, processor.network, name):
        if wait.oldest_at:  # not only timers
            text = wait.sentence(observation.control.clock.now())
            remedy = f"flowctl show wait {wait.name}"
            yield findings.about(processor, text, remedy, severity=Severity.NOTICE)

    busy = sum(
        worker.busy for worker in fleet.workers(observation.control, processor.network, name)
    )
    are_running = sum(row.unacked or 0 for row in rows) <= busy
    rows = [row for row in rows if (row.ready if are_running else row.due)]
    yield from dict.fromkeys(
        delay.finding
        for socket in dict.fromkeys(row.target or row.owner for row in rows)
        for delay in socket_state.find_obstacles(processor, socket, among=socket_state.DELAYS)
    )

    scale_up = f"flowctl scale {name}=+{processor.spec.calls_per_executor}"
    for row in rows:
        count = (row.waiting or 0) if are_running else row.due
        waiting = findings.waiting_messages(row.name, name, count, row.reason)
        has_obstacle = socket_state.find_obstacles(processor, row.target or row.owner)
        lacks_executors = can_scale and busy > 0 and not has_obstacle
        yield replace(waiting, remedy=scale_up) if lacks_executors else waiting


def _backlog_tags(observation: Observation, processor: Processor, socket: str) -> Iterator[Finding]:
    """Yield whose calls wait in the longest queues of a socket, or of the whole processor."""
    rows = [
        row
        for row in observation.queues or ()
        if row.role in ("socket", "plug") and row.reader == processor.name
        if socket in ("", row.target or row.owner)
    ]
    rows.sort(key=lambda row: -(row.waiting or 0))

    for row in rows[:_LONGEST_QUEUES]:
        if shares := backlog_tags.count(observation.control, row).summary():
            text = f"most frequent tags in {row.name}: {shares}"
            yield findings.about_queue(row.name, processor.name, text)


def _earlier_failures(control: Control, processor: Processor, socket: str) -> Iterator[Finding]:
    failed = CallFilter(
        network=processor.network,
        processor=processor.name,
        socket=socket,
        status=(CallStatus.FAILED,),
        limit=1,
        most=MOST_COUNTED,
    )
    newest, total = control.store.traffic.calls.page(failed)
    if newest:
        yield findings.failed_calls(newest[0], total)
