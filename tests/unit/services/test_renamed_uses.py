"""Renaming what other networks use is one change, with an entry in the history of each network."""

from dataclasses import replace

import pytest

from flowctl.errors import Refused
from flowctl.model.cluster.journal import Author
from flowctl.model.networks.flow import NetworkSpec, PlugSpec
from flowctl.services import change_log
from flowctl.services.cluster import locks
from flowctl.services.control import Control
from flowctl.services.networks import recipe_reading, recipes, renaming, undo, versions
from flowctl.services.queues import queues
from tests.support.stores import apply, outgoing, processor, shop

LINK = PlugSpec(source="parse.rows", target="billing/price.total")
BACK = PlugSpec(source="billing/price.total", target="store.save")
CANVAS = "network: calls\nprocessors:\n  all: {type: pipeline, steps: [billing/price.total]}\n"


@pytest.fixture
def me(control: Control) -> Control:
    """Add a network that two others use: by plugs, and in a canvas."""
    billing = processor("price", "total", "tax")
    apply(control.store, NetworkSpec(name="billing", processors=(billing,)))
    apply(control.store, shop(plugs=(LINK, BACK)))
    recipes.apply(
        control,
        recipes.plan(control, recipe_reading.from_values(recipe_reading.document(CANVAS), "")),
    )
    return control.for_user("cli", "flowctl test")


def networks(control: Control) -> list[NetworkSpec]:
    flows = control.store.flows
    return [flows.spec(network.name) for network in flows.networks()]


def test_one_undo_reverses_the_renaming_in_all_networks(me: Control) -> None:
    before = networks(me)
    renaming.rename_processor(me, "billing/price", "cost")
    assert [entry.action for entry in change_log.history(me, "billing")] == ["rename"]
    for name, changed in (("shop", "plug"), ("calls", "processor")):
        (part,) = change_log.history(me, name)
        assert (part.action, part.version) == ("follow", 1)
        assert part.result == "billing/price renamed to billing/cost"
        assert {item.partition("/")[0] for item in part.objects} == {changed}
        with pytest.raises(Refused, match="cannot be undone"):
            undo.undo(me, part.id)
    between = networks(me)
    renaming.rename_network(me.for_user("cli", "flowctl rename"), "billing", "bills")
    after = networks(me)
    assert all("billing/" not in str(spec.processors) for spec in after)
    undo.undo(me.for_user("cli", "flowctl undo"))
    assert networks(me) == between
    undo.undo(me.for_user("cli", "flowctl undo"))
    assert networks(me) == before
    undo.redo(me.for_user("cli", "flowctl redo"))
    assert networks(me) == between
    restored = versions.spec(me, versions.address(me, "shop@1"))
    assert restored is not None
    assert [plug.target for plug in restored.plugs] == ["store.save", "billing/cost.total"]


def test_messages_wait_in_the_same_queue_or_in_that_of_the_new_name(me: Control) -> None:
    names = ["billing.price.total", "shop.billing.price.total-store.save"]
    queues.ensure(me, names)
    for name in names:
        me.broker.publish([outgoing(f"{name}-{number}", name) for number in range(3)])
    renaming.rename_processor(me, "billing/price", "cost")
    renaming.rename_network(me, "billing", "bills")
    found = queues.count_waiting(me, ["bills.cost.total", *names])
    assert found == {"bills.cost.total": 3, names[1]: 3}


def test_a_lock_on_another_network_prevents_the_renaming(me: Control) -> None:
    eve = replace(me, author=Author(who="eve", interface="cli"))
    locks.lock(eve, "network", "shop", "month end")
    before = networks(me)
    with pytest.raises(Refused, match="shop is locked"):
        renaming.rename_processor(me, "billing/price", "cost")
    assert networks(me) == before
