"""Networks that are used as processors of others, on both databases: their copies follow every change."""

import pytest
from msgspec import structs

from flowctl.errors import Refused
from flowctl.model.networks.flow import NetworkSpec, PlugSpec, ProcessorSpec
from flowctl.recipe.load.nodes import no_source
from flowctl.state.store import Store
from tests.support.stores import apply, processor, shop

PAY = ProcessorSpec(name="pay", source=no_source("pay"), network="billing", concurrency=0)
PLUGS = (
    PlugSpec(source="parse.rows", target="pay.charge"),
    PlugSpec(source="pay.charge", target="store.save"),
)


def billing(*sockets: str, **fields: object) -> NetworkSpec:
    """Return a network in which `charge` and everything in `sockets` is called, then `write`."""
    names = ("charge", *sockets)
    processors = (processor("book", "write"), processor("till", *names, **fields))
    plugs = tuple(PlugSpec(source=f"till.{name}", target="book.write") for name in sorted(names))
    return NetworkSpec(name="billing", processors=processors, plugs=plugs)


def user(name: str = "shop", plugs: tuple[PlugSpec, ...] = PLUGS) -> NetworkSpec:
    plain = shop(name=name)
    parse, store = plain.processors
    return structs.replace(plain, processors=(parse, PAY, store), plugs=plugs)


@pytest.fixture
def used(store: Store) -> Store:
    """Two networks that use the same third one."""
    for spec in (billing(), user(), user("bazaar")):
        apply(store, spec)
    return store


def queues(store: Store, network: str) -> dict[str, str]:
    """Return the queues of the plugs by their ends."""
    plugs = store.flows.plugs(network)
    return {f"{plug.spec.source} -> {plug.spec.target}": plug.queue for plug in plugs}


def test_each_user_has_its_own_copy(used: Store) -> None:
    assert used.flows.spec("shop") == user()
    for name in ("shop", "bazaar"):
        assert [item.name for item in used.flows.processors(name)] == [
            "parse", "pay", "pay-book", "pay-till", "store",
        ]  # fmt: skip
        assert queues(used, name) == {
            "parse.rows -> pay-till.charge": f"{name}.parse.rows-pay.charge",
            "pay-till.charge -> pay-book.write": f"{name}.pay-till.charge-book.write",
            "pay-book.write -> store.save": f"{name}.pay.charge-store.save",
        }


def test_copies_follow_their_network(used: Store) -> None:
    before = used.flows.network("shop").revision
    apply(used, billing("refund", timeout=5.0))
    for name in ("shop", "bazaar"):
        till = used.flows.processor("pay-till", name)
        assert till.spec.timeout == 5
        assert [socket.name for socket in till.spec.sockets] == ["charge", "refund"]
        assert "pay-till.refund -> pay-book.write" in queues(used, name)
    assert used.flows.network("shop").revision == before + 1
    assert used.flows.spec("shop") == user()
    apply(used, billing("refund", timeout=5.0))
    assert used.flows.network("shop").revision == before + 1


def test_scaling_a_copy_changes_no_other_network(used: Store) -> None:
    copy = used.flows.processor("pay-till", "shop")
    used.flows.replace_spec(copy, structs.replace(copy.spec, concurrency=4))
    apply(used, billing(timeout=5.0))

    def concurrencies() -> list[int]:
        places = (("till", "billing"), ("pay-till", "shop"), ("pay-till", "bazaar"))
        return [used.flows.processor(*place).spec.concurrency for place in places]

    assert concurrencies() == [1, 4, 1]
    original = used.flows.processor("till", "billing")
    used.flows.replace_spec(original, structs.replace(original.spec, concurrency=2))
    for name in ("shop", "bazaar"):  # as the scheduler does
        used.flows.renew_copies(name)
    assert concurrencies() == [2, 2, 2]


def test_changes_that_break_users_of_a_network_are_rejected(used: Store) -> None:
    with pytest.raises(Refused, match=r"bazaar uses network billing: .* no open socket .*charge"):
        apply(used, structs.replace(billing(), processors=(processor("book", "write"),), plugs=()))
    assert used.flows.spec("billing") == billing()
    with pytest.raises(Refused, match="network billing cannot be deleted: network bazaar uses it"):
        used.flows.delete_network("billing")
    for name in ("shop", "bazaar"):
        used.flows.delete_network(name)
    used.flows.delete_network("billing")


def test_changes_around_a_copy_leave_it_alone(used: Store) -> None:
    generation = used.flows.processor("pay-till", "shop").generation
    ids = {item.name: item.id for item in used.flows.processors("shop")}
    apply(used, user(plugs=PLUGS[:1]))
    assert used.flows.spec("shop") == user(plugs=PLUGS[:1])
    assert {item.name: item.id for item in used.flows.processors("shop")} == ids
    assert used.flows.processor("pay-till", "shop").generation == generation


def test_without_its_processor_the_copy_disappears(used: Store) -> None:
    apply(used, shop())
    assert [item.name for item in used.flows.processors("shop")] == ["parse", "store"]
    assert list(queues(used, "shop")) == ["parse.rows -> store.save"]
    assert used.flows.spec("shop") == shop()


def test_a_network_cannot_use_itself(used: Store) -> None:
    again = ProcessorSpec(name="again", source=no_source("again"), network="shop", concurrency=0)
    spec = billing()
    with pytest.raises(Refused, match="billing would contain itself: billing -> shop -> billing"):
        apply(used, structs.replace(spec, processors=(again, *spec.processors)))


def test_neighbors_can_be_renamed(used: Store) -> None:
    used.renaming.processor("shop", "parse", "read")
    used.renaming.processor("shop", "store", "keep")
    second, first = used.flows.spec("shop").plugs
    assert (first.source, first.target, first.name) == ("read.rows", "pay.charge", "")
    # Functions may call the plug by the former name of its target.
    assert (second.target, second.name) == ("keep.save", "pay.charge-store.save")
    revision = used.revision()
    used.flows.renew_copies("shop")
    assert used.revision() == revision


def test_a_copy_has_the_name_of_its_original(used: Store) -> None:
    with pytest.raises(Refused, match="shop/pay-till is a copy of billing/till"):
        used.renaming.processor("shop", "pay-till", "other")
    used.renaming.network("shop", "market", [])
    assert used.flows.spec("market").processors[1] == PAY
    assert queues(used, "market")["parse.rows -> pay-till.charge"] == "market.parse.rows-pay.charge"


def test_messages_follow_a_plug_with_a_new_name(used: Store) -> None:
    spec = billing()
    (plug,) = spec.plugs
    apply(used, structs.replace(spec, plugs=(structs.replace(plug, name="fee"),)))
    assert queues(used, "shop")["pay-till.charge -> pay-book.write"] == "shop.pay-till.charge-fee"
    found = used.events.list(kind="plug", action="renaming")
    renamed = {(event.network, event.object, event.note) for event in found}
    assert {
        (name, "pay-till.charge-book.write", "pay-till.charge-fee") for name in ("shop", "bazaar")
    } <= renamed
