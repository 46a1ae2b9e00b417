"""What the graph says about changes elsewhere: the recipe file of a network, and changes of other users."""

from pathlib import Path

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.services.cluster import processors
from flowctl.services.networks import recipe_reading, recipes, versions
from tests.support.editors import confirm_draft, save_in_editor
from tests.support.screen import Home, Screen, shop
from tests.tui.test_tui_network_editor import open_graph, view

RECIPE = """\
network: sales
processors:
  price:
    source: {code: "def total(order): return order"}
    sockets: {total: total}
"""


@pytest.fixture
def managed(home: Home, tmp_path: Path) -> Home:
    """A cluster with the network `sales` of the file `sales.yaml`."""
    file = tmp_path / "sales.yaml"
    file.write_text(RECIPE)
    (recipe,) = recipe_reading.read(str(file))
    recipes.apply(home.control, recipes.plan(home.control, recipe))
    return home


async def opened_sales(shown: Screen) -> None:
    await shown.type(":graph sales")
    await shown.press("enter")
    await shown.until_shows("price")
    await shown.ready()


@pytest.mark.slow
def test_the_graph_names_the_recipe_file_before_an_edit(managed: Home) -> None:
    async def play(shown: Screen) -> None:
        await opened_sales(shown)
        assert "sales from sales.yaml" in shown.text
        await shown.press("M")
        await shown.until_shows("managed by sales.yaml: change it there, too")
        await shown.type("cost")
        await shown.press("enter")
        await shown.until_shows("Are you sure?")
        assert "managed by sales.yaml: change it there, too" in shown.text
        await shown.press("escape", "K")
        await shown.until_shows("stop 1 processor")
        assert "change it there" not in shown.text  # a recipe does not contain this

    managed.play(play, size=(80, 24))


@pytest.mark.slow
def test_code_edited_from_a_list_names_the_recipe_file(managed: Home) -> None:
    async def play(shown: Screen) -> None:
        await shown.press("^")
        await shown.until_shows("price")
        await shown.ready()
        save_in_editor(shown, lambda page: page.replace("return order", "return 1"))
        await shown.press("e")
        await shown.until_shows("Apply this draft?")
        assert "managed by sales.yaml: change it there, too" in shown.text

    managed.play(play, size=(80, 24))


@pytest.mark.slow
def test_an_edited_text_names_the_recipe_file_before_it_is_applied(managed: Home) -> None:
    async def play(shown: Screen) -> None:
        await opened_sales(shown)
        save_in_editor(shown, lambda page: page.replace("return order", "return 1"))
        await shown.press("e")
        await shown.until_shows("Apply this draft?")
        assert "managed by sales.yaml: W saves the draft there" in shown.text
        await shown.press("escape", "^")
        await shown.until(lambda: shown.main_screen.view.view_name == "processors", "the list")
        await shown.ready()
        save_in_editor(shown, lambda page: page.replace("return 1", "return 2"))
        await shown.press("/", *"price", "enter", "e")
        await shown.until_shows("managed by sales.yaml: change it there, too")

    managed.play(play, size=(80, 24))


@pytest.mark.slow
def test_a_change_of_another_user_is_shown_when_it_is_merged(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E", "+")
        await shown.until_shows("draft: 1 changed")
        values = shop()
        values["processors"]["store"]["timeout"] = "60s"
        home.apply(values)
        await shown.read_again()
        await shown.until_shows("merged from the network: processor store timeout")
        notice_count = len(shown.main_screen.notices)
        await shown.read_again()
        assert len(shown.main_screen.notices) == notice_count
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 0 added, 1 changed")
        await shown.until_gone("draft:")
        assert not [
            notice for notice in shown.main_screen.notices[notice_count:] if "merged" in notice.text
        ]

    home.play(play, size=(80, 24))
    assert processors.find(home.control, "shop/store").spec.timeout == 60


@pytest.mark.slow
def test_a_version_has_the_edits_of_its_draft_as_comment(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        view(shown).graph_widget.go(Item("store"))
        await shown.press("E", "M", "ctrl+u")
        await shown.type("depot")
        await shown.press("enter")
        await shown.until_shows("~ was store")
        await shown.press("+", "+", "enter")
        await confirm_draft(shown)
        await shown.until_shows("store renamed to depot")

    home.play(play)
    newest = versions.list_versions(home.control, "shop")[0]
    assert newest.comment == "rename store to depot, scale depot by +1 (2 times)"
