"""Copies of processors in a draft, and in the draft of another network."""

from typing import Any

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views.graph import Graph
from flowctl.services.networks import recipes
from tests.support import screen
from tests.support.editors import confirm_draft
from tests.support.screen import Home, Screen


def view(shown: Screen) -> Graph:
    found = shown.main_screen.view
    assert isinstance(found, Graph)
    return found


async def begin_draft(shown: Screen) -> None:
    await shown.press("2")
    await shown.until(lambda: isinstance(shown.main_screen.view, Graph), "the graph")
    await shown.ready()
    await shown.press("E")
    await shown.until_shows("draft: no changes")


def draft_of(shown: Screen, network: str = "shop") -> Any:
    draft = shown.main_screen.drafts.of(network)
    assert draft is not None
    return draft


@pytest.mark.slow
def test_copy_is_added_to_the_draft_and_undone(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await begin_draft(shown)
        view(shown).graph_widget.go(Item("store"))
        await shown.press("B")
        assert "copy store to: store-2" in shown.text
        await shown.press("enter")
        await shown.until_shows("draft: 1 processor added")
        assert view(shown).graph_widget.cursor == Item("store-2")
        assert len(home.control.store.flows.processors("shop")) == 3
        await shown.press("B")
        await shown.press("ctrl+u")
        await shown.type("mail")
        await shown.press("enter")
        await shown.until_shows("processor mail exists")
        await shown.press("u")
        await shown.until_shows("undone in the draft: copy store")
        await shown.until_shows("draft: no changes")

    home.play(play)


@pytest.mark.slow
def test_marked_processors_are_copied_with_the_plugs_between_them(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await begin_draft(shown)
        for name in ("parse", "store"):
            view(shown).graph_widget.go(Item(name))
            await shown.press("space")
        await shown.until_shows("* marked")
        await shown.press("B")
        assert "copy 2 processors to network: shop" in shown.text
        await shown.press("enter")
        await shown.until_shows("draft: 2 processors, 1 plug added")
        assert "* marked" not in shown.text
        assert "parse-2.do" in {plug.source for plug in draft_of(shown).spec.plugs}
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 5 added")
        found = {(p.source, p.target) for p in recipes.present(home.control, "shop")[0].plugs}
        assert found == {
            ("parse.do", "store.do"),
            ("store.do", "mail.do"),
            ("parse-2.do", "store-2.do"),
        }

    home.play(play)


@pytest.mark.slow
def test_marked_processors_are_deleted_together(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await begin_draft(shown)
        for name in ("parse", "mail", "store", "store"):
            view(shown).graph_widget.go(Item(name))
            await shown.press("space")
        await shown.press("D")
        await shown.until_shows("draft: 2 processors, 2 plugs removed")
        assert [item.name for item in draft_of(shown).spec.processors] == ["store"]
        await shown.press("u")
        await shown.until_shows("undone in the draft: delete mail, parse")

    home.play(play)


@pytest.mark.slow
def test_a_copy_into_another_network_begins_its_draft(home: Home) -> None:
    home.apply(screen.shop(("price",)) | {"network": "billing"})

    async def play(shown: Screen) -> None:
        shown.main_screen.navigation.set_network("shop")
        await begin_draft(shown)
        view(shown).graph_widget.go(Item("mail"))
        await shown.press("B")
        await shown.press("ctrl+u")
        await shown.type("billing/mail")
        await shown.press("enter")
        await shown.until_shows("draft: 1 processor added")
        assert view(shown).network == "billing"
        names = [item.name for item in draft_of(shown, "billing").spec.processors]
        assert names == ["mail", "price"]
        assert draft_of(shown).is_empty

    home.play(play)


@pytest.mark.slow
def test_a_network_used_as_a_processor_is_copied_and_renamed(home: Home) -> None:
    home.apply(screen.shop(("price",)) | {"network": "billing"})
    shop = screen.shop()
    home.apply(shop | {"processors": shop["processors"] | {"pay": {"network": "billing"}}})

    async def play(shown: Screen) -> None:
        shown.main_screen.navigation.set_network("shop")
        await begin_draft(shown)
        view(shown).graph_widget.go(Item("pay"))
        await shown.press("B", "enter")
        await shown.until_shows("draft: 1 processor added")
        view(shown).graph_widget.go(Item("pay"))
        await shown.press("M", "ctrl+u")
        await shown.type("till")
        await shown.press("enter")
        await shown.until_shows("draft: 1 processor added, 1 renamed")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows(
            "network shop applied: 1 added, 0 changed, 0 removed, pay renamed to till"
        )
        found = {
            item.name: item.network for item in recipes.present(home.control, "shop")[0].processors
        }
        assert {name for name, network in found.items() if network} == {"pay-2", "till"}

    home.play(play)
