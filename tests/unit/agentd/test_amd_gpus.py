"""The GPUs of AMD that `amd-smi list -e --json` prints; the values are those of a host with MI325X."""

import json
import os
from pathlib import Path

import pytest

from agentd.host.gpu_assignments import Gpu
from agentd.host.gpu_detection import detect
from tests.support.gpus import nvidia_smi

LISTED = [
    {
        "gpu": 0, "bdf": "0000:83:00.0", "uuid": "9fff74b9-0000-1000-8044-4a2fb30adeb0",
        "kfd_id": 43855, "node_id": 9, "partition_id": 0, "render": "renderD185",
        "card": "card57", "hsa_id": 9, "hip_id": 7, "hip_uuid": "GPU-9f444a2fb30adeb0",
    },
    {
        "gpu": 1, "bdf": "0000:8b:00.0", "uuid": "b7ff74b9-0000-1000-80d1-81671a192e45",
        "kfd_id": 27976, "node_id": 8, "partition_id": 0, "render": "renderD177",
        "card": "card49", "hsa_id": 8, "hip_id": 6, "hip_uuid": "GPU-b7d181671a192e45",
    },
]  # fmt: skip


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}/usr/bin{os.pathsep}/bin")
    return tmp_path


def amd_smi(folder: Path, output: str) -> None:
    program = folder / "amd-smi"
    options = '[ "$*" = "list -e --json" ] || exit 2'
    program.write_text(f"#!/bin/sh\n{options}\ncat <<'END'\n{output}\nEND\n")
    program.chmod(0o755)


def test_programs_find_them_by_another_index_than_the_tool(folder: Path) -> None:
    amd_smi(folder, f"WARNING: User is missing a group\n{json.dumps(LISTED, indent=4)}")
    assert detect() == (
        Gpu(id="0000:8b:00.0", visible="6"),
        Gpu(id="0000:83:00.0", visible="7"),
    )


@pytest.mark.parametrize("output", ["no GPUs", json.dumps([{"gpu": 0, "hip_id": "N/A"}], indent=4)])
def test_other_output_is_an_error(folder: Path, output: str) -> None:
    amd_smi(folder, output)
    with pytest.raises(ValueError, match="unexpected output of amd-smi"):
        detect()


def test_nvidia_smi_is_preferred(folder: Path) -> None:
    amd_smi(folder, json.dumps(LISTED, indent=4))
    nvidia_smi(folder, "GPU-a")
    assert detect() == (Gpu(id="GPU-a", visible="0"),)
