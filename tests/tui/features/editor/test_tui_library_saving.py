"""Processors are saved from the graph to the library."""

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.services.editing import library
from tests.support.screen import Home, Screen
from tests.tui.test_tui_network_editor import open_graph, view


@pytest.mark.slow
def test_marked_processors_are_saved_to_the_library_as_drafted(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E")
        for name in ("parse", "store"):
            view(shown).graph_widget.go(Item(name))
            await shown.press("+")
        for name in ("parse", "store"):
            view(shown).graph_widget.go(Item(name))
            await shown.press("space")
        await shown.press("L")
        await shown.until_shows("save parse, store to the library as: ")
        await shown.type("rows")
        await shown.press("enter")
        await shown.press(*"Rows", "enter")
        await shown.until_shows("library entry rows@1 saved")
        await shown.press("space", "L", *"own", "enter", "enter")  # replaces the proposed name
        await shown.until_shows("library entry own@1 saved")

    home.play(play)
    assert library.find(home.control, "rows").description == "Rows"
    recipe = library.find(home.control, "rows").recipe
    assert [(item.name, item.concurrency) for item in recipe.processors] == [
        ("parse", 3),
        ("store", 3),
    ]
    assert [(plug.source, plug.target) for plug in recipe.plugs] == [("parse.do", "store.do")]
