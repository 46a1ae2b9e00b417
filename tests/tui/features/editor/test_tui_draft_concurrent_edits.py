"""Drafts in the graph while other people, or other cockpits of the same user, change things."""

import threading
from typing import Any

import pytest
from msgspec.structs import replace

from flowctl.features.graph.drawing.cursor import Item
from flowctl.recipe.editing import draft as drafted
from flowctl.services.cluster import processors
from flowctl.services.editing.draft_store import DraftStore, folder_of
from flowctl.services.networks import recipes, renaming
from flowctl.services.networks.plans import Plan
from flowctl.tui.app import CockpitOptions
from tests.support.editors import confirm_draft
from tests.support.screen import TIMEOUT, Home, Screen, shop
from tests.tui.test_tui_network_editor import TOTAL, add, editor, open_graph, view

TWO = "def do(x): return x\ndef undo(x): return x\n"


@pytest.mark.slow
def test_the_graph_stays_with_its_network_and_shows_new_names(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        view(shown).graph_widget.go(Item("store"))
        await shown.press("E", "M", "ctrl+u")
        await shown.type("depot")
        await shown.press("enter")
        await shown.until_shows("~ was store")

        home.apply(shop() | {"network": "billing"})
        await shown.read_again()
        seen = view(shown).snapshot
        assert seen is not None
        assert seen.spec.name == "shop"

        await shown.press("E")
        await shown.until_shows("~ processor store: new name depot")
        assert "nothing to change" not in shown.text
        await shown.press("escape", "u")
        await shown.until_gone("~ was store")
        assert view(shown).graph_widget.cursor == Item("store")

    home.play(play)


@pytest.mark.slow
def test_a_plug_to_a_processor_that_another_user_renames_is_reported(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await add(shown, "tax", TOTAL)
        await shown.press("C")
        await shown.type("mail.do result")
        await shown.press("enter")
        await shown.until_shows("draft: 1 processor, 1 plug added")
        renaming.rename_processor(home.control, "shop/mail", "post")
        await shown.read_again()
        await shown.press("enter")
        await shown.until_shows("socket mail.do removed")

    home.play(play, size=(160, 30))


@pytest.mark.slow
def test_escape_does_not_discard_the_newer_draft_of_another_cockpit(home: Home) -> None:
    store: list[DraftStore] = []

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E", "+")
        await shown.until_shows("draft: 1 changed")
        other = DraftStore(folder_of(home.settings))
        draft = other.all()["shop"]
        other.keep(drafted.record_edit(draft, replace(draft.spec, plugs=()), "delete the plugs"))
        await shown.press("escape")
        await shown.until_shows("not discarded: another cockpit changed the draft")
        await shown.until_shows("draft: 1 changed, 2 plugs removed")
        store.append(DraftStore(folder_of(home.settings)))

    home.play(play)
    assert len(store[0].all()["shop"].steps) == 2


@pytest.mark.slow
@pytest.mark.parametrize("key", ["escape", "u"])
def test_draft_discarded_during_planning_is_not_applied(
    home: Home, monkeypatch: pytest.MonkeyPatch, key: str
) -> None:
    planning, go_on, count = threading.Event(), threading.Event(), recipes.with_affected

    def slow(*args: Any) -> Plan:
        planning.set()
        assert go_on.wait(TIMEOUT)
        return count(*args)

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E", "+")
        await shown.until_shows("draft: 1 changed")
        monkeypatch.setattr(recipes, "with_affected", slow)
        await shown.press("enter")
        await shown.until(planning.is_set, "the plan")
        await shown.press(key)
        await shown.until_gone("draft: 1 changed")
        go_on.set()
        await shown.until_shows("not applied: the draft was changed or discarded in the meantime")

    home.play(play)
    assert processors.find(home.control, "shop/parse").spec.concurrency == 2


def change_parse(home: Home, **settings: Any) -> None:
    """Change the processor `parse` as another user."""
    values = shop()
    values["processors"]["parse"] |= settings
    home.apply(values)


@pytest.mark.slow
def test_a_choice_of_sockets_keeps_what_another_user_changed(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        editor(shown, TWO)
        view(shown).graph_widget.go(Item("parse"))
        await shown.press("E", "e")
        await shown.until_shows("Sockets of parse")
        change_parse(home, timeout="60s")
        await shown.read_again()
        await shown.press("down", "space", "enter")
        await shown.until_shows("draft: 1 socket added, 1 changed")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 1 added, 1 changed")

    home.play(play)
    found = processors.find(home.control, "shop/parse").spec
    assert (found.timeout, found.source.code) == (60, TWO)


@pytest.mark.slow
def test_code_that_another_user_changed_is_replaced_only_on_purpose(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        view(shown).graph_widget.go(Item("parse"))
        await shown.press("E", "e")
        await shown.until_shows("Code of parse")
        change_parse(home, source={"code": "def do(x): return 1"})
        await shown.read_again()
        await shown.type("async ")
        await shown.press("ctrl+s")
        await shown.until_shows("another user changed the code of parse in the meantime")
        assert "draft: no changes" in shown.text
        await shown.press("e")
        await shown.until_shows("async def do(x): return x")
        await shown.press("ctrl+s", "enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 0 added, 1 changed")

    home.play(play, wishes=CockpitOptions(is_remote=True))
    code = processors.find(home.control, "shop/parse").spec.source.code
    assert code == "async def do(x): return x\n"


@pytest.mark.slow
def test_a_draft_is_not_restored_over_the_one_of_another_cockpit(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E", "+")
        await shown.until_shows("draft: 1 changed")
        draft = shown.main_screen.drafts.all()["shop"]
        await shown.press("escape")
        await shown.until_shows("z restores it")
        other = drafted.begin(draft.base, draft.revision)
        other = drafted.record_edit(other, replace(draft.base, plugs=()), "delete the plugs")
        DraftStore(folder_of(home.settings)).keep(other)
        await shown.press("z")
        await shown.until_shows("another cockpit changed the draft of network shop")
        await shown.until_shows("draft: 2 plugs removed")

    home.play(play)
