"""Replaces the workers of one agent, so that they get its release and its URLs.

The agent builds the environment while the old worker serves, lets that finish its calls, and starts
the new one. The request is in the database, so the agent completes it if the command is
interrupted.
"""

from collections.abc import Callable, Container, Sequence

from flowctl.base.text.formatting import first_of, plural
from flowctl.model.addresses import address_of
from flowctl.model.cluster.fleet import Deployment, Worker
from flowctl.model.states import GONE, HALTED, SERVING, DeploymentStatus, WorkerStatus
from flowctl.services.control import Control
lazy from flowctl.services import waiting
lazy from flowctl.services.cluster import running_calls

ERROR_GRACE = 15.0
"""Seconds for which a deployment may be in error: its agent tries again."""
_Key = tuple[str, str]


def replace_workers(
    control: Control,
    agent: str,
    report: Callable[[str], None],
    *,
    pids: Container[int] | None = None,
) -> int:
    """Replace all workers of an agent, or those with these `pids`, and return their number.

    It returns when the new ones serve, and waits for running calls, however long they take.

    Raises:
        Refused: the agent has ended, a deployment that had no error has one, or a new worker
            reaches no server.
    """
    fleet = control.store.fleet
    old = [
        worker
        for worker in fleet.workers()
        if worker.agent == agent and worker.pid and (pids is None or worker.pid in pids)
    ]
    if not old:
        return 0

    broken = {
        (deployment.network, deployment.name)
        for deployment in fleet.deployments(agent=agent)
        if deployment.status is DeploymentStatus.ERROR
    }

    report(f"replacing {plural(len(old), 'worker')}")
    control.store.upgrades.supersede(old)
    waiting.until(
        lambda: _progress(control, agent, old, broken), control.clock, on_change=report, longest=0.5
    )
    return len(old)


def _progress(
    control: Control, agent: str, old: Sequence[Worker], broken: Container[_Key]
) -> waiting.ConditionState:
    """Return whether all `old` workers are replaced; `broken` deployments were in error before.

    A state with a remedy and `ERROR_GRACE` is an obstacle: if it lasts that long, the wait fails.
    """
    fleet = control.store.fleet
    status = fleet.agent(agent).status
    if status in GONE:
        sentence = f"agent {agent} is {status}"
        return waiting.ConditionState(False, sentence, "flowctl logs agentd", ERROR_GRACE)

    workers = {(worker.network, worker.deployment): worker for worker in fleet.workers()}
    deployments = {
        (served.network, served.name): served for served in fleet.deployments(agent=agent)
    }

    pending = []
    for before in old:
        key = before.network, before.deployment
        deployment = deployments.get(key)
        if deployment is None or _is_replaced(before, workers.get(key), deployment, key in broken):
            continue

        if reason := _obstacle(before, workers.get(key), deployment):
            name = address_of(deployment.network, deployment.processor)
            sentence = f"{name} has no new worker: {reason}"
            return waiting.ConditionState(False, sentence, f"flowctl why {name}", ERROR_GRACE)
        pending.append(workers.get(key, before))

    return waiting.ConditionState(not pending, _sentence(control, pending))


def _is_replaced(
    before: Worker, now: Worker | None, deployment: Deployment, was_broken: bool
) -> bool:
    """Return whether the wait for the successor of the worker `before` is over.

    `now` is the present worker of the deployment. A new one must be ready, unless the deployment
    was in error before, or should not run.
    """
    # The record of a worker outlasts a crash; it is deleted when its deployment or agent stops.
    if now is None:
        return deployment.requested_status in HALTED or deployment.status not in SERVING
    if now.pid == before.pid:
        return False
    is_ready = now.status in (WorkerStatus.RUNNING, WorkerStatus.PAUSED)
    return is_ready or was_broken or deployment.requested_status in HALTED


def _obstacle(before: Worker, now: Worker | None, deployment: Deployment) -> str:
    """Return why waiting may not help; empty if it does."""
    if deployment.status is DeploymentStatus.ERROR and not _is_ending(now):
        return deployment.reason or "its deployment has failed"
    if now and now.pid != before.pid and now.status is WorkerStatus.UNREACHABLE:
        return "it does not reach the broker or the database"
    return ""


def _is_ending(worker: Worker | None) -> bool:
    return worker is not None and worker.status is WorkerStatus.DRAINING


def _sentence(control: Control, pending: Sequence[Worker]) -> str:
    busy = [worker for worker in pending if _is_ending(worker) and worker.busy]
    if busy:
        return running_calls.of_draining_workers(control, busy)
    names = sorted({address_of(worker.network, worker.processor) for worker in pending})
    return f"waiting for the new workers of {first_of(names)}" if names else ""
