"""What an agent offers for reservations: as told, else what it may use."""

from argparse import ArgumentTypeError
from pathlib import Path
from typing import Any

import psutil
import pytest

from agentd import __main__ as agentd
from agentd.host import gpu_assignments, host_offer, resources
from agentd.host.gpu_assignments import Gpu
from agentd.host.host_offer import HostOffer, parse_gpus, parse_memory
from flowctl.model.networks.reservations import Offer
from tests.support.gpus import nvidia_smi
from tests.support.inbox import until

GIB = 2**30


def test_memory_in_a_container_is_the_container_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    total = psutil.virtual_memory().total
    limits = {None: total, total // 2: total // 2, 2 * total: total}
    for limit, usable in limits.items():
        monkeypatch.setattr(resources, "memory_limit", lambda limit=limit: limit)
        assert resources.usable_memory() == usable


def test_gpus_are_detected_and_remembered(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{nvidia_smi(tmp_path / 'bin', 'GPU-a', 'GPU-b')}:/usr/bin:/bin")
    folder = tmp_path / "agentd-a1"
    folder.mkdir()
    first = HostOffer(folder, memory=None, gpus=None)
    assert first.current() == Offer(memory=resources.usable_memory(), gpus=0)
    first.start()
    until(lambda: first.current().gpus == 2)
    again = HostOffer(folder, memory=GIB, gpus=None)
    assert again.current() == Offer(memory=GIB, gpus=2)
    monkeypatch.setattr(host_offer.processes, "boot_id", lambda: "another")
    assert HostOffer(folder, memory=0, gpus=None).current() == Offer()


def test_configured_resources_override_detection(tmp_path: Path) -> None:
    folder = tmp_path / "agentd-a1"
    folder.mkdir()
    configured = HostOffer(folder, memory=GIB, gpus=parse_gpus("2,GPU-a"))
    configured.start()
    assert configured.current() == Offer(memory=GIB, gpus=2)
    assert [gpu.visible for gpu in gpu_assignments.read_offer(folder).gpus] == ["2", "GPU-a"]
    assert HostOffer(folder, memory=GIB, gpus=parse_gpus("none")).current().gpus == 0


def test_given_gpus_are_those_that_were_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", f"{nvidia_smi(tmp_path / 'bin', 'GPU-a', 'GPU-b')}:/usr/bin:/bin")
    folder = tmp_path / "agentd-a1"
    folder.mkdir()
    HostOffer(folder, memory=GIB, gpus=parse_gpus("1,GPU-b,7")).start()
    found = Gpu(id="GPU-b", visible="1"), Gpu(id="7", visible="7")
    until(lambda: gpu_assignments.read_offer(folder).gpus == found)


@pytest.mark.parametrize("text", ["", "0,", "1,1"])
def test_an_invalid_list_of_gpus(text: str) -> None:
    with pytest.raises(ArgumentTypeError, match="write indexes such as 0,1 or none"):
        parse_gpus(text)


def test_an_option_wins_over_its_environment_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FLOWCTL_SLOTS", "3")
    monkeypatch.setenv("FLOWCTL_MEMORY", "2GB")
    monkeypatch.setenv("FLOWCTL_GPU_DEVICES", "0")

    def parse_offer(*arguments: str) -> tuple[Any, ...]:
        found = agentd.command_line().parse_args(arguments)
        return found.slots, found.memory, found.gpu_devices

    gpu = Gpu(id="0", visible="0")
    assert parse_offer() == (3, 2 * GIB, (gpu,))
    assert parse_offer("--slots", "5", "--memory", "512M", "--gpu-devices", "none") == (
        5,
        GIB // 2,
        (),
    )
    monkeypatch.setenv("FLOWCTL_MEMORY", "much")
    with pytest.raises(SystemExit):
        parse_offer()
    with pytest.raises(ArgumentTypeError, match='invalid size "much"'):
        parse_memory("much")
