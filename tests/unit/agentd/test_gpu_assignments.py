"""No GPU is assigned twice, whichever process ends."""

import fcntl
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from agentd.execution.launch import is_marked
from agentd.host.gpu_assignments import (
    AssignedGpus,
    Gpu,
    OfferedGpus,
    assign,
    offer,
    read_offer,
    release_others,
    release_worker,
)
from tests.support.inbox import until

GPUS = tuple(Gpu(id=f"GPU-{index}", visible=str(index)) for index in range(4))


def agent(home: Path, name: str = "a1", gpus: tuple[Gpu, ...] = GPUS) -> Path:
    folder = home / f"agentd-{name}"
    folder.mkdir()
    offer(folder, OfferedGpus(gpus=gpus))
    return folder


def ids(found: AssignedGpus | None) -> list[str] | None:
    return None if found is None else [gpu.id for gpu in found.gpus]


def test_executors_get_distinct_gpus_until_released(tmp_path: Path) -> None:
    folder = agent(tmp_path)
    assert read_offer(folder).gpus == GPUS
    first, second = assign(folder, 3, "w1"), assign(folder, 1, "w2")
    assert first is not None
    assert (ids(first), ids(second)) == (["GPU-0", "GPU-1", "GPU-2"], ["GPU-3"])
    assert assign(folder, 1, "w2") is None
    first.release()
    assert ids(assign(folder, 2, "w2")) == ["GPU-0", "GPU-1"]
    assert assign(folder, 2, "w1") is None


def test_an_agent_without_gpus_assigns_none_and_leaves_no_folder(tmp_path: Path) -> None:
    folder = agent(tmp_path, gpus=())
    assert assign(folder, 1, "w1") is None
    release_worker(folder, "w1")
    release_others(folder, set())
    assert [*tmp_path.iterdir(), *folder.iterdir()] == [folder]


def test_an_executor_sees_only_its_gpus(tmp_path: Path) -> None:
    folder = agent(tmp_path)
    assign(folder, 1, "w1")
    found = assign(folder, 2, "w1")
    assert found is not None
    assert found.variables() == {
        "CUDA_DEVICE_ORDER": "PCI_BUS_ID",
        "CUDA_VISIBLE_DEVICES": "1,2",
        "HIP_VISIBLE_DEVICES": "1,2",
        "NVIDIA_VISIBLE_DEVICES": "GPU-1,GPU-2",
    }
    assert found.variables(is_contained=True)["CUDA_VISIBLE_DEVICES"] == "0,1"
    nothing = assign(folder, 0, "w1")
    assert nothing is not None
    assert nothing.variables() == {}


def test_the_gpus_of_killed_workers_are_released_by_their_agent(tmp_path: Path) -> None:
    folder = agent(tmp_path)
    for worker in ("w1", "w2", "w3"):
        assert assign(folder, 1, worker)
    release_worker(folder, "w1")
    assert ids(assign(folder, 1, "w4")) == ["GPU-0"]
    release_others(folder, {"w3", "w4"})
    assert ids(assign(folder, 2, "w5")) == ["GPU-1", "GPU-3"]
    assert assign(folder, 1, "w5") is None


def test_a_gpu_is_the_same_whether_it_was_given_by_index_or_found(tmp_path: Path) -> None:
    found, given = agent(tmp_path), agent(tmp_path, "a2", (Gpu(id="0", visible="0"),))
    assert ids(assign(found, 1, "w1")) == ["GPU-0"]
    assert assign(given, 1, "w2") is None
    release_worker(found, "w1")
    assert ids(assign(given, 1, "w2")) == ["0"]
    assert ids(assign(found, 1, "w1")) == ["GPU-1"]


def test_renamed_agent_releases_gpus_of_killed_workers(tmp_path: Path) -> None:
    old, new = agent(tmp_path, "old"), agent(tmp_path, "new")
    living = subprocess.Popen(
        ["sleep", "1000"], env={"PATH": os.environ["PATH"], "FLOWCTL_EXECUTOR": "w1-x"}
    )
    try:
        until(lambda: is_marked(living.pid, "w1-"), "it shows its environment")
        assert assign(old, 1, "w1-")
        assert assign(old, 1, "no-such-worker")
        release_others(new, set())
        assert ids(assign(new, 2, "w3")) == ["GPU-1", "GPU-2"]
    finally:
        living.kill()
        living.wait()


def test_concurrently_starting_executors_never_share_a_gpu(tmp_path: Path) -> None:
    folder = agent(tmp_path)
    with ThreadPoolExecutor(8) as threads:
        found = list(threads.map(lambda number: assign(folder, 1, f"w{number}"), range(40)))
    taken = [gpu.id for item in found if item for gpu in item.gpus]
    assert len(set(taken)) == len(taken) >= 1


def test_a_worker_does_not_wait_for_another_one(tmp_path: Path) -> None:
    folder = agent(tmp_path)
    with (tmp_path / "gpus" / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert assign(folder, 1, "w1") is None
    assert assign(folder, 1, "w1")


def test_a_use_that_cannot_be_recorded_assigns_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = agent(tmp_path)
    written: list[Path] = []

    def write(path: Path, content: bytes, *, is_durable: bool) -> None:
        if written:
            raise OSError("No space left on device")
        path.write_bytes(content)
        written.append(path)

    monkeypatch.setattr("agentd.host.gpu_assignments.write_atomically", write)
    with pytest.raises(OSError, match="No space"):
        assign(folder, 2, "w1")
    assert not written[0].exists()
