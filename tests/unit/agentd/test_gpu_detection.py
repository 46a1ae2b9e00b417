"""The GPUs of a host, as a program in the place of `nvidia-smi` lists them."""

import os
import subprocess
from pathlib import Path
from queue import SimpleQueue

import pytest

from agentd.host import gpu_detection
from agentd.host.gpu_assignments import Gpu
from agentd.host.gpu_detection import GpuDetection, detect
from tests.support.gpus import nvidia_smi
from tests.support.inbox import TIMEOUT

TWO = (Gpu(id="GPU-a", visible="0"), Gpu(id="GPU-b", visible="1"))


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}/usr/bin{os.pathsep}/bin")
    return tmp_path


def test_gpus_are_listed_with_index_and_uuid(folder: Path) -> None:
    nvidia_smi(folder, "GPU-a", "GPU-b")
    assert detect() == TWO
    nvidia_smi(folder, body="echo 'No devices were found'; exit 6")
    assert detect() == ()
    nvidia_smi(folder, body="echo '0, GPU-a, [N/A]'")
    assert detect() == TWO[:1]


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("echo 'Failed to initialize NVML'; exit 18", "exited with 18: Failed to initialize NVML"),
        ("echo 'index, uuid'", 'unexpected line of nvidia-smi: "index, uuid"'),
    ],
)
def test_other_output_is_an_error(folder: Path, body: str, message: str) -> None:
    nvidia_smi(folder, body=body)
    with pytest.raises(ValueError, match=message):
        detect()


def test_changes_are_reported_and_errors_change_nothing(
    folder: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(gpu_detection, "INTERVAL", 0.01)
    found: SimpleQueue[tuple[Gpu, ...]] = SimpleQueue()
    nvidia_smi(folder, "GPU-a", "GPU-b")
    detection = GpuDetection(found.put)
    detection.start()
    assert found.get(timeout=TIMEOUT) == TWO
    failed = folder / "failed"
    nvidia_smi(folder, body=f"touch {failed}; exit 9")
    while not failed.exists():
        detection.join(0.01)
    nvidia_smi(folder, "GPU-a")
    assert found.get(timeout=TIMEOUT) == TWO[:1]
    detection.stop()
    detection.join(TIMEOUT)
    assert found.empty()
    assert "cannot detect the GPUs of this host: nvidia-smi exited with 9" in caplog.text


def test_a_host_without_the_program_has_no_gpus(
    folder: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setenv("PATH", str(folder))
    found: list[tuple[Gpu, ...]] = []
    GpuDetection(found.append).run()
    assert (found, caplog.text) == ([()], "")


def test_a_program_that_hangs_is_ended(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gpu_detection, "TIMEOUT", 0.2)
    nvidia_smi(folder, body="exec sleep 1000")
    with pytest.raises(subprocess.TimeoutExpired):
        detect()
