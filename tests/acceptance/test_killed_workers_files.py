"""The agent deletes the temporary files of the calls that were killed together with their worker."""

import json
from contextlib import nullcontext
from pathlib import Path

import psutil
import pytest

from tests.support.cluster import Cluster, has_ended, until
from tests.support.cluster_fixtures import start_cluster

CODE = """
import os, tempfile, time

def hand_over(n):
    return [os.getppid(), tempfile.mkstemp()[1]]

def hold(report):
    if not os.path.lexists(report):
        with tempfile.NamedTemporaryFile() as file:
            os.symlink(file.name, report)
            time.sleep(600)
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    made = start_cluster(request, slots=1)
    processor = {"source": {"code": CODE}, "sockets": {"hand_over": "hand_over", "hold": "hold"}}
    recipe = {"version": 1, "network": "shop", "processors": {"scan": processor}}
    made.flowctl("apply", "-", "-y", "--wait", stdin=json.dumps(recipe))
    return made


@pytest.mark.parametrize("has_agent", [True, False], ids=["worker", "whole-host"])
def test_files_are_deleted_after_a_kill(cluster: Cluster, tmp_path: Path, has_agent: bool) -> None:
    pid, handed = json.loads(cluster.flowctl("call", "scan.hand_over", "1"))
    report = tmp_path / "report"
    cluster.flowctl("send", "scan.hold", json.dumps(str(report)))
    until(report.exists, "the call has its file")
    worker = psutil.Process(pid)

    with nullcontext() if has_agent else cluster.daemons["a1"].down():
        worker.kill()
        until(lambda: has_ended(worker), "the worker has ended")

    until(lambda: not report.exists(), "the file is deleted")
    assert Path(handed).exists()
