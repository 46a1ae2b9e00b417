"""Values of joins by plug keep their partners, and canvases call the sockets of their own network."""

import pytest

from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.networks.flow import PlugSpec, SocketSpec
from flowctl.model.states import CallStatus
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import parse
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.editing import copies
from flowctl.services.networks import recipe_reading, recipes, renamed_queues, renaming
from tests.support.stores import apply, call, message, processor, shop

CANVAS = """\
network: shop
processors:
  price: {source: {code: "def total(x): return x"}, sockets: {total: total}}
  all: {type: pipeline, steps: [shop/price.total]}
"""


@pytest.fixture
def me(control: Control) -> Control:
    return control.for_user("cli", "flowctl test")


def test_plugs_keep_the_names_by_which_their_values_are_joined(me: Control) -> None:
    pair = processor("add", sockets=(SocketSpec(name="pair", task="pair", wait_all=True),))
    plugs = (
        PlugSpec(source="parse.rows", target="add.pair"),
        PlugSpec(source="store.save", target="add.pair"),
        PlugSpec(source="parse.tick", target="store.save"),
    )
    apply(me.store, shop(processors=(*shop().processors, pair), plugs=plugs))
    before = me.store.flows.spec("shop")
    renaming.rename_processor(me, "shop/parse", "words")
    renaming.rename_processor(me, "shop/add", "sum")
    found = {plug.name: plug.spec.source for plug in me.store.flows.plugs("shop")}
    assert found == {
        "parse.rows-add.pair": "words.rows",  # the first argument, as before
        "store.save-add.pair": "store.save",
        "words.tick-store.save": "words.tick",
    }
    spec = me.store.flows.spec("shop")
    assert parse(dump(spec)).plugs == spec.plugs
    renaming.rename_processor(me, "shop/sum", "add")
    renaming.rename_processor(me, "shop/words", "parse")
    assert me.store.flows.spec("shop") == before


def test_values_that_arrive_under_the_former_name_return_to_their_queue(me: Control) -> None:
    pair = processor("add", sockets=(SocketSpec(name="pair", task="pair", wait_all=True),))
    plugs = (
        PlugSpec(source="parse.rows", target="store.save", argument="left"),
        PlugSpec(source="store.save", target="add.pair"),  # its queue keeps the name of `store`
    )
    apply(me.store, shop(processors=(*shop().processors, pair), plugs=plugs))
    renaming.rename_processor(me, "shop/store", "depot")
    plug = "parse.rows-store.save.left"
    late = message("late", plug=plug)
    arrival = Arrival(
        slot=Slot(socket="shop.store.save", key="", argument="left", message=late),
        call=call("late", socket="store.save", status=CallStatus.WAITING),
        mode="zip",
        needs=("left", "right"),
    )
    me.store.traffic.joins.arrive([arrival])
    assert [pile.socket for pile in me.store.traffic.joins.piles("shop")] == ["shop.store.save"]
    assert renamed_queues.follow(me) == 1
    assert me.store.traffic.joins.piles("shop") == []


def canvas(me: Control, network: str) -> str:
    return processors.find(me, f"{network}/all").spec.canvas


def test_steps_with_the_name_of_their_own_network_follow(me: Control) -> None:
    recipes.apply(
        me, recipes.plan(me, recipe_reading.from_values(recipe_reading.document(CANVAS), "shop"))
    )
    assert "shop/price.total" in canvas(me, "shop")
    copies.copy_network(me, "shop", "test")
    assert ("shop/" in canvas(me, "test"), "price.total" in canvas(me, "test")) == (False, True)
    renaming.rename_network(me, "shop", "market")
    assert ("shop/" in canvas(me, "market"), "price.total" in canvas(me, "market")) == (False, True)
    recipes.apply(
        me, recipes.plan(me, recipe_reading.from_values(recipe_reading.document(CANVAS), "shop"))
    )
    renaming.rename_processor(me, "shop/price", "cost")
    assert "cost.total" in canvas(me, "shop")
    assert "price" not in canvas(me, "shop")
