"""Developers may rename processors and networks, together with the values that wait in joins."""

from collections.abc import Iterator

import pytest

from flowctl.errors import Denied
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.cluster.access import Role
from flowctl.model.states import CallStatus
from flowctl.state.store import Store
from tests.servers.postgres import PostgresServer
from tests.support import stores
from tests.support.accounts import Team


@pytest.fixture
def team(shared_postgres: PostgresServer) -> Iterator[Team]:
    made = Team(shared_postgres)
    made.add("renaming_dev", Role.DEVELOPER)
    made.add("renaming_op", Role.OPERATOR)
    made.add("renaming_guest", Role.DEVELOPER, networks=("shop",))
    yield made
    made.close()


def count_waiting(store: Store) -> dict[str, int]:
    return {pile.socket: pile.count for pile in store.traffic.joins.piles()}


def test_join_values_follow_a_rename_for_each_permitted_role(team: Team) -> None:
    stores.apply(team.owner, stores.shop())
    slot = Slot(socket="shop.store.save", key="", argument="left", message=stores.message("m"))
    call = stores.call("m", socket="store.save", status=CallStatus.WAITING, finished_at=None)
    team.owner.traffic.joins.arrive(
        [Arrival(slot=slot, call=call, mode="zip", needs=("left", "right"))]
    )
    with team.store("renaming_dev") as store:
        store.renaming.processor("shop", "store", "depot")
        assert count_waiting(store) == {"shop.depot.save": 1}
        store.renaming.network("shop", "market", [])
        assert count_waiting(store) == {"market.depot.save": 1}
        store.renaming.network("market", "shop", [])
    with team.store("renaming_op") as store, pytest.raises(Denied):
        store.renaming.processor("shop", "depot", "store")
    with team.store("renaming_guest") as store:
        store.renaming.processor("shop", "depot", "store")
        with pytest.raises(Denied):
            store.renaming.network("shop", "market", [])
    assert count_waiting(team.owner) == {"shop.store.save": 1}


def test_a_limited_developer_moves_a_task_with_its_callers(team: Team) -> None:
    stores.apply(team.owner, stores.shop())
    team.add("renaming_caller", Role.CALLER, networks=("shop",), sockets=("shop/parse.tick",))
    address = team.owner.flows.socket("parse.tick").id
    own = stores.processor("parse", "rows"), stores.processor("store", "save", "tick")
    with team.store("renaming_guest") as store:
        stores.apply(store, stores.shop(processors=own))
    with team.store("renaming_caller") as store:
        assert store.renaming.history().present("shop.parse.tick") == "shop.store.tick"
        socket = store.flows.socket("store.tick")
    assert (socket.id, socket.scope_of_keys) == (address, "shop.parse.tick")
    insert = "INSERT INTO name_change (at, network, old, new, keeps_keys) VALUES (0, 'shop', '{}', '{}', TRUE)"
    for names in ("bank.", "shop."), ("shop.", "bank."):
        assert team.refusals("renaming_guest", [insert.format(*names)])[insert.format(*names)]
