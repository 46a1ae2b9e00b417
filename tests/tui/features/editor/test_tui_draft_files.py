"""Drafts of networks that a recipe file manages: renamed processors, and edits saved in the file."""

from pathlib import Path

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.services.cluster import processors
from flowctl.services.networks import recipe_reading, recipes
from tests.support.editors import confirm_draft
from tests.support.screen import Home, Screen
from tests.tui.test_tui_network_editor import open_graph, view

RECIPE = """\
network: sales  # ours
processors:
  price:
    source: {code: "def total(order): return order"}
    cpus: 2  # licences
    sockets: {total: total}
"""


@pytest.mark.slow
def test_the_draft_is_saved_in_the_file_of_the_network(home: Home, tmp_path: Path) -> None:
    file = tmp_path / "sales.yaml"
    file.write_text(RECIPE)
    (recipe,) = recipe_reading.read(str(file))
    recipes.apply(home.control, recipes.plan(home.control, recipe))

    async def play(shown: Screen) -> None:
        await shown.type(":graph sales")
        await shown.press("enter")
        await shown.until_shows("price")
        await shown.ready()
        await shown.press("E", "+")
        await shown.until_shows("sales is managed by")
        await shown.press("W", "enter")
        await shown.until_shows("+    cpus: 3  # licences")
        assert file.read_text() == RECIPE
        await shown.press("y")
        await shown.until_shows("changed: ")
        assert file.read_text() == RECIPE.replace("cpus: 2", "cpus: 3")

    home.play(play, size=(160, 40))


@pytest.mark.slow
def test_a_processor_is_renamed_in_the_draft(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        view(shown).graph_widget.go(Item("store"))
        await shown.press("E", "M", "ctrl+u")
        await shown.type("depot")
        await shown.press("enter")
        await shown.until_shows("~ was store")
        await shown.until_shows("draft: 1 renamed")
        assert processors.find(home.control, "shop/store")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("store renamed to depot")
        await shown.until_gone("draft: ")

    home.play(play)
    assert processors.find(home.control, "shop/depot").spec.concurrency == 2
