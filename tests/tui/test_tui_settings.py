"""Forms in the graph: the network, everything in it, and settings that need others."""

from typing import Any

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views.graph import Graph
from flowctl.model.networks.flow import NetworkSpec, SourceKind
from flowctl.services.networks import recipes
from flowctl.services.queues import queues
from flowctl.tui.app import CockpitOptions
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from tests.support.editors import confirm_draft
from tests.support.screen import Home, Screen, shop
from tests.support.stores import outgoing
from tests.tui.test_tui_network_editor import editor, open_graph


async def form_of(shown: Screen, name: str, *, is_edge: bool = False) -> None:
    """Begin a draft, and open the form of an object."""
    await open_graph(shown)
    view = shown.main_screen.view
    assert isinstance(view, Graph)
    view.graph_widget.go(Item(name, is_edge))
    await shown.press("E", "S")
    await shown.until_shows("Settings of")


async def select(shown: Screen, field: str) -> None:
    """Select a field of the open form."""
    await shown.press(*["pageup"] * 9)
    for _ in range(60):
        panel: Any = shown.main_screen.panel
        found = panel._selected_field()
        if found.name == field:
            return
        await shown.press("down")
    raise AssertionError(f"there is no field {field}\n{shown.text}")


async def fill(shown: Screen, **texts: str) -> None:
    """Type texts into fields of the open form."""
    for field, text in texts.items():
        await select(shown, field)
        await shown.press("enter", "ctrl+u")
        await shown.type(text)
        await shown.press("enter")


def spec(home: Home) -> NetworkSpec:
    found = recipes.present(home.control, "shop")[0]
    assert found is not None
    return found


