"""When the replacement of a worker is complete, and when waiting for it ends with an error."""

from types import SimpleNamespace
from typing import cast

import pytest

from flowctl.base.clock import SystemClock
from flowctl.errors import Refused
from flowctl.features.hosts.services import worker_replacement
from flowctl.model.states import DeploymentStatus, WorkerStatus
from flowctl.services.control import Control
from tests.support.fleets import agent, deployment, worker

PLACED = deployment("price.1", status=DeploymentStatus.RUNNING)


def replace_with(pid: int, status: WorkerStatus, after: DeploymentStatus | None) -> int:
    """Replace the worker with pid 7; the request leads to this worker and this status of its deployment."""
    state = {"workers": [worker(PLACED.name, pid=7)], "deployments": [PLACED]}

    def supersede(_workers: object) -> None:
        state["workers"] = [worker(PLACED.name, pid=pid, status=status)]
        state["deployments"] = [deployment("price.1", status=after)] if after else []

    fleet = SimpleNamespace(
        agent=agent, workers=lambda: state["workers"], deployments=lambda **_: state["deployments"]
    )
    store = SimpleNamespace(fleet=fleet, upgrades=SimpleNamespace(supersede=supersede))
    control = cast("Control", SimpleNamespace(store=store, clock=SystemClock()))
    return worker_replacement.replace_workers(control, PLACED.agent, print)


def test_it_is_complete_with_a_new_worker_or_without_the_deployment() -> None:
    assert replace_with(8, WorkerStatus.RUNNING, DeploymentStatus.RUNNING) == 1
    assert replace_with(7, WorkerStatus.DRAINING, None) == 1


@pytest.mark.parametrize(
    ("pid", "status", "after", "reason"),
    [
        (7, WorkerStatus.RUNNING, DeploymentStatus.ERROR, "has failed"),
        (8, WorkerStatus.UNREACHABLE, DeploymentStatus.RUNNING, "does not reach"),
    ],
)
def test_a_lasting_obstacle_is_an_error(
    monkeypatch: pytest.MonkeyPatch,
    pid: int,
    status: WorkerStatus,
    after: DeploymentStatus,
    reason: str,
) -> None:
    monkeypatch.setattr(worker_replacement, "ERROR_GRACE", 0.0)
    with pytest.raises(Refused, match=reason):
        replace_with(pid, status, after)
