"""GPUs of executors in containers: the devices that the engine is told, and the variables of the code."""

import json
import sys
from pathlib import Path

import pytest

from agentd.execution.identity import Identity
from agentd.host.gpu_assignments import Gpu, OfferedGpus, offer
from agentd.worker.executors.executor_setup import start_process
from agentd.worker.executors.process import ExecutorProcess
from flowctl.model.networks.container import Container
from flowctl.model.networks.reservations import Reservation
from tests.support.agent_transcript import make_assignment
from tests.support.inbox import until

ENGINE = """
import json, os, re, socket, struct, sys

(folder,) = re.findall("source=([^,]+),target=/run/flowctl/start", " ".join(sys.argv))
worker = socket.socket(socket.AF_UNIX)
os.chdir(folder)  # the whole path may be too long for a socket
worker.connect("socket")
(length,) = struct.unpack("I", worker.recv(4))
order = b""
while len(order) < length:
    order += worker.recv(length)
with open(sys.argv[0] + ".log", "a") as log:
    print(json.dumps([sys.argv, json.loads(order)["environment"]]), file=log)
"""
"""Connects like the first process of a container, and records its options and the order."""


class Host:
    """A host with three GPUs and a program in the place of a container engine."""

    def __init__(self, folder: Path, engine: str) -> None:
        agent = folder / "agentd-a1"
        agent.mkdir()
        offer(agent, OfferedGpus(gpus=tuple(Gpu(id=f"GPU-{n}", visible=str(n)) for n in range(3))))
        self.engine = folder / engine
        self.engine.write_text(f"#!{sys.executable}\n{ENGINE}")
        self.engine.chmod(0o755)
        self.log = folder / f"{engine}.log"
        self.identity = Identity(
            worker="w1", deployment="parse.deploy1", network="shop", agent="a1", python="python3",
            status=str(agent / "w1.status"), token="w1", engine=str(self.engine), image="sha256:1",
        )  # fmt: skip

    def start(self, number: int, gpus: int) -> ExecutorProcess:
        """Start an executor that reserves GPUs, and wait until the engine has recorded it."""
        assignment = make_assignment(
            container=Container(image="shop"), resources=Reservation(gpu=gpus)
        )
        executor = start_process(assignment, self.identity, number, 0.0)
        assert executor is not None
        until(lambda: len(self.recorded_runs()) == number)
        return executor

    def recorded_runs(self) -> list[tuple[list[str], dict[str, str]]]:
        lines = self.log.read_text().splitlines() if self.log.exists() else []
        return [tuple(json.loads(line)) for line in lines]


@pytest.mark.parametrize(
    ("engine", "first", "second"),
    [
        (
            "podman",
            ["--device=nvidia.com/gpu=GPU-0", "--device=nvidia.com/gpu=GPU-1"],
            ["--device=nvidia.com/gpu=GPU-2"],
        ),
        ("docker", ['--gpus="device=GPU-0,GPU-1"'], ['--gpus="device=GPU-2"']),
    ],
)
def test_a_container_gets_only_the_gpus_of_its_executor(
    tmp_path: Path, engine: str, first: list[str], second: list[str]
) -> None:
    host = Host(tmp_path, engine)
    executors = [host.start(1, gpus=2), host.start(2, gpus=1)]
    found = [
        ([word for word in command if word.startswith(("--device", "--gpus"))], environment)
        for command, environment in host.recorded_runs()
    ]
    assert [options for options, _ in found] == [first, second]
    # The devices of a container are counted from 0.
    assert [values["CUDA_VISIBLE_DEVICES"] for _, values in found] == ["0,1", "0"]
    assert [values["NVIDIA_VISIBLE_DEVICES"] for _, values in found] == ["GPU-0,GPU-1", "GPU-2"]
    for executor in executors:
        executor.close()


def test_a_container_without_a_reservation_gets_no_gpu(tmp_path: Path) -> None:
    host = Host(tmp_path, "podman")
    host.start(1, gpus=0).close()
    command, environment = host.recorded_runs()[0]
    assert not [word for word in command if word.startswith(("--device", "--gpus"))]
    assert not [name for name in environment if "VISIBLE" in name]
