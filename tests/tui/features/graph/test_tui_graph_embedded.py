"""A network that is used as a processor, in the graph of the cockpit."""

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views.graph import Graph
from tests.support.screen import PLAIN, Home, Screen, shop


@pytest.mark.slow
def test_a_network_is_one_card_that_opens_it(home: Home) -> None:
    billing = shop(["price", "book"])
    home.apply({**billing, "network": "billing", "plugs": ["price.do -> book.do"]})
    recipe = shop(["parse", "store"])
    recipe["processors"]["pay"] = {"network": "billing", "open_sockets": {"do": "price.do"}}
    home.apply({**recipe, "plugs": ["parse.do -> pay.do", "pay.do -> store.do"]})

    async def act(screen: Screen) -> None:
        await screen.type(":graph shop")
        await screen.press("enter")
        await screen.until_shows("billing/")
        assert "pay-price" not in screen.text
        graph = screen.main_screen.view
        assert isinstance(graph, Graph)
        graph.go_to(Item("pay"))
        await screen.until_shows("network billing")
        assert "scaled to concurrency 0" not in screen.text
        await screen.press("enter")
        await screen.until_shows("price")
        opened = screen.main_screen.view
        assert isinstance(opened, Graph)
        assert opened.network == "billing"

    home.play(act, size=(140, 30), wishes=PLAIN)
