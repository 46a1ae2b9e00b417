"""The list of plugs in the graph, for a network that is used as a processor."""

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.services.networks import recipes
from tests.support.editors import confirm_draft
from tests.support.screen import Home, Screen, shop
from tests.tui.test_tui_network_editor import view


@pytest.mark.slow
def test_a_network_is_connected_like_a_processor(home: Home) -> None:
    billing = shop(["price", "book"])
    home.apply({**billing, "network": "billing", "plugs": ["price.do -> book.do"]})
    recipe = shop(["parse", "store"])
    recipe["processors"]["pay"] = {"network": "billing"}
    home.apply({**recipe, "plugs": []})

    async def connect(shown: Screen, source: str, plug: str) -> None:
        view(shown).go_to(Item(source))
        await shown.press("C")
        await shown.type(plug)
        await shown.until_shows(f"{plug}   result")
        await shown.press("enter")

    async def act(shown: Screen) -> None:
        await shown.type(":graph shop")
        await shown.press("enter")
        await shown.until_shows("billing/")
        await connect(shown, "parse", "parse.do -> pay.price-do")
        await shown.until_shows("draft: 1 plug added, 1 changed")
        await connect(shown, "pay", "pay.price-do -> store.do")
        await shown.until_shows("draft: 2 plugs added, 1 changed")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied")

    home.play(act, size=(140, 30))
    spec = recipes.present(home.control, "shop")[0]
    assert spec is not None
    assert {(plug.source, plug.target) for plug in spec.plugs} == {
        ("parse.do", "pay.price-do"), ("pay.price-do", "store.do"),
    }  # fmt: skip
    plugs = home.control.store.flows.plugs("shop")
    assert ("pay-book.do", "store.do") in {(plug.spec.source, plug.spec.target) for plug in plugs}
