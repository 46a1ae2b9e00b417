"""The list that `A` opens: processors without code, programs, and entries of the library."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.model.networks.flow import NetworkSpec, SourceKind
from flowctl.model.networks.library import origin
from flowctl.model.networks.nodes import ProcessorType
from flowctl.services.editing import library
from flowctl.services.networks import recipes
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from tests.support import screen
from tests.support.editors import confirm_draft
from tests.support.screen import Home, Screen
from tests.tui.test_tui_network_editor import open_graph
from tests.tui.test_tui_settings import fill, spec


@pytest.fixture
def empty(tmp_path: Path) -> Iterator[Home]:
    """A cluster without networks."""
    with screen.home(tmp_path / "empty") as made:
        yield made


@pytest.mark.slow
def test_an_entry_of_the_library_goes_into_the_draft(home: Home) -> None:
    library.add(home.control, "rows", ["shop/parse", "shop/store"], "Parse and store rows.")

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("A")
        await shown.until_shows("library: Parse and store rows.")
        assert "http-request" in shown.text
        await shown.type("store rows")
        await shown.until_gone("http-request")
        await shown.press("enter")
        await shown.until_shows("draft: 2 processors, 1 plug added")
        assert [item.name for item in spec(home).processors] == ["mail", "parse", "store"]
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 5 added")

    home.play(play, size=(100, 30))
    found = {item.name: item for item in spec(home).processors}
    assert sorted(found) == ["mail", "parse", "parse-2", "store", "store-2"]
    whence = origin(found["parse-2"].library)
    assert whence is not None
    assert (whence.entry, whence.processor) == ("rows", "parse")
    assert "parse-2.do" in {plug.source for plug in spec(home).plugs}


@pytest.mark.slow
def test_the_first_network_can_begin_with_the_library(empty: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("A")
        await shown.until_shows("http-request")
        await shown.type("http-request")
        await shown.press("enter")
        await shown.until_shows("new network for http-request:")
        await shown.type("web")
        await shown.press("enter")
        await shown.until_shows("added")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network web applied")

    empty.play(play, size=(80, 24))
    assert [network.name for network in empty.control.store.flows.networks()] == ["web"]


@pytest.mark.slow
def test_a_processor_without_code_begins_with_its_settings(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("A")
        await shown.type("both")
        await shown.until_shows("call sockets, then one with all their results")
        await shown.press("up", *["down"] * 20, "up", "enter")
        await shown.until_shows("Settings of processor both")
        await shown.until_shows("not in the draft yet")
        await fill(shown, steps="parse.do, store.do", final="mail.do")
        await shown.until_gone("not in the draft yet")
        await shown.press("escape", "enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied")

    home.play(play, size=(80, 24))
    (both,) = (item for item in spec(home).processors if item.name == "both")
    assert both.type is ProcessorType.FUNNEL


@pytest.mark.slow
def test_a_program_is_added_with_its_sockets(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("A")
        await shown.type("filter")
        await shown.press("enter")
        await shown.type("command:jq --compact-output '.a'")
        await shown.press("enter")
        await shown.until_shows("sockets of filter: ")
        await shown.type("rows names")
        await shown.press("enter")
        await shown.until_shows("draft: 1 processor added")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 3 added")

    home.play(play)
    made = recipes.present(home.control, "shop")[0]
    assert isinstance(made, NetworkSpec)
    (found,) = (item for item in made.processors if item.name == "filter")
    assert found.source.kind is SourceKind.COMMAND
    assert found.source.command == ("jq", "--compact-output", ".a")
    assert [socket.name for socket in found.sockets] == ["names", "rows"]


@pytest.mark.slow
def test_another_network_is_used_as_a_processor(home: Home) -> None:
    code = {"source": {"code": "def total(x): return x"}, "sockets": {"total": "total"}}
    home.apply({"version": 1, "network": "billing", "processors": {"invoice": code}})

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        shown.main_screen.navigation.go(ViewLocation("graph", Target("network", "shop")))
        await shown.until_shows("parse")
        await shown.ready()
        await shown.press("A")
        await shown.until_shows("billing           network: use it as a processor")
        await shown.type("use billing")
        await shown.press("enter")
        await shown.until_shows("Settings of processor billing")
        assert "requirements" not in shown.text
        await shown.press("escape", "enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied")

    home.play(play)
    (found,) = (item for item in spec(home).processors if item.name == "billing")
    assert found.network == "billing"


@pytest.mark.slow
def test_the_first_name_is_kept_while_the_network_gets_one(empty: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("A", *"1a", "enter")
        await shown.until_shows('invalid name "1a"')
        await shown.press("home", "delete", "enter")
        await shown.until_shows("new network for a:")
        await shown.press("enter", "enter", "ctrl+s")
        await shown.until_shows("draft: 1 processor added")
        assert list(shown.main_screen.drafts.all()) == ["main"]

    empty.play(play)
