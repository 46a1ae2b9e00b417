"""The history of a network whose outdated copies of others were updated."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.model.cluster.access import Role
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.recipe.load.nodes import no_source
from flowctl.services import change_log
from flowctl.services.cluster import processors
from flowctl.services.control import open_control
from flowctl.services.networks import outdated_copies, undo
from tests.servers.postgres import PostgresServer
from tests.support.accounts import Team
from tests.support.stores import apply, processor


def billing(timeout: float) -> NetworkSpec:
    return NetworkSpec(name="billing", processors=(processor("till", "charge", timeout=timeout),))


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    made.add("bill_dev", Role.DEVELOPER, networks=("billing",))
    made.add("dev", Role.DEVELOPER)
    pay = ProcessorSpec(name="pay", source=no_source("pay"), network="billing", concurrency=0)
    apply(made.owner, billing(1))
    apply(made.owner, NetworkSpec(name="shop", processors=(pay, processor("parse", "rows"))))
    yield made
    made.close()


def test_undo_skips_an_update_of_copies(team: Team, tmp_path: Path) -> None:
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url("dev")})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        processors.scale(control.for_user("cli", "flowctl scale shop/parse=2"), "shop/parse", "2")
        with team.store("bill_dev") as store:
            apply(store, billing(2))
        assert outdated_copies.renew(control.for_user("cli", "flowctl apply -y -"), "shop")
        assert team.owner.flows.processor("pay-till", "shop").spec.timeout == 2
        entry, scaled = change_log.history(control, "shop")
        assert (entry.action, entry.who, entry.command) == ("follow", "dev", "flowctl apply -y -")
        assert (entry.objects, entry.version) == (("processor/pay",), 0)
        assert undo.undo(control.for_user("cli", "flowctl undo")) == [scaled]
    assert team.owner.flows.processor("parse", "shop").spec.concurrency == 1
    assert team.owner.flows.processor("pay-till", "shop").spec.timeout == 2
