"""The graph as an editor: what the keys put into the draft, and what Enter makes of it."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from flowctl.features.graph.drawing.cursor import Item
from flowctl.features.graph.views.graph import Graph
from flowctl.model.cluster.access import Role, Token
from flowctl.output.render.basics.lines import line
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.networks import recipes
from flowctl.tui.app import CockpitOptions
from flowctl.tui.commands.helping import filter_options
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
from tests.support import screen
from tests.support.editors import confirm_draft, save_in_editor
from tests.support.screen import Home, Screen
from tests.support.stores import NOON

TOTAL = "def total(order, rate): return order\n"
RECEIPT = "def receipt(order): return order\n"


@pytest.fixture
def empty(tmp_path: Path) -> Iterator[Home]:
    """A cluster without networks."""
    with screen.home(tmp_path / "empty") as made:
        yield made


def view(shown: Screen) -> Graph:
    found = shown.main_screen.view
    assert isinstance(found, Graph)
    return found


def editor(shown: Screen, *texts: str) -> list[str]:
    """Let the editor save these texts, one after the other; return what it was given."""
    pages: list[str] = []

    def edit(text: str) -> str:
        pages.append(text)
        return texts[len(pages) - 1]

    save_in_editor(shown, edit)
    return pages


async def add(shown: Screen, name: str, code: str) -> None:
    """Add a processor with typed code."""
    editor(shown, code)
    await shown.press("A")
    await shown.type(name)
    await shown.press("enter", "enter")
    await shown.until_shows("+ added")


async def open_graph(shown: Screen) -> None:
    await shown.press("2")
    await shown.until(lambda: isinstance(shown.main_screen.view, Graph), "the graph")
    await shown.ready()


def spec(control: Control, network: str = "shop") -> Any:
    return recipes.present(control, network)[0]


@pytest.mark.slow
def test_a_flow_is_built_from_nothing_and_applied(empty: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        assert "There are no networks yet" in shown.text
        await add(shown, "shop/price", TOTAL)
        await add(shown, "till", RECEIPT)
        await shown.until_shows("draft: 2 processors added")
        assert view(shown).graph_widget.cursor == Item("till")
        await shown.press("g", "C")
        await shown.until_shows("Connect price")
        assert "price.total -> till.receipt   result" in shown.text
        assert "price.total !> till.receipt   error" in shown.text
        await shown.press("enter")
        await shown.until_shows("draft: 2 processors, 1 plug added")
        assert not empty.control.store.flows.networks()
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 5 added")
        await shown.until_gone("draft:")
        assert [plug.target for plug in spec(empty.control).plugs] == ["till.receipt"]
        await shown.press("z")
        await shown.until_shows("undone: apply")
        assert not empty.control.store.flows.networks()

    empty.play(play, size=(80, 24))


@pytest.mark.slow
def test_differences_are_marked_and_undone_step_by_step(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E")
        await shown.until_shows("draft: no changes")
        view(shown).graph_widget.go(Item("mail"))
        await shown.press("D")
        await shown.until_shows("draft: 1 processor, 1 plug removed")
        assert shown.text.count("- removed") >= 2
        await add(shown, "tax", TOTAL)
        await shown.press("M")
        await shown.press("ctrl+u")
        await shown.type("fee")
        await shown.press("enter")
        await shown.until_shows("fee")
        await shown.until_gone(" tax ")
        await shown.press("E")
        await shown.until_shows("+ processor fee")
        await shown.press("escape", "u")
        await shown.until_shows("undone in the draft: rename tax to fee")
        await shown.press("u", "u")
        await shown.until_shows("draft: no changes")
        await shown.press("u")
        await shown.until_shows("the draft has no edits")
        await shown.press("escape")
        await shown.until_gone("draft: no changes")
        assert len(spec(home.control).processors) == 3

    home.play(play)


@pytest.mark.slow
def test_concurrency_is_changed_in_the_draft(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E", "+", "+", "-", "+")
        await shown.until_shows("~ changed  concurrency 4")
        assert processors.find(home.control, "shop/parse").spec.concurrency == 2
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 0 added, 1 changed")

    home.play(play)
    assert processors.find(home.control, "shop/parse").spec.concurrency == 4


@pytest.mark.slow
def test_a_conflict_is_explained_and_can_be_stepped_back(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E", "+")
        await add(shown, "tax", TOTAL)
        processors.scale(home.control, "shop/parse", "9")
        await shown.press("enter")
        await shown.until_shows("The draft was not applied")
        assert "2 > 9" in shown.text
        await shown.press("escape")
        await shown.until_gone("The draft was not applied")
        await shown.press("u", "u")
        await shown.until_shows("draft: no changes")
        await add(shown, "tax", TOTAL)
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 2 added, 0 changed")

    home.play(play, size=(80, 24))
    assert processors.find(home.control, "shop/parse").spec.concurrency == 9


@pytest.mark.slow
def test_removal_requires_confirmation(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E")
        view(shown).graph_widget.go(Item("mail"))
        await shown.press("D", "enter")
        await shown.until_shows("Apply this draft?")
        assert "- processor mail" in shown.text
        await shown.press("enter")
        await shown.until_gone("Apply this draft?")
        assert len(spec(home.control).processors) == 3
        await shown.press("enter")
        await shown.until_shows("Apply this draft?")
        await shown.press("y")
        await shown.until_shows("network shop applied: 0 added, 0 changed, 3 removed")
        assert len(spec(home.control).processors) == 2

    home.play(play)


@pytest.mark.slow
def test_discarding_several_edits_requires_confirmation(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await add(shown, "tax", TOTAL)
        await add(shown, "fee", TOTAL)
        await shown.press("escape")
        await shown.until_shows("Discard 2 edits?")
        assert "add processor fee" in shown.text
        await shown.press("escape")
        await shown.until_gone("Discard 2 edits?")
        assert "draft: 2 processors added" in shown.text
        await shown.press("escape", "y")
        await shown.until_shows("draft discarded")
        assert "tax" not in shown.text

    home.play(play)


@pytest.mark.slow
def test_discarding_typed_code_requires_confirmation(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await add(shown, "tax", TOTAL)
        await shown.press("escape")
        await shown.until_shows("Discard 1 edit?")
        await shown.press("escape")
        await shown.until_gone("Discard 1 edit?")
        assert "draft: 1 processor added" in shown.text

    home.play(play)


def test_search_ranks_words_in_order_first() -> None:
    lines = [
        "price.total -> stock.check   result as argument price",
        "price.total -> ship.pack   result as argument stock",
    ]
    options = [(line(text), lambda: None) for text in lines]
    assert filter_options(options, "result argument stock")[0][0].text == lines[1]
    assert filter_options(options, "argument price")[0][0].text == lines[0]


@pytest.mark.slow
def test_draft_is_restored_in_the_next_cockpit_session(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await add(shown, "tax", TOTAL)

    async def again(shown: Screen) -> None:
        await open_graph(shown)
        await shown.until_shows("draft: 1 processor added")
        assert "+ added" in shown.text
        processors.scale(home.control, "shop/store", "9")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 2 added")

    home.play(play)
    home.play(again)
    assert processors.find(home.control, "shop/store").spec.concurrency == 9


@pytest.mark.slow
def test_code_with_errors_is_edited_again(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        editor(shown, "def total(:\n")
        await shown.press("A")
        await shown.type("tax")
        await shown.press("enter", "enter")
        await shown.until_shows("line 1: invalid syntax")
        assert "def total(:" in shown.text
        await shown.press("#", "ctrl+s")
        await shown.until_shows("it defines no function")
        await shown.press("ctrl+g")
        assert not shown.main_screen.drafts.all()

    home.play(play)


@pytest.mark.slow
def test_data_keeps_its_sockets_and_a_gate_has_no_code(home: Home) -> None:
    data = {"type": "data", "source": {"code": "EURO = 1.1"}, "sockets": {"euro": "EURO"}}
    gate = {"type": "gate", "sockets": {"in": {}}}
    home.apply({"version": 1, "network": "shop", "processors": {"rates": data, "gate": gate}})

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        pages = editor(shown, "def f(): pass\n", "EURO = 1.2\ndef f(): pass\n")
        await shown.press("E")
        view(shown).graph_widget.go(Item("gate"))
        await shown.press("e")
        await shown.until_shows("gate is a gate without code")
        view(shown).graph_widget.go(Item("rates"))
        await shown.press("e")
        await shown.until_shows('there is no object "EURO"')
        await shown.press("e")
        await shown.until_shows("draft: 1 changed")
        assert pages == ["EURO = 1.1", "def f(): pass\n"]
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 0 added, 1 changed")

    home.play(play, size=(140, 30))
    found = processors.find(home.control, "shop/rates").spec
    assert found.source.code.startswith("EURO = 1.2")
    assert [socket.name for socket in found.sockets] == ["euro"]


@pytest.mark.slow
def test_functions_of_a_file_are_chosen_as_sockets(home: Home, tmp_path: Path) -> None:
    file = tmp_path / "money.py"
    file.write_text("def total(order): 'Add it up.'\ndef refund(order): pass\n")

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("A")
        await shown.type("tax")
        await shown.press("enter")
        await shown.type(str(file)[:-3])
        await shown.until_shows(str(file))  # a completion
        await shown.press("tab", "enter")
        await shown.until_shows("[x] total(order)  Add it up.")
        await shown.press("down", "space", "enter")
        await shown.until_shows("draft: 1 processor added")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied")

    home.play(play)
    (found,) = (item for item in spec(home.control).processors if item.name == "tax")
    assert [socket.name for socket in found.sockets] == ["total"]
    assert (found.source.path, found.source.module) == (str(tmp_path), "money")


@pytest.mark.slow
def test_read_only_user_cannot_edit_a_draft(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        for key in "ACE":
            await shown.press(key)
            await shown.until_shows("read-only mode: changes are disabled")
            shown.main_screen.notices.clear()
        assert not shown.main_screen.drafts.all()

    home.play(play, wishes=CockpitOptions(readonly=True))


@pytest.mark.slow
def test_another_person_in_a_browser_types_code_but_uses_no_files(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("A")
        await shown.type("tax")
        await shown.press("enter")
        await shown.type("/etc/passwd.py")
        assert not shown.main_screen.prompt.offers
        await shown.press("enter")
        await shown.until_shows("files of this machine: not available in a browser")
        await shown.press("A")
        await shown.type("tax")
        await shown.press("enter", "enter")
        await shown.until_shows("Code of tax")
        await shown.press("f7")
        await shown.type("def total(order):")
        await shown.press("enter")
        await shown.type("return order")
        await shown.press("ctrl+s")
        await shown.until_shows("draft: 1 processor added")
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 2 added")

    home.play(play, wishes=CockpitOptions(is_remote=True))
    source = processors.find(home.control, "shop/tax").spec.source
    assert source.code == "def total(order):\n    return order\n"
    assert not (home.settings.paths.data / "drafts").exists()


@pytest.mark.slow
def test_a_repository_that_cannot_be_read_here_is_described_by_hand(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("A")
        await shown.type("tax")
        await shown.press("enter")
        await shown.type("file:///srv/git/missing.git v2")
        await shown.press("enter")
        await shown.until_shows("module: ")
        await shown.type("shop.price")
        await shown.press("enter")
        await shown.type("total refund")
        await shown.press("enter")
        await shown.until_shows("draft: 1 processor added")
        await shown.press("enter")
        await shown.until_shows("Apply this draft?")
        assert "its sources keep their commit" in shown.text
        await shown.press("y")
        await shown.until_shows("network shop applied: 3 added")

    home.play(play)
    found = processors.find(home.control, "shop/tax").spec
    assert (found.source.url, found.source.ref) == ("file:///srv/git/missing.git", "v2")
    assert [socket.task for socket in found.sockets] == ["refund", "total"]


@pytest.mark.slow
def test_every_setting_is_changed_in_a_form(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        view(shown).graph_widget.go(Item("mail"))
        await shown.press("E", "S")
        await shown.until_shows("Settings of processor mail")
        fields = [line.text.split()[1] for line in shown.main_screen.panel.lines[1:-1]]
        at = fields.index("timeout") - fields.index("type")
        await shown.press(*["down"] * at, "enter")
        await shown.type("soon")
        await shown.press("enter")
        await shown.until_shows("expected a duration such as 30s")
        await shown.press("ctrl+u")
        await shown.type("45s")
        await shown.press("enter")
        await shown.until_shows("draft: 1 changed")
        assert "45s" in shown.text
        await shown.press("escape", "enter")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 0 added, 1 changed")

    home.play(play, size=(80, 24))
    assert processors.find(home.control, "shop/mail").spec.timeout == 45


@pytest.mark.slow
def test_added_object_is_shown_from_within_a_processor_too(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        inside = ViewLocation("graph", Target("processor", "parse", "shop"))
        shown.main_screen.navigation.go(inside, inside=True)
        await shown.until_shows("as sockets within 1 plug of parse")
        await add(shown, "tax", TOTAL)
        assert view(shown).graph_widget.cursor == Item("tax.total")
        await shown.press("C", "enter")
        await shown.until_shows("draft: 1 processor, 1 plug added")
        assert view(shown).graph_widget.cursor == Item("mail.do")

    home.play(play)


@pytest.mark.slow
def test_the_mouse_edits_a_draft_too(home: Home) -> None:
    async def click(shown: Screen, text: str, times: int = 1) -> None:
        row = next(number for number, line in enumerate(shown.lines()) if text in line)
        at = shown.lines()[row].index(text)
        await shown.pilot.click(offset=(at, row), times=times)
        await shown.pilot.pause()

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E")
        await click(shown, "store", 2)
        await shown.until_shows("Settings of processor store")
        await shown.press("escape")
        await click(shown, "C connect")
        await shown.until_shows("Connect store")
        await click(shown, "store.do !> mail.do")
        await shown.until_shows("draft: 1 plug added")
        await click(shown, "Enter apply")
        await confirm_draft(shown)
        await shown.until_shows("network shop applied: 1 added")

    home.play(play)


@pytest.mark.slow
def test_a_login_needs_the_right_to_develop(home: Home) -> None:
    token = Token(
        name="ana", role=Role.OPERATOR, networks=(), created_by="bo", created_at=NOON,
        expires_at=None,
    )  # fmt: skip

    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await add(shown, "tax", TOTAL)
        await shown.press("enter")
        await confirm_draft(shown)
        await shown.until_shows("no right to develop")
        assert "draft: 1 processor added" in shown.text

    home.play(play, wishes=CockpitOptions(token=token))
    assert len(spec(home.control).processors) == 3
