"""A container cannot be pinned to an agent that would run its code outside of it."""

import pytest

from flowctl.errors import Refused
from flowctl.model.cluster.fleet import Resources
from flowctl.model.networks.container import Container
from flowctl.model.networks.flow import DeploymentSpec
from flowctl.services.control import Control
from flowctl.services.networks import network_edits
from tests.support import stores


def pin(control: Control, processor: str) -> None:
    spec = DeploymentSpec(name=f"{processor}.h1", processor=processor, agent="h1")
    planned = network_edits.edit(control, "shop", network_edits.with_deployment(spec))
    network_edits.carry_out(control, planned)


def test_a_container_needs_an_agent_with_an_engine(control: Control) -> None:
    contained = stores.processor("parse", "rows", "tick", container=Container(image="python:3"))
    stores.apply(
        control.store, stores.shop(processors=(contained, stores.processor("store", "save")))
    )
    stores.beat(control.store, "h1")
    with pytest.raises(Refused, match="agent h1 has no container engine"):
        pin(control, "parse")
    assert control.store.fleet.deployments("shop") == []
    pin(control, "store")
    stores.beat(control.store, "h1", resources=Resources(container_engine="podman"))
    pin(control, "parse")
    assert {found.name for found in control.store.fleet.deployments("shop")} == {
        "parse.h1",
        "store.h1",
    }
