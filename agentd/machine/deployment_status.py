"""The status of deployments that the agent reports, derived from their state. Pure."""

from collections import Counter
from collections.abc import Iterable, Sequence

from agentd.machine.deployment_state import DeploymentState, WorkerProcess
from agentd.machine.exit_reasons import MAX_REASON, truncate
from agentd.machine.inputs import WorkerReport
from flowctl.base.text.formatting import plural
from flowctl.model.states import SERVING, DeploymentStatus, Desired, WorkerStatus
from flowctl.planning.desired_concurrency import ready_concurrency

IDLE = "idle, starts with the first message"
_KEEPS_RUNNING = "the previous version keeps running"
_ACTIVITIES = {
    DeploymentStatus.BUILDING: "building",
    DeploymentStatus.STARTING: "starting",
    DeploymentStatus.STOPPING: "stopping",
    DeploymentStatus.PAUSED: "paused:",
    DeploymentStatus.ERROR: "failed:",
}


def describe(state: DeploymentState, *, ending: bool) -> tuple[DeploymentStatus, str]:
    """Return the status of the deployment and its reason."""
    if state.worker is None or state.worker.pid == 0:
        return _describe_without_worker(state, ending=ending)
    if state.must_stop or ending:
        return DeploymentStatus.STOPPING, _stop_delay_reason(state.worker)
    if state.worker.is_foreign:
        return DeploymentStatus.STARTING, _stop_delay_reason(state.worker)
    if state.outdated:
        return _describe_outdated(state, state.worker)
    return _describe_release(state.worker.report) or _worker_beat(state, state.worker)


def _describe_release(report: WorkerReport | None) -> tuple[DeploymentStatus, str] | None:
    """Return the status while the executors of the previous version serve; else None."""
    if report is None or report.previous_generation < 0:
        return None
    if report.release_error:
        return DeploymentStatus.ERROR, truncate(f"{_KEEPS_RUNNING}: {report.release_error}", "")
    if report.status is WorkerStatus.RUNNING:
        return DeploymentStatus.STARTING, f"{_KEEPS_RUNNING} until the new one has loaded"
    return None


def _describe_without_worker(
    state: DeploymentState, *, ending: bool
) -> tuple[DeploymentStatus, str]:
    if state.must_stop:
        return DeploymentStatus.STOPPED, ""
    if ending:
        return DeploymentStatus.STOPPED, "its agent was stopped"
    if state.error:
        return DeploymentStatus.ERROR, state.error
    if state.idle:
        is_paused = state.requested is Desired.PAUSED
        return (DeploymentStatus.PAUSED, "") if is_paused else (DeploymentStatus.RUNNING, IDLE)
    if state.building:
        return DeploymentStatus.BUILDING, ""
    return DeploymentStatus.STARTING, state.note


def _describe_outdated(
    state: DeploymentState, worker: WorkerProcess
) -> tuple[DeploymentStatus, str]:
    if state.error:
        return DeploymentStatus.ERROR, truncate(_KEEPS_RUNNING, state.error)
    reason = "its next version is being built" if state.building else _stop_delay_reason(worker)
    if worker.has_lost_environment:
        progress = "it is being built again" if state.building else reason
        reason = "; ".join(filter(None, ("its environment was deleted from the cache", progress)))
    return DeploymentStatus.UPDATING, reason


def _stop_delay_reason(worker: WorkerProcess) -> str:
    """Return what delays the end of a worker, or an empty text."""
    busy = worker.report.busy if worker.is_draining and worker.report else 0
    return f"waits for {plural(busy, 'running call')}" if busy else ""


def _worker_beat(state: DeploymentState, worker: WorkerProcess) -> tuple[DeploymentStatus, str]:
    """Return the status and reason of a deployment whose worker has the desired version."""
    status = worker.report.status if worker.report else WorkerStatus.STARTING
    reason = worker.report.reason if worker.report else ""
    note = (
        state.environment.note
        if state.environment and state.environment_version == worker.version
        else ""
    )
    reason = "\n".join(filter(None, (reason, note)))[:MAX_REASON]

    match status:
        case WorkerStatus.STARTING if state.reached_executors:
            # Its executors are being restarted: it served before and will serve again in a moment.
            return DeploymentStatus.RUNNING, reason
        case WorkerStatus.STARTING if state.error:
            return DeploymentStatus.ERROR, state.error
        case WorkerStatus.STARTING:
            return DeploymentStatus.STARTING, reason or state.note
        case WorkerStatus.RUNNING if worker.report and _is_resizing(state, worker.report):
            return DeploymentStatus.UPDATING, reason
        case WorkerStatus.FAILED:
            return DeploymentStatus.ERROR, reason
        case _:
            has_assignment = bool(worker.report and worker.report.generation)
            cannot_begin = status is WorkerStatus.UNREACHABLE and not has_assignment
            return DeploymentStatus.STARTING if cannot_begin else _STATUS_OF[status], reason


_STATUS_OF = {
    WorkerStatus.RUNNING: DeploymentStatus.RUNNING,
    # Its executors run, and calls continue as soon as broker or database answer again.
    WorkerStatus.UNREACHABLE: DeploymentStatus.RUNNING,
    WorkerStatus.PAUSED: DeploymentStatus.PAUSED,
    WorkerStatus.DRAINING: DeploymentStatus.STOPPING,
    WorkerStatus.STOPPED: DeploymentStatus.STOPPING,
}


def _is_resizing(state: DeploymentState, report: WorkerReport) -> bool:
    """Return whether executors are being added or removed, other than to replace a crashed one."""
    desired = state.assignment.executors if state.assignment else report.executors
    return desired not in (report.executors, state.reached_executors)


def activities(
    active: Sequence[tuple[DeploymentState, DeploymentStatus]], resting: Iterable[DeploymentStatus]
) -> list[str]:
    """Return a phrase for each activity, from active deployments and resting ones' statuses."""
    counts = Counter(resting) + Counter(status for _, status in active)
    serving = [state for state, status in active if status in SERVING and not state.idle]
    idle = sum(counts[status] for status in SERVING) - len(serving)
    parts = [_summarize_serving(serving)] if serving else []
    if idle:
        parts.append(f"{plural(idle, 'deployment')} idle")
    return parts + [
        f"{activity} {plural(counts[status], 'deployment')}"
        for status, activity in _ACTIVITIES.items()
        if counts[status]
    ]


def _summarize_serving(deployments: list[DeploymentState]) -> str:
    concurrency = 0
    for state in deployments:
        if state.worker and state.worker.report and state.assignment:
            concurrency += ready_concurrency(
                state.worker.report.executors,
                state.assignment.processor.spec,
                state.assignment.deployment.concurrency,
            )
    return f"{plural(len(deployments), 'worker')} running, concurrency {concurrency}"
