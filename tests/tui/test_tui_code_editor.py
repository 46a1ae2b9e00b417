"""Where code is typed: in the editor of the cockpit, or from there in that of the user."""

import contextlib
from pathlib import Path

import pytest

from flowctl.tui.app import Cockpit
from tests.support.screen import Home, Screen
from tests.tui.test_tui_network_editor import open_graph


async def add_tax(shown: Screen) -> None:
    await open_graph(shown)
    await shown.press("A")
    await shown.type("tax")
    await shown.press("enter", "enter")


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> pytest.MonkeyPatch:
    """A terminal that can be lent to an editor; the user has not chosen one."""
    monkeypatch.setattr(Cockpit, "suspend", lambda _app: contextlib.nullcontext())
    for name in ("VISUAL", "EDITOR"):
        monkeypatch.delenv(name, raising=False)
    return monkeypatch


@pytest.mark.slow
@pytest.mark.usefixtures("terminal")
def test_new_code_starts_from_a_template(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await add_tax(shown)
        await shown.until_shows("def tax(value):")
        await shown.type("return (")
        await shown.press("ctrl+s")
        await shown.until_shows("line 2: ")
        await shown.press("end", "1", ")", "ctrl+s")
        await shown.until_shows("draft: 1 processor added")
        draft = shown.main_screen.drafts.of("shop")
        assert draft is not None
        assert draft.spec.processors[-1].source.code == "def tax(value):\n    return (1)\n"

    home.play(play)


@pytest.mark.slow
@pytest.mark.usefixtures("terminal")
def test_code_that_is_only_read_is_not_changed(home: Home) -> None:
    async def play(shown: Screen) -> None:
        await open_graph(shown)
        await shown.press("E", "e")
        await shown.until_shows("Code of parse")
        await shown.press("escape")
        await shown.until_gone("Code of parse")
        draft = shown.main_screen.drafts.of("shop")
        assert draft is not None
        assert draft.steps == ()

    home.play(play)


@pytest.mark.slow
def test_code_is_typed_in_the_editor_of_the_user(
    home: Home, terminal: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    program = tmp_path / "editor"
    program.write_text("#!/bin/sh\necho 'def total(order): return order' > \"$1\"\n")
    program.chmod(0o755)
    terminal.setenv("EDITOR", str(program))

    async def play(shown: Screen) -> None:
        await add_tax(shown)
        await shown.press("ctrl+o")
        await shown.until_shows("draft: 1 processor added")

    home.play(play)
