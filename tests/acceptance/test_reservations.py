"""Memory and GPUs that executors reserve, with real daemons and a program in the place of `nvidia-smi`."""

import json
import os
import re
import signal

import psutil
import pytest

from tests.support.cluster import TIMEOUT, Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.gpus import nvidia_smi

CODE = """
import os

def gpu(n):
    return os.environ.get("CUDA_VISIBLE_DEVICES")
"""

NONE = "-1"
"""The value that hides all GPUs."""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    home = tmp_path_factory.mktemp("reservations")
    programs = nvidia_smi(home / "bin", "GPU-a", "GPU-b")
    return start_cluster(
        request, home=home, env={"PATH": f"{programs}{os.pathsep}{os.environ['PATH']}"}
    )


def apply(cluster: Cluster, *options: str, **reserved: dict[str, object]) -> None:
    processors = {
        name: {"source": {"code": CODE}, "sockets": {"gpu": "gpu"}, **fields}
        for name, fields in reserved.items()
    }
    recipe = {"version": 1, "network": "shop", "processors": processors}
    cluster.flowctl("apply", "-", "-y", *options, stdin=json.dumps(recipe))


def visible(cluster: Cluster) -> list[str]:
    """Return the GPUs of the executors that reserve some; one that is ending counts as well."""
    found = []
    for process in cluster.processes():
        try:
            environ = process.environ()
        except psutil.Error:
            continue
        gpus = environ.get("CUDA_VISIBLE_DEVICES", NONE)
        if "FLOWCTL_EXECUTOR" in environ and gpus != NONE:
            found.append(gpus)
    assert len(set(found)) == len(found), f"two executors share a GPU: {found}"
    return sorted(found)


def test_gpus_are_never_shared_whichever_process_is_killed(cluster: Cluster) -> None:
    until(lambda: "2" in cluster.flowctl("ls", "agents", "--columns", "gpus"), "GPUs are offered")
    train: dict[str, object] = {"concurrency": 2, "resources": {"gpu": 1, "memory": "1M"}}
    apply(cluster, "--wait", plain={})
    assert json.loads(cluster.flowctl("call", "plain.gpu", "1")) is None
    apply(cluster, "--wait", train=train, plain={})
    until(lambda: json.loads(cluster.flowctl("call", "plain.gpu", "1")) == NONE, "GPUs are hidden")
    assert json.loads(cluster.flowctl("call", "train.gpu", "1")) in ("0", "1")
    assert visible(cluster) == ["0", "1"]

    apply(cluster, train=train, plain={}, late={"resources": {"gpu": 1}})
    reason = "needs 1 GPU per executor; none is free"
    until(lambda: reason in cluster.flowctl("why", "late"), "the reason is shown")

    with cluster.control() as control:
        (worker,) = control.store.fleet.workers(processor="train")
        os.kill(worker.pid, signal.SIGKILL)

        def is_replaced() -> bool:
            visible(cluster)
            (now,) = control.store.fleet.workers(processor="train")
            return now.pid not in (0, worker.pid) and now.executors == 2

        until(is_replaced, "the worker is replaced")
        agent = cluster.daemons["a1"]
        starts = agent.starts
        agent.kill()
        until(lambda: agent.starts > starts, "the agent is started again")
        train["env"] = {"LEVEL": "2"}  # needs new executors
        apply(
            cluster,
            "--wait",
            train=train,
            plain={},
            late={"resources": {"gpu": 1}, "enabled": False},
        )
        assert visible(cluster) == ["0", "1"]

    train["concurrency"] = 1
    apply(cluster, "--wait", train=train, plain={}, late={"resources": {"gpu": 1}})
    assert visible(cluster) == ["0", "1"]
    (agent_row,) = cluster.json("ls", "agents")["items"]  # type: ignore[index]
    assert (agent_row["gpus"], agent_row["unreserved_gpus"]) == (2, 0)


def test_the_reason_names_the_missing_memory_and_the_agent(cluster: Cluster) -> None:
    apply(cluster, "--wait", plain={})
    cluster.flowctl("update", "processor", "plain", "--reserve-memory", "100000G")
    reason = r"needs 97\.7 TiB of memory per executor; the most that an agent has free is .* \(a1\)"
    # Until its worker has ended, it occupies the agent.
    until(lambda: re.search(reason, cluster.flowctl("why", "plain")), "the reason is shown")
    cluster.flowctl("update", "processor", "plain", "--reserve-memory", "1M")
    sent = cluster.flowctl("send", "plain.gpu", "1").strip()
    answer = cluster.flowctl("result", sent, "--wait", "--timeout", f"{TIMEOUT:.0f}s")
    assert json.loads(answer) is None
