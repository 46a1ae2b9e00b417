"""Executors that use more memory than their agent offers, with real daemons."""

import json
from pathlib import Path

import pytest

from tests.support.cluster import until
from tests.support.cluster_fixtures import start_cluster

CODE = """
import os, subprocess, sys, time

def wait(file):
    while not os.path.exists(file):
        time.sleep(0.1)

def convert(file):
    program = "import sys; data = b'x' * (300 << 20); sys.stdin.read()"
    with subprocess.Popen([sys.executable, "-c", program], stdin=subprocess.PIPE):
        wait(file)
"""
MIB = 1 << 20


def test_status_names_the_task_whose_program_exceeds_the_offer(
    request: pytest.FixtureRequest, tmp_path: Path
) -> None:
    cluster = start_cluster(request, env={"FLOWCTL_MEMORY": "200M"})
    sockets = {"convert": "convert", "wait": "wait"}
    tasks = {"source": {"code": CODE}, "sockets": sockets, "concurrency": 2}
    recipe = {"version": 1, "network": "shop", "processors": {"tasks": tasks}}
    cluster.flowctl("apply", "-", "-y", "--wait", stdin=json.dumps(recipe))

    end = tmp_path / "end"
    request.addfinalizer(end.touch)
    for socket in sockets:
        cluster.flowctl("send", f"tasks.{socket}", json.dumps(str(end)))

    largest = "so it gets no further executors: shop/tasks.convert uses 3"
    until(lambda: largest in cluster.invoke("status").stdout, "the task is named", pause=2)
    assert cluster.invoke("status").returncode == 8
    assert largest in cluster.flowctl("show", "agent", "a1")
    with cluster.control() as control:
        (worker,) = cluster.workers(control)
        assert 300 * MIB < worker.memory < 450 * MIB

        end.touch()
        until(lambda: not control.store.fleet.agent("a1").resources.is_memory_exceeded, "the end")
    assert cluster.invoke("status").returncode == 0
