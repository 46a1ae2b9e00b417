"""An account that is limited to a network can change it, although others that it cannot see use it."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.base.config.settings import load
from flowctl.errors import Denied, StateDenied
from flowctl.features.monitoring.services import doctor, why
from flowctl.model.cluster.access import Role
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.model.networks.locks import Lock
from flowctl.recipe.load.nodes import no_source
from flowctl.services.control import Control, open_control
from flowctl.services.networks import outdated_copies
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team
from tests.support.stores import apply, processor

PAY = ProcessorSpec(name="pay", source=no_source("pay"), network="billing", concurrency=0)


def billing(timeout: float) -> NetworkSpec:
    return NetworkSpec(name="billing", processors=(processor("till", "charge", timeout=timeout),))


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    made.add("bill_dev", Role.DEVELOPER, networks=("billing", "accounts"))
    made.add("dev", Role.DEVELOPER)
    apply(made.owner, billing(1))
    apply(made.owner, NetworkSpec(name="shop", processors=(PAY,)))
    yield made
    made.close()


def test_copies_are_updated_by_an_authorised_account_or_the_scheduler(team: Team) -> None:
    def timeout() -> float:
        return team.owner.flows.processor("pay-till", "shop").spec.timeout

    with team.store("bill_dev") as store:
        apply(store, billing(2))
    assert team.owner.flows.processor("till", "billing").spec.timeout == 2
    assert timeout() == 1
    team.owner.flows.renew_copies("shop")  # as the scheduler does
    assert timeout() == 2
    with team.store("dev") as store:
        apply(store, billing(3))
    assert timeout() == 3


@pytest.mark.parametrize("name", ["", "pay-till"])
def test_locks_on_using_networks_do_not_block_changes_to_the_used_network(
    team: Team, name: str
) -> None:
    kind = "processor" if name else "network"
    lock = Lock(
        network="shop", kind=kind, name=name, reason="", locked_by="bob", locked_at=stores.NOON
    )
    team.owner.journal.lock(lock)
    with team.store("dev") as store:
        apply(store, billing(2))
    copy = team.owner.flows.processor("pay-till", "shop")
    assert (team.owner.flows.processor("till", "billing").spec.timeout, copy.spec.timeout) == (2, 1)
    team.owner.flows.renew_copies("shop")  # as the scheduler does
    assert team.owner.flows.processor("pay-till", "shop").spec.timeout == 2


def test_network_used_by_a_hidden_network_cannot_be_deleted_or_renamed(team: Team) -> None:
    with team.store("bill_dev") as store:
        assert [network.name for network in store.flows.networks()] == ["billing"]
        for act in (
            lambda: store.flows.delete_network("billing"),
            lambda: store.renaming.network("billing", "accounts", []),
            lambda: store.renaming.processor("billing", "till", "desk"),
        ):
            with pytest.raises(StateDenied, match="another network uses billing") as caught:
                act()
            assert "shop" not in f"{caught.value} {caught.value.remedy}"
    assert team.owner.flows.processor("till", "billing")
    team.owner.flows.delete_network("shop")
    with team.store("bill_dev") as store:
        store.renaming.processor("billing", "till", "desk")
        store.flows.delete_network("billing")


def test_rename_is_allowed_with_rights_to_all_using_networks(team: Team) -> None:
    with team.store("dev") as store:
        store.renaming.processor("billing", "till", "desk")
        store.renaming.processor("shop", "pay", "cash")
        store.renaming.network("billing", "accounts", [])
    cash, copy = team.owner.flows.processors("shop")
    assert (cash.spec.network, copy.name) == ("accounts", "cash-desk")


def test_outdated_copies_are_reported_and_updated(team: Team, tmp_path: Path) -> None:
    """The account of a scheduler may not change recipes, so it cannot update them."""

    def doctor_findings(control: Control) -> list[str]:
        found = [item for item in doctor.examine(control) if item.check == "copies"]
        return [f"{item.text}: {item.remedy}" for item in found]

    team.add("scheduler", Role.SCHEDULER)
    with team.store("bill_dev") as store:
        apply(store, billing(2))
    with team.store("scheduler") as store, pytest.raises(Denied):
        store.flows.renew_copies("shop")
    settings = load({"FLOWCTL_HOME": str(tmp_path), "FLOWCTL_STATE": team.url("dev")})
    settings.paths.make()
    with open_control(settings, name="test") as control:
        command = "flowctl export shop | flowctl apply -y -"
        assert doctor_findings(control) == [
            f"network shop runs an earlier version of billing: {command}"
        ]
        assert why.why(control, "shop/pay")[1][0].remedy == command
        assert outdated_copies.renew(control, "shop")
        assert not outdated_copies.renew(control, "shop")
        assert doctor_findings(control) == []
    assert team.owner.flows.processor("pay-till", "shop").spec.timeout == 2
