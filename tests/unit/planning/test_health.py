import pytest

from flowctl.model.states import (
    DeploymentStatus,
    Desired,
    ProcessorStatus,
    WorkerStatus,
)
from flowctl.planning.health import health
from tests.support.fleets import deployment, processor, worker

BUILDING = {"status": DeploymentStatus.BUILDING}
PAUSED = {"status": DeploymentStatus.PAUSED}
REMOVED = {"requested_status": Desired.REMOVED}


@pytest.mark.parametrize(
    ("wish", "deployments", "lack", "status"),
    [
        ({"concurrency": 0}, [], "", ProcessorStatus.READY),
        ({"concurrency": 1}, [], "there is no agent", ProcessorStatus.PENDING),
        ({"concurrency": 1}, [], "", ProcessorStatus.STARTING),
        (
            {"concurrency": 1},
            [deployment("parse.deploy1", **BUILDING)],
            "",
            ProcessorStatus.STARTING,
        ),
        ({"concurrency": 1}, [deployment("parse.deploy1")], "", ProcessorStatus.RUNNING),
        ({"concurrency": 2}, [deployment("parse.deploy1")], "wants", ProcessorStatus.RUNNING),
        (
            {"concurrency": 2},
            [deployment("parse.deploy1"), deployment("parse.deploy2", **BUILDING)],
            "",
            ProcessorStatus.STARTING,
        ),
        ({"requested": Desired.STOPPED}, [], "", ProcessorStatus.STOPPED),
        ({"enabled": False}, [], "", ProcessorStatus.STOPPED),
        (
            {"requested": Desired.STOPPED},
            [deployment("parse.deploy1", **REMOVED)],
            "",
            ProcessorStatus.STOPPING,
        ),
        (
            {"requested": Desired.STOPPED},
            [deployment("parse.deploy1", status=DeploymentStatus.STOPPED)],
            "",
            ProcessorStatus.STOPPED,
        ),
        (
            {"requested": Desired.PAUSED},
            [deployment("parse.deploy1", **PAUSED)],
            "",
            ProcessorStatus.PAUSED,
        ),
        ({"requested": Desired.PAUSED}, [], "", ProcessorStatus.PAUSED),
        (
            {"requested": Desired.PAUSED},
            [deployment("parse.deploy1")],
            "",
            ProcessorStatus.STARTING,
        ),
    ],
)
def test_status(wish, deployments, lack, status):
    assert health(processor(**wish), deployments, [], lack).status is status


def test_a_broken_deployment_is_the_processors_error():
    broken = deployment("parse.deploy2", status=DeploymentStatus.ERROR, reason="No module named x")
    seen = health(processor(concurrency=2), [deployment("parse.deploy1"), broken], [])
    assert seen.status is ProcessorStatus.ERROR
    assert seen.error == "parse.deploy2 on h1: No module named x"


def test_only_serving_concurrency_is_counted():
    deployments = [
        deployment("parse.deploy1", concurrency=2),
        deployment("parse.deploy2", concurrency=3),
        deployment("parse.deploy3", concurrency=4, requested_status=Desired.REMOVED),
        deployment("parse.deploy4", concurrency=1, status=DeploymentStatus.LOST),
    ]
    workers = [
        worker("parse.deploy1", 2),
        worker("parse.deploy2", 1),
        worker("parse.deploy2", 3, status=WorkerStatus.FAILED),
        worker("parse.deploy3", 4),
        worker("parse.deploy4", 1),
    ]
    seen = health(processor(concurrency=6), deployments, workers)
    assert (seen.deployed, seen.running) == (6, 3)


def test_converged_means_no_change_is_pending():
    desired = processor(concurrency=1)
    serving = [worker("parse.deploy1", 1)]
    assert health(desired, [deployment("parse.deploy1")], serving).is_in_desired_state(desired)
    assert not health(desired, [deployment("parse.deploy1")], []).is_in_desired_state(desired)
    assert not health(desired, [deployment("parse.deploy1", **BUILDING)], []).is_in_desired_state(
        desired
    )
    assert not health(desired, [], []).is_in_desired_state(desired)
    assert health(desired, [], [], "there is no agent").is_in_desired_state(desired)
