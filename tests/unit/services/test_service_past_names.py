"""The past graph of a network that was renamed since then: records keep the name of their time."""

from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.model.states import ProcessorStatus
from flowctl.planning.health import Health
from flowctl.services.networks import renaming
from tests.support.screen import Home, shop
from tests.support.screen import home as home_in
from tests.support.stores import finished_commit
from tests.unit.features.graph.test_service_past_graphs import (
    HOUR,
    PLUG,
    measure,
    record,
    user_control,
)


def record_status(home: Home, network: str, status: ProcessorStatus) -> None:
    health = Health(status=status, error="", deployed=2, running=2)
    home.control.store.flows.record_health({(network, "parse"): health})


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    with home_in(tmp_path / "home") as made:
        made.apply(shop(("parse", "store")))
        yield made


def test_a_renamed_network_has_the_records_of_its_former_name(home: Home) -> None:
    home.clock.pass_by(HOUR)
    record_status(home, "shop", ProcessorStatus.ERROR)
    then = home.clock.now() + timedelta(minutes=5)
    record(home, then - timedelta(seconds=30), waiting=60)
    record(home, then, waiting=60)
    calls = {"socket": "store.do", "plug": PLUG, "received_at": then, "finished_at": then}
    home.control.store.traffic.recorder.commit(
        [finished_commit(f"c{number}", **calls) for number in range(40)]
    )
    home.clock.pass_by(HOUR)
    before = measure(home, then)
    renaming.rename_network(user_control(home), "shop", "market")
    home.clock.pass_by(HOUR)
    record_status(home, "market", ProcessorStatus.RUNNING)
    home.clock.pass_by(HOUR)
    renaming.rename_network(user_control(home), "market", "bazaar")

    found = measure(home, then, "bazaar")
    assert found.topology.network.name == "bazaar"
    assert found.reading.overlay == before.reading.overlay
    assert found.reading.overlay.plugs[PLUG].depth == 61
    assert found.reading.overlay.processors["parse"].status == ProcessorStatus.ERROR
    assert found.unknown == ()
