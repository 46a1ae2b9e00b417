"""What the deployments of an agent do, in words. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from agentd.machine.deployment_state import DeploymentState
from flowctl.model.states import SERVING, DeploymentStatus
from flowctl.text.formatting import plural

_ACTIVITIES = {
    DeploymentStatus.BUILDING: "building",
    DeploymentStatus.STARTING: "starting",
    DeploymentStatus.STOPPING: "stopping",
    DeploymentStatus.PAUSED: "paused:",
    DeploymentStatus.ERROR: "failed:",
}


def activities(
    active: Sequence[tuple[DeploymentState, DeploymentStatus]], resting: Iterable[DeploymentStatus]
) -> list[str]:
    """Return a phrase for each activity, from active deployments and the statuses of resting ones."""
    counts = Counter(resting) + Counter(status for _, status in active)
    serving = [state for state, status in active if status in SERVING and not state.idle]
    idle = sum(counts[status] for status in SERVING) - len(serving)
    parts = [_summarize_serving(serving)] if serving else []
    parts += [f"{plural(idle, 'deployment')} idle"] if idle else []
    return parts + [
        f"{activity} {plural(counts[status], 'deployment')}"
        for status, activity in _ACTIVITIES.items()
        if counts[status]
    ]


def _summarize_serving(deployments: list[DeploymentState]) -> str:
    concurrency = sum(
        state.worker.report.executors
        for state in deployments
        if state.worker and state.worker.report
    )
    return f"{plural(len(deployments), 'worker')} running, concurrency {concurrency}"
