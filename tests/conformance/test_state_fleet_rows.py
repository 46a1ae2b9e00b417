"""Snapshots of the fleet reuse the values of unchanged rows, and show every change."""

from flowctl.model.states import DeploymentStatus
from flowctl.planning.placement import plan
from flowctl.state.store import Store
from tests.support import stores


def test_only_changed_rows_are_converted_again(store: Store) -> None:
    stores.apply(store, stores.shop())
    stores.beat(store, "h1")
    store.fleet.place(plan(store.fleet.snapshot()).steps, term=None)
    before = store.fleet.snapshot()
    store.fleet.report("parse.deploy1", "shop", DeploymentStatus.ERROR, "broken")
    after = store.fleet.snapshot()
    assert after.processors is before.processors
    assert after.deployments[1] is before.deployments[1]
    assert list(after.deployments) == store.fleet.deployments()
    assert after.deployments[0].reason == "broken"


def test_processors_follow_their_sockets(store: Store) -> None:
    for sockets in (("rows", "tick"), ("rows",), ("all", "rows")):
        processors = (stores.processor("parse", *sockets), stores.processor("store", "save"))
        stores.apply(store, stores.shop(processors=processors))
        assert list(store.fleet.snapshot().processors) == store.flows.processors()
