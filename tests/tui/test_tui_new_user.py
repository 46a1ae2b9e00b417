"""What a new user expects of the graph: how it searches, names plugs, and keeps the cursor."""

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.model.networks.naming import plug_name
from tests.support.screen import Home, Screen
from tests.tui.test_tui_network_editor import open_graph, view


@pytest.mark.slow
def test_a_search_begins_empty_and_a_filter_is_continued(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        for name in ("store", "mail"):
            await shown.type(f"/{name}")
            await shown.press("enter")
            assert view(shown).graph_widget.cursor == Item(name)
        await shown.press("^")
        await shown.until_shows("3 processors")
        for part in ("ma", "il"):
            await shown.type(f"/{part}")
            await shown.press("enter")
        await shown.until_shows("/ma il")

    home.play(play)


@pytest.mark.slow
def test_plug_shows_the_arguments_it_leaves_without_a_value(home: Home) -> None:
    code = {"source": {"code": "def pair(left, right): return left"}, "sockets": {"pair": "pair"}}
    read = {"source": {"code": "def rows(): return 1"}, "sockets": {"rows": "rows"}}
    home.apply({"version": 1, "network": "shop", "processors": {"bill": code, "read": read}})

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        view(shown).graph_widget.go(Item("read"))
        await shown.press("C")
        await shown.until_shows("read.rows -> bill.pair   result as argument left")
        assert "read.rows -> bill.pair   result, fills only left: right missing" in shown.text

    home.play(play)


@pytest.mark.slow
def test_the_cursor_stays_near_a_deleted_plug(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        view(shown).graph_widget.go(Item("store"))
        await shown.press("C")
        await shown.type("store.do !> mail.do")
        await shown.press("enter")
        await shown.until_shows("draft: 1 plug added")
        draft = view(shown).draft
        assert draft is not None
        (added,) = (plug for plug in draft.spec.plugs if plug not in draft.base.plugs)
        view(shown).graph_widget.go(Item(plug_name(added), is_edge=True))
        await shown.press("D")
        await shown.until_shows("draft: no changes")
        assert view(shown).graph_widget.cursor == Item("store")

    home.play(play)
