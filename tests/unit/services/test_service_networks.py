"""Deleting a network with what waits in it."""

from dataclasses import replace
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.broker.base import Broker
from flowctl.errors import BrokerUnavailable
from flowctl.services.control import LazyBroker, open_control
from flowctl.services.networks import networks
from tests.support.stores import apply, shop


def away() -> Broker:
    raise BrokerUnavailable("the broker is away")


def test_a_network_stays_while_its_queues_cannot_be_emptied(tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path)})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        control.store.migrate()
        apply(control.store, shop())
        with pytest.raises(BrokerUnavailable):
            networks.delete(replace(control, lazy_broker=LazyBroker(away)), "shop", purge=True)
        assert [network.name for network in networks.list_networks(control)] == ["shop"]
