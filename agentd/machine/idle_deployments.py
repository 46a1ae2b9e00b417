"""Deployments without a worker, because nobody called them for a while. Pure.

A worker ends when its processor had no calls for `idle_after`. The agent then watches its queues,
and starts a worker for the first message.

`DeploymentState.idle` has the `fingerprint` of the assignment while the deployment is idle, and is
empty otherwise.
"""

from collections import Counter
from collections.abc import Iterable, Iterator

import msgspec

from agentd.execution.fork_requests import SpareKind, allows_spare
from agentd.machine.daemon_actions import Command, RecordIdle, WatchQueues
from agentd.machine.deployment_state import DeploymentState, reset_failures
from agentd.machine.deployment_status import IDLE
from flowctl.model.addresses import QueueName, priority_queue
from flowctl.model.cluster.placement import Assignment
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.states import Desired, WorkerStatus

WAKING = 0.5
"""Seconds for which a worker that starts for a message is not reported: most run by then."""


def fingerprint(assignment: Assignment) -> str:
    """Return what a worker of this assignment has loaded and declared, as text to compare.

    If it changes, a worker starts: only then do users learn whether the new code can be loaded.
    """
    processor = assignment.processor
    sockets = sorted((socket.queue, *socket.spec.functions()) for socket in assignment.sockets)
    plugs = sorted({plug.queue for plug in (*assignment.inbound, *assignment.outbound)})
    parts = processor.id, processor.generation, processor.restarts, sockets, plugs
    # Also with a pause: after its end, no message would start a worker for the held calls.
    return msgspec.json.encode((*parts, *processor.paused_sockets)).decode()


def end_idle(state: DeploymentState) -> None:
    """Record that the worker ended because it had no calls."""
    worker = state.worker
    state.worker = None
    state.reached_executors = 0
    reset_failures(state)
    if state.assignment and worker and worker.version == state.version:
        state.idle = fingerprint(state.assignment)


def follow_idle(state: DeploymentState) -> Iterator[Command]:
    """Yield what changes for an idle deployment, and for one that is idle no longer."""
    if state.idle and not _may_be_idle(state):
        state.idle = ""
    if state.idle != state.recorded_idle and state.recorded_worker:
        state.recorded_idle = state.idle
        yield RecordIdle(state.key, state.recorded_worker, state.idle)
    queues = (
        _queues(state.assignment) if state.idle and state.assignment else frozenset[QueueName]()
    )
    if queues != state.watched:
        state.watched = queues
        yield WatchQueues(state.key, queues)


def rests(state: DeploymentState, now: float) -> bool:
    """Return whether it is idle and ready for a message, so that time alone changes nothing."""
    is_built = state.environment is not None and state.environment_version == state.version
    is_pending = state.worker or state.building or state.error or not state.may_retry(now)
    return bool(state.idle) and is_built and not is_pending


def wake(state: DeploymentState, now: float) -> None:
    """Record that a message waits for a deployment."""
    if state.idle:
        state.waking_until = now + WAKING
    state.idle = ""
    state.watched = frozenset()


def is_waking(state: DeploymentState, now: float) -> bool:
    """Return whether its worker has just started for a message, with nothing to report yet.

    These writes, and the scheduler's reaction to them, would delay the call.
    """
    if now >= state.waking_until or state.worker is None or state.must_stop:
        return False
    return state.worker.report is None or state.worker.report.status is WorkerStatus.STARTING


def spare_kind(states: Iterable[DeploymentState]) -> SpareKind | None:
    """Return the executor for the spare worker: that of most idle deployments.

    None means that no spare worker is needed, because no queue is watched. Without an interpreter,
    the spare worker has no executor, because no idle deployment could use one.
    """
    watched = [state for state in states if state.watched]
    usable = [
        SpareKind(state.environment.python, state.environment.sandbox)
        for state in watched
        if state.environment and state.assignment and allows_spare(state.assignment.processor.spec)
    ]

    # One executor on the agent's interpreter serves all sandboxes.
    uses = Counter(kind.python for kind in usable)
    most_used = max(usable, key=lambda kind: uses[kind.python], default=SpareKind())
    return most_used if watched else None


def _may_be_idle(state: DeploymentState) -> bool:
    if state.must_stop:
        return False
    if state.assignment is None:
        return True  # not known before the first read of the assignments
    if state.assignment.canary:  # its worker reports whether it can load the canary
        return False
    return state.assignment.processor.spec.idle_after > 0 and state.idle == fingerprint(
        state.assignment
    )


def _queues(assignment: Assignment) -> frozenset[QueueName]:
    """Return the queues whose messages need a worker now."""
    if assignment.processor.closed or assignment.deployment.requested_status is not Desired.RUNNING:
        return frozenset()
    names = {socket.name for socket in assignment.served_sockets}
    whole = {socket.queue for socket in assignment.served_sockets}
    whole |= {plug.queue for plug in assignment.inbound if plug.spec.target in names}
    parts = {
        priority_queue(q, priority) for q in whole for priority in assignment.priorities.get(q, ())
    }
    successors = {queue for part in whole | parts for queue in assignment.successors.get(part, ())}
    return frozenset(whole | parts | successors)


def as_idle(beat: WorkerBeat, state: DeploymentState) -> WorkerBeat:
    """Return the heartbeat of an idle deployment: it accepts as many calls as with its worker."""
    if state.assignment is None or state.version is None or state.error:
        return beat
    is_paused = state.requested is Desired.PAUSED
    return msgspec.structs.replace(
        beat,
        executors=state.assignment.executors,
        commit=state.environment.commit if state.environment else "",
        reason="" if is_paused else IDLE,
        status=WorkerStatus.PAUSED if is_paused else WorkerStatus.RUNNING,
        generation=state.version.generation,
        requested_restarts=state.version.restarts,
    )
