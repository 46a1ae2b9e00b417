"""Plugs between networks, on both databases."""

from typing import Any

import pytest
from msgspec import structs

from flowctl.errors import NotFound, Refused
from flowctl.model.cluster.placement import Create
from flowctl.model.networks.flow import NetworkSpec, PlugKind, PlugSpec, SocketSpec
from flowctl.model.networks.nodes import ProcessorType
from flowctl.recipe.changes.diff import diff
from flowctl.state.store import Store
from tests.support.stores import apply, beat, processor, shop

LINK = PlugSpec(source="parse.rows", target="billing/price.total")


def billing(**fields: object) -> NetworkSpec:
    return NetworkSpec(name="billing", processors=(processor("price", "total", **fields),))


@pytest.fixture
def linked(store: Store) -> Store:
    """Two networks, of which one sends to the other."""
    apply(store, billing())
    apply(store, shop(plugs=(LINK,)))
    return store


def test_a_plug_sends_to_the_queue_of_its_target(linked: Store) -> None:
    (plug,) = linked.flows.plugs("shop")
    assert (plug.name, plug.queue) == ("parse.rows-billing.price.total", "billing.price.total")
    assert linked.flows.spec("shop").plugs == (LINK,)


def test_link_target_must_exist(store: Store) -> None:
    with pytest.raises(NotFound) as caught:
        apply(store, shop(plugs=(LINK,)))
    assert "billing/price.total" in caught.value.message
    assert caught.value.remedy.startswith("apply network billing first")
    assert not store.flows.networks()


def with_closed_socket(kind: str) -> NetworkSpec:
    """Return `billing` with a socket that plugs of other networks cannot lead to."""
    if kind == "data":
        return billing(type=ProcessorType.DATA)
    return billing(sockets=(SocketSpec(name="total", task="total", wait_all=True),))


REASONS = {"data": "no input", "waiting": "waits for all plugs"}


@pytest.mark.parametrize("kind", REASONS)
def test_link_target_must_accept_messages(store: Store, kind: str) -> None:
    apply(store, with_closed_socket(kind))
    with pytest.raises(Refused, match=REASONS[kind]):
        apply(store, shop(plugs=(LINK,)))


@pytest.mark.parametrize("kind", REASONS)
def test_link_target_must_keep_accepting_messages(linked: Store, kind: str) -> None:
    with pytest.raises(Refused, match=REASONS[kind]) as caught:
        apply(linked, with_closed_socket(kind))
    assert "shop/parse.rows-billing.price.total" in caught.value.message
    assert linked.flows.spec("billing") == billing()


def source(name: str, type_: ProcessorType, *sockets: SocketSpec, canvas: str = "") -> NetworkSpec:
    made = structs.replace(processor(name), type=type_, sockets=sockets, canvas=canvas)
    return NetworkSpec(name="billing", processors=(processor("price", "total"), made))


PIPELINE = source(
    "all",
    ProcessorType.PIPELINE,
    SocketSpec(name="complete", task=""),
    SocketSpec(name="start", task=""),
    canvas="price.total",
)
ROUTER = source(
    "sort", ProcessorType.ROUTER, SocketSpec(name="it", task="", routes={"big": "is_big"})
)


@pytest.mark.parametrize(
    ("network", "end", "fields", "reason"),
    [
        (PIPELINE, "all.start", {}, "no output"),
        (PIPELINE, "all.complete", {}, ""),
        (ROUTER, "sort.it", {}, "route of the router is missing"),
        (ROUTER, "sort.it", {"route": "bog"}, 'no route "bog"'),
        (ROUTER, "sort.it", {"route": "big"}, ""),
        (ROUTER, "price.total", {"kind": PlugKind.REJECT}, "only gates and approvals reject"),
    ],
)
@pytest.mark.slow
def test_link_source_must_produce_output(
    store: Store, network: NetworkSpec, end: str, fields: dict[str, Any], reason: str
) -> None:
    apply(store, network)
    desired = shop(plugs=(PlugSpec(source=f"billing/{end}", target="store.save", **fields),))
    if not reason:
        apply(store, desired)
        return
    with pytest.raises(Refused, match=reason):
        apply(store, desired)