@pytest.mark.slow
def test_the_network_has_a_form_with_agents_and_deployments(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await form_of(shown, "mail")
        assert "S network" in shown.text
        await shown.press("S")
        await shown.until_shows("Settings of network shop")
        await fill(shown, strategy="efficient")
        await select(shown, "agents")
        await shown.press("enter", "enter")
        await shown.type("h1")
        await shown.press("enter")
        await shown.until_shows("Settings of agent h1")
        await fill(shown, slots="4")
        await shown.press("escape", "escape")
        await select(shown, "deployments")
        await shown.press("enter", "enter")
        await shown.type("first")
        await shown.press("enter")
        await shown.until_shows("Settings of deployment first")
        await shown.until_shows("not in the draft yet")
        await fill(shown, processor="mail", agent="h1")
        await shown.until_gone("not in the draft yet")
        await shown.press("escape", "escape", "escape", "enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied")

    home.play(play, size=(80, 24))
    found = spec(home)
    assert found.strategy == "EFFICIENT"
    assert [(agent.name, agent.slots) for agent in found.agents] == [("h1", 4)]
    assert [(item.processor, item.agent) for item in found.deployments] == [("mail", "h1")]


@pytest.mark.slow
def test_the_network_has_a_form_if_nothing_is_selected(home: Home) -> None:
    home.apply({"version": 1, "network": "bare"})

    async def play(shown: Screen) -> None:
        shown.main_screen.navigation.go(ViewLocation("graph", Target("network", "bare")))
        await shown.until_shows("bare")
        await shown.ready()
        await shown.press("E", "S")
        await shown.until_shows("Settings of network bare")

    home.play(play)


@pytest.mark.slow
def test_a_source_is_replaced_once_it_is_complete(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await form_of(shown, "mail")
        await select(shown, "source")
        await shown.press("enter")
        await shown.until_shows("Settings of processor mail > source")
        await fill(shown, git="file:///srv/git/shop.git")
        await shown.until_shows('not in the draft yet: source: "module" is missing')
        assert "draft: no changes" in shown.text
        await fill(shown, ref="v2", path="src", module="shop.mail")
        await shown.until_gone("not in the draft yet")
        await shown.until_shows("draft: 1 changed")
        await shown.press("escape", "escape", "enter")
        await shown.until_shows("its sources keep their commit")
        await shown.press("y")
        await shown.until_shows("network shop applied: 0 added, 1 changed")

    home.play(play, size=(100, 30))
    (source,) = (item.source for item in spec(home).processors if item.name == "mail")
    assert (source.kind, source.module) == (SourceKind.GIT, "shop.mail")
    assert (source.ref, source.path, source.code) == ("v2", "src", "")


@pytest.mark.slow
def test_incomplete_settings_are_discarded_only_with_a_second_key(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await form_of(shown, "mail")
        await fill(shown, type="funnel")
        await shown.until_shows("not in the draft yet")
        await shown.press("escape")
        await shown.until_shows("Press Esc again to discard: ")
        await shown.press("escape")
        await shown.until_gone("Settings of")
        assert "draft: no changes" in shown.text

    home.play(play)


@pytest.mark.slow
def test_an_invalid_text_stays_in_its_field_with_the_reason(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await form_of(shown, "mail")
        await select(shown, "retry")
        await shown.press("right")
        await shown.until_shows("Settings of processor mail > retry")
        await fill(shown, backoff="soon")
        await shown.until_shows('expected a duration such as 30s or 1h30m, found "soon"')
        await shown.press("ctrl+u", "5", "s", "enter", "escape")
        await shown.until_shows("Settings of processor mail")
        await shown.until_shows("backoff: 5s")

    home.play(play, size=(80, 24))


@pytest.mark.slow
def test_a_plug_keeps_its_form_and_the_selection_with_a_new_name(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await form_of(shown, "parse.do-store.do", is_edge=True)
        await fill(shown, on="error")
        await shown.until_shows("Settings of plug parse.do-error-store.do")
        await fill(shown, on="result", argument="x", name="rows")
        await shown.until_shows("Settings of plug rows")
        await shown.press("escape")
        view = shown.main_screen.view
        assert isinstance(view, Graph)
        assert view.graph_widget.cursor == Item("rows", is_edge=True)
        await shown.press("enter")
        await shown.until_shows("Apply this draft?")
        await shown.press("y")
        await shown.until_shows("network shop applied")

    home.play(play, size=(100, 30))
    (plug,) = (item for item in spec(home).plugs if item.name == "rows")
    assert (plug.source, plug.target, plug.argument) == ("parse.do", "store.do", "x")


@pytest.mark.slow
def test_tab_goes_through_the_possible_values(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await form_of(shown, "parse.do-store.do", is_edge=True)
        await select(shown, "on")
        await shown.press("enter", "tab", "enter")
        await shown.until_shows("Settings of plug parse.do-error-store.do")
        await select(shown, "to")
        await shown.press("enter", "ctrl+u", "m", "tab")
        await shown.until_shows("mail.do")
        await shown.press("enter")
        await shown.until_shows("Settings of plug parse.do-error-mail.do")

    home.play(play, size=(80, 24))


@pytest.mark.slow
def test_variables_and_sockets_are_added_and_deleted(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await form_of(shown, "mail")
        await select(shown, "env")
        await shown.press("enter", "enter")
        await shown.type("MODE: a, b: c")
        await shown.press("enter")
        await shown.until_shows("a, b: c")
        await shown.press("escape")
        await select(shown, "sockets")
        await shown.press("enter")
        await select(shown, "+")
        await shown.press("enter")
        await shown.type("late: do")
        await shown.press("enter")
        await shown.until_shows("draft: 1 socket added, 1 changed")
        await select(shown, "late")
        await shown.press("right")
        await shown.until_shows("Settings of socket mail.late")
        await fill(shown, every="5m")
        await shown.press("escape")
        await select(shown, "do")
        await shown.press("D")
        await shown.until_shows("removed")
        await shown.press("escape", "escape", "enter")
        await shown.until_shows("Apply this draft?")
        await shown.press("y")
        await shown.until_shows("network shop applied")

    home.play(play, size=(100, 30))
    (mail,) = (item for item in spec(home).processors if item.name == "mail")
    assert mail.env == {"MODE": "a, b: c"}
    assert [(socket.name, socket.task) for socket in mail.sockets] == [("late", "do")]
    assert mail.sockets[0].schedule is not None


@pytest.mark.slow
def test_code_is_edited_in_an_editor_from_its_field(home: Home) -> None:
    async def play(shown: Screen) -> None:
        pages = editor(shown, "def do(x):\n    return [x]\n")
        await form_of(shown, "mail")
        await select(shown, "source")
        await shown.press("enter")
        await select(shown, "code")
        await shown.press("enter")
        await shown.until_shows("draft: 1 changed")
        assert pages == ["def do(x): return x"]
        await shown.press("escape", "escape", "enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 0 added, 1 changed")

    home.play(play)
    (source,) = (item.source for item in spec(home).processors if item.name == "mail")
    assert source.code == "def do(x):\n    return [x]"


@pytest.mark.slow
def test_other_persons_in_a_browser_use_no_folders_of_this_machine(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await form_of(shown, "mail")
        await select(shown, "source")
        await shown.press("enter")
        await fill(shown, path="/etc", module="passwd")
        await shown.until_shows("files of this machine: not available in a browser")
        await shown.press(*["escape"] * 4)
        await shown.until_gone("Settings of")
        assert "draft: no changes" in shown.text

    home.play(play, wishes=CockpitOptions(is_remote=True))


@pytest.mark.slow
def test_forms_are_used_with_the_mouse(home: Home) -> None:
    async def click(shown: Screen, text: str) -> None:
        row = next(number for number, line in enumerate(shown.lines()) if text in line)
        await shown.pilot.click(offset=(shown.lines()[row].index(text), row))
        await shown.pilot.pause()

    async def play(shown: Screen) -> None:
        await form_of(shown, "mail")
        await click(shown, "S network")
        await shown.until_shows("Settings of network shop")
        await click(shown, "agents ")
        await click(shown, "Enter open")
        await shown.until_shows("Settings of network shop > agents")
        await click(shown, "+ ")
        await shown.type("h1")
        await click(shown, "Enter accept")
        await shown.until_shows("Settings of agent h1")
        await shown.until_shows("draft: 1 agent added")

    home.play(play)


@pytest.mark.slow
def test_an_editor_keeps_the_quotes_within_a_list(home: Home) -> None:
    both = "[parse.do, mail.do]"
    values = shop()
    values["processors"]["all"] = {"type": "pipeline", "steps": [both]}
    home.apply(values)
    before = spec(home)

    async def play(shown: Screen) -> None:
        pages = editor(shown, f'"{both}"\n')
        await form_of(shown, "all")
        await select(shown, "steps")
        await shown.press("e")
        await shown.until(lambda: pages, "the editor")
        assert pages == [f'"{both}"']
        assert "draft: no changes" in shown.text

    home.play(play)
    assert spec(home) == before


@pytest.mark.slow
def test_an_emptied_entry_is_not_deleted(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await form_of(shown, "mail")
        await select(shown, "sockets")
        await shown.press("enter")
        await select(shown, "do")
        await shown.press("enter")
        assert "empty: default" not in shown.text
        await shown.press("ctrl+u", "enter")
        await shown.until_shows("a value is required")
        assert "draft: no changes" in shown.text
        await shown.press("escape", "escape")
        await select(shown, "timeout")
        await shown.press("enter")
        assert "empty: default" in shown.text
        await shown.press("escape")
        await select(shown, "env")
        await shown.press("enter", "enter")
        await shown.type("MODE: fast")
        await shown.press("enter")
        await fill(shown, MODE='""')
        await shown.press("escape", "escape", "enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 0 added, 1 changed")

    home.play(play)
    (mail,) = (item for item in spec(home).processors if item.name == "mail")
    assert mail.env == {"MODE": ""}
    assert [socket.name for socket in mail.sockets] == ["do"]


@pytest.mark.slow
def test_orphaning_messages_of_a_plug_requires_confirmation(home: Home) -> None:
    values = shop()
    values["plugs"] = [{"from": "parse.do", "to": "store.do", "name": "rows"}]
    home.apply(values)
    flows = home.control.store.flows
    queues.declare(home.control, queues.specs_of(flows.sockets(), flows.plugs()))
    home.control.broker.publish([outgoing("m1", "shop.rows")])

    async def play(shown: Screen) -> None:
        await form_of(shown, "rows", is_edge=True)
        await fill(shown, to="mail.do")
        await shown.press("escape", "enter")
        await shown.until_shows("Apply this draft?")
        assert "shop.rows will have no consumer and contains 1 message" in shown.text

    home.play(play)
    assert [plug.target for plug in spec(home).plugs] == ["store.do"]
