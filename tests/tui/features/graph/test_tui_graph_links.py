"""Groups and other networks in the graph of the cockpit."""

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views.graph import Graph
from flowctl.tui.core.targets import Target
from tests.support.screen import PLAIN, Home, Screen, shop


@pytest.mark.slow
def test_groups_are_framed_and_another_network_opens(home: Home) -> None:
    home.apply({**shop(["price"]), "network": "billing", "plugs": []})
    recipe = shop(["parse", "store"])
    recipe["processors"]["parse"] |= {"group": "intake", "description": "Reads orders."}
    home.apply({**recipe, "plugs": ["parse.do -> store.do", "store.do -> billing/price.do"]})

    async def act(screen: Screen) -> None:
        await screen.type(":graph shop")
        await screen.press("enter")
        await screen.until_shows("billing/")
        graph = screen.main_screen.view
        assert isinstance(graph, Graph)
        assert "· intake ·" in screen.text
        graph.go_to(Item("parse"))
        await screen.until_shows("description Reads orders.")
        graph.go_to(Item("billing/"))
        assert graph.target() == Target("network", "billing")
        await screen.until_shows("in another network")
        await screen.press("enter")
        await screen.until_shows("price")

    home.play(act, size=(140, 30), wishes=PLAIN)