def test_a_cycle_through_another_network_must_be_allowed(linked: Store) -> None:
    back = PlugSpec(source="billing/price.total", target="parse.rows")
    with pytest.raises(Refused, match="cycle") as caught:
        apply(linked, shop(plugs=(LINK, back)))
    assert "billing/price.total -> shop/parse.rows" in caught.value.message
    apply(linked, shop(plugs=(LINK, structs.replace(back, allow_cycle=True))))


def test_a_plug_from_another_network_has_a_queue_and_reaches_its_worker(store: Store) -> None:
    back = PlugSpec(source="billing/price.total", target="store.save", argument="sum")
    apply(store, billing())
    apply(store, shop(plugs=(back,)))
    (plug,) = store.flows.plugs("shop")
    assert plug.queue == "shop.billing.price.total-store.save.sum"
    beat(store, "host")
    placed = Create(
        network="billing", processor="price", agent="host", deployment="d1", concurrency=1
    )
    store.fleet.place([placed], term=None)
    found = store.fleet.assignment("d1", "billing")
    assert found is not None
    (outbound,) = found.outbound
    assert (outbound.spec.source, outbound.spec.target) == ("price.total", "shop/store.save")
    assert (outbound.queue, outbound.name) == (plug.queue, plug.name)
    with pytest.raises(Refused, match="connects billing"):
        store.flows.delete_network("billing")


def test_link_target_cannot_be_removed(linked: Store) -> None:
    before = linked.flows.spec("billing")
    for act in (
        lambda: linked.flows.delete_network("billing"),
        lambda: linked.flows.apply(diff(before, NetworkSpec(name="billing")), expect=None),
    ):
        with pytest.raises(Refused) as caught:
            act()
        assert "shop/parse.rows-billing.price.total" in caught.value.message
    assert linked.flows.spec("billing") == before
    apply(linked, shop())
    linked.flows.delete_network("billing")


def test_link_ends_in_the_other_network_can_be_renamed(store: Store) -> None:
    back = PlugSpec(source="billing/price.total", target="store.save")
    steps = structs.replace(PIPELINE.processors[1], canvas='"billing/price.total" | parse.rows')
    apply(store, billing())
    apply(store, shop(processors=(*shop().processors, steps), plugs=(LINK, back)))
    before, revision = store.flows.spec("shop"), store.flows.network("shop").revision
    assert store.renaming.users("billing/price.") == store.renaming.users("billing/") == ["shop"]
    store.renaming.processor("billing", "price", "cost")
    store.renaming.network("billing", "bills", [])
    plugs = {plug.name: (plug.spec.source, plug.spec.target) for plug in store.flows.plugs("shop")}
    assert plugs == {
        "parse.rows-billing.price.total": ("parse.rows", "bills/cost.total"),
        "billing.price.total-store.save": ("bills/cost.total", "store.save"),
    }
    assert {plug.queue for plug in store.flows.plugs("shop")} == {
        "bills.cost.total", "shop.billing.price.total-store.save",
    }  # fmt: skip
    assert store.flows.processor("all", "shop").spec.canvas == '"bills/cost.total" | parse.rows'
    assert store.flows.network("shop").revision > revision
    store.renaming.network("bills", "billing", [])
    store.renaming.processor("billing", "cost", "price")
    assert store.flows.spec("shop") == before


def test_the_source_can_be_renamed_and_deleted(linked: Store) -> None:
    linked.renaming.processor("shop", "parse", "read")
    linked.renaming.network("shop", "store", [])
    (plug,) = linked.flows.plugs("store")
    assert (plug.spec.source, plug.spec.target) == ("read.rows", "billing/price.total")
    assert (plug.name, plug.queue) == ("read.rows-billing.price.total", "billing.price.total")
    linked.flows.delete_network("store")
    assert not linked.flows.plugs()
