"""Which executors see the GPUs of their host while others reserve some."""

from pathlib import Path

import pytest

from agentd.execution.identity import Identity
from agentd.host import host_offer
from agentd.host.gpu_assignments import Gpu, OfferedGpus, offer
from agentd.host.hidden_gpus import HIDDEN, hide_gpus
from agentd.host.host_offer import HostOffer
from agentd.worker.executors.executor_setup import needs_new_executors
from flowctl.model.cluster.fleet import Resources
from flowctl.model.cluster.placement import Create
from flowctl.model.networks.reservations import Offer, Reservation
from flowctl.services.control import Control
from tests.support import stores

GPU = Reservation(gpu=1)


class Host:
    """Agent h1 with one GPU, and deployments on it."""

    def __init__(self, control: Control, folder: Path) -> None:
        self.control = control
        offer(folder, OfferedGpus(gpus=(Gpu(id="GPU-a", visible="0"),)))
        self.identity = Identity(
            worker="h1.shop.parse.worker.1", deployment="parse.deploy1", network="shop",
            agent="h1", python="", status=str(folder / "w1.status"),
        )  # fmt: skip

    def place(self, agent: str, *processors: str) -> None:
        stores.beat(self.control.store, agent, resources=Resources(offer=Offer(gpus=2)))
        steps = [
            Create(
                network="shop",
                processor=name,
                agent=agent,
                deployment=f"{name}.deploy1",
                concurrency=1,
            )
            for name in processors
        ]
        assert self.control.store.fleet.place(steps, term=None) == []

    def variables(self, processor: str = "parse") -> dict[str, object]:
        """Return what is set for the executors of a processor."""
        found = self.control.store.fleet.assignment(f"{processor}.deploy1", "shop")
        assert found is not None
        return dict(hide_gpus(found, self.control, self.identity).processor.spec.env)


@pytest.fixture
def host(control: Control, tmp_path: Path) -> Host:
    folder = tmp_path / "agentd-h1"
    folder.mkdir()
    return Host(control, folder)


def apply(control: Control, **env: str) -> None:
    processors = (
        stores.processor("parse", "rows", env=env),
        stores.processor("train", "fit", resources=GPU),
        stores.processor("tune", "fit", resources=GPU),
    )
    stores.apply(control.store, stores.shop(processors=processors, plugs=()))


def test_gpus_are_hidden_as_soon_as_others_reserve_some(control: Control, host: Host) -> None:
    apply(control, LEVEL="high")
    host.place("h1", "parse")
    host.place("h2", "train")
    assert host.variables() == {"LEVEL": "high"}
    host.place("h1", "tune")
    assert host.variables() == {"LEVEL": "high"} | HIDDEN
    assert host.variables("tune") == {}


def test_a_processor_may_select_gpus_itself(control: Control, host: Host) -> None:
    apply(control, CUDA_VISIBLE_DEVICES="0")
    host.place("h1", "parse", "train")
    assert host.variables() == {"CUDA_VISIBLE_DEVICES": "0"}


def test_a_host_that_offers_no_gpus_hides_none(control: Control, host: Host) -> None:
    apply(control)
    host.place("h1", "parse", "train")
    offer(Path(host.identity.status).parent, OfferedGpus())
    assert host.variables() == {}


def test_gpus_are_hidden_after_a_reboot_before_they_are_detected(
    control: Control, host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    apply(control)
    host.place("h1", "parse", "train")
    monkeypatch.setattr(host_offer.processes, "boot_id", lambda: "another")
    folder = Path(host.identity.status).parent
    HostOffer(folder, memory=0, gpus=None)
    assert host.variables() == HIDDEN
    HostOffer(folder, memory=0, gpus=())
    assert host.variables() == {}


def test_running_executors_are_replaced(control: Control, host: Host) -> None:
    apply(control)
    host.place("h1", "parse", "train")
    before = control.store.fleet.assignment("parse.deploy1", "shop")
    assert before is not None
    after = hide_gpus(before, control, host.identity)
    assert needs_new_executors(before, after, host.identity)
    assert needs_new_executors(after, before, host.identity)
    assert not needs_new_executors(after, after, host.identity)
