"""Executors that reserve GPUs, as a worker starts and replaces them."""

import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from agentd.execution.identity import Identity
from agentd.host.gpu_assignments import Gpu, OfferedGpus, offer
from agentd.worker.call.status_file import read_status
from agentd.worker.executors.executor import Executor
from agentd.worker.executors.executor_setup import make_executor
from agentd.worker.status_report import WAITS_FOR_GPUS, StatusReporter, WorkerSnapshot
from flowctl.model.networks.reservations import Reservation
from flowctl.model.states import WorkerStatus
from tests.support import executor_harness
from tests.support.agent_transcript import SITE, Playbook, make_assignment


class Stand(executor_harness.Stand):
    """Executors with a GPU each, on a host with two."""

    def __init__(self, folder: Path, executors: int) -> None:
        agent = folder / "agentd-a1"
        agent.mkdir()
        gpus = tuple(Gpu(id=f"GPU-{index}", visible=str(index)) for index in range(2))
        offer(agent, OfferedGpus(gpus=gpus))
        self.assignment = make_assignment(
            resources=Reservation(gpu=1), env={"CUDA_VISIBLE_DEVICES": "0,1", "LEVEL": "debug"}
        )
        self.identity = Identity(
            worker="w1", deployment="parse.deploy1", network="shop", agent="a1",
            python=sys.executable, status=str(agent / "w1.status"), token="w1",
        )  # fmt: skip
        super().__init__(folder, executors)

    def _make(self, number: int) -> Executor | None:
        return make_executor(self.assignment, self.identity, self.callbacks, self.clock, number)

    def visible(self) -> list[str]:
        """Return what the variable of each living executor says."""
        found = []
        for executor in self.crew.pool:
            words = Path(f"/proc/{executor.process.pid}/environ").read_text().split("\0")
            found += [word for word in words if word.startswith("CUDA_VISIBLE_DEVICES=")]
        return sorted(word.partition("=")[2] for word in found)


@pytest.fixture
def stand(tmp_path: Path) -> Iterator[Stand]:
    made = Stand(tmp_path, 2)
    yield made
    made.crew.close()
    assert [file.name for file in (tmp_path / "gpus").iterdir()] == ["lock"]


def test_each_executor_sees_its_own_gpu(stand: Stand) -> None:
    assert stand.visible() == ["0", "1"]


@pytest.mark.slow
def test_new_executors_wait_for_the_gpus_of_those_that_they_replace(stand: Stand) -> None:
    pool = stand.crew.pool
    old = list(pool)
    pool.replace_all()
    pool.adjust(0.0)
    assert pool.is_waiting
    assert list(pool) == old
    stand.turn_until(lambda: len(stand.ready) == 4)
    assert not pool.is_waiting
    assert not set(pool) & set(old)
    assert stand.visible() == ["0", "1"]
    assert stand.broken == []


@pytest.mark.slow
def test_a_gpu_is_free_when_all_processes_of_its_executor_have_ended(
    stand: Stand, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("agentd.worker.executors.process.find_group", lambda _pid, _token: {1})
    (first, _second), pool = stand.crew.pool, stand.crew.pool
    first.process.kill()
    stand.turn_until(lambda: first not in list(pool))
    assert pool.is_waiting
    monkeypatch.undo()
    pool.adjust(0.0)
    stand.turn_until(lambda: len(stand.ready) == 3)
    assert stand.visible() == ["0", "1"]


def test_a_worker_reports_that_an_executor_waits_for_a_gpu(tmp_path: Path) -> None:
    path, reporter = str(tmp_path / "status"), StatusReporter(str(tmp_path / "status"))
    view = WorkerSnapshot(
        serving=1, busy=0, pids=(1,), is_draining=False, is_paused=False, generation=1, restarts=0,
        at=1.0, waits_for_gpus=True,
    )  # fmt: skip
    reporter.write(view)
    report = read_status(path)
    assert report is not None
    assert (report.status, report.reason) == (WorkerStatus.RUNNING, WAITS_FOR_GPUS)
    reporter.write(replace(view, waits_for_gpus=False, at=2.0))
    report = read_status(path)
    assert report is not None
    assert report.reason == ""


def test_a_worker_stays_when_gpus_are_reserved() -> None:
    play, name = Playbook(), "parse.deploy1"
    play.runs(make_assignment())
    play.writes(name, WorkerStatus.RUNNING, generation=1, executor_generation=1)
    play.lists(make_assignment(generation=2, resources=Reservation(gpu=1)))
    assert f"drain {name}" not in play.builds(name, SITE)
