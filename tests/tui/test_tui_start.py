"""How the cockpit starts, and how it says that it cannot."""

from pathlib import Path

import pytest

from flowctl.errors import InvalidInput, Misconfigured
from flowctl.tui.app import CockpitOptions
from flowctl.tui.core import keymap
from flowctl.tui.registry import registry
from flowctl.tui.widgets.themes import choose, is_plain
from tests.support.command import Command
from tests.support.screen import Home, Screen


def test_start_without_a_terminal_suggests_a_remedy(tmp_path: Path) -> None:
    command = Command(tmp_path / "home")
    try:
        done = command("ui")
        assert done.code == 2
        assert "the cockpit needs a terminal" in done.err
        assert "flowctl status" in done.err
    finally:
        command.close()


def test_cockpit_starts_in_the_requested_view(home: Home) -> None:
    async def play(screen: Screen) -> None:
        await screen.until_shows("1 of 3 processors")
        assert "/parse" in screen.heading

    home.play(play, wishes=CockpitOptions(command=":processors /parse"))


@pytest.mark.parametrize(
    ("operation", "environ", "theme"),
    [
        ("", {"TERM": "xterm-256color"}, "dark"),
        ("light", {"TERM": "xterm-256color"}, "light"),
        ("", {"TERM": "xterm", "COLORTERM": "truecolor"}, "dark"),
        ("", {"TERM": "xterm"}, "ansi"),
        ("", {"TERM": "vt100"}, "mono"),
        ("", {"TERM": "xterm-256color", "NO_COLOR": "1"}, "mono"),
    ],
)
def test_theme_matches_terminal_capabilities(
    operation: str, environ: dict[str, str], theme: str
) -> None:
    assert choose(operation, environ) == theme


@pytest.mark.parametrize(
    ("environ", "encoding", "plain"),
    [
        ({"TERM": "xterm-256color"}, "utf-8", False),
        ({"TERM": "xterm-256color", "LANG": "de_DE.UTF-8"}, "utf-8", False),
        ({"TERM": "xterm-256color", "LC_ALL": "C", "LANG": "de_DE.UTF-8"}, "utf-8", True),
        ({"TERM": "xterm", "LC_ALL": "", "LANG": "C.UTF-8"}, "utf-8", False),
        ({"TERM": "xterm"}, "iso-8859-1", True),
        ({"TERM": "linux"}, "utf-8", True),
    ],
)
def test_symbols_match_terminal_capabilities(
    environ: dict[str, str], encoding: str, plain: bool
) -> None:
    assert is_plain(environ, encoding) is plain


def test_unknown_theme_is_reported() -> None:
    with pytest.raises(InvalidInput):
        choose("pink", {"TERM": "xterm-256color"})


def test_keys_are_rebound_in_a_file(tmp_path: Path) -> None:
    file = tmp_path / "keymap.toml"
    file.write_text('preset = "vim"\n[keys]\n"processor.restart" = "f5"\n"help" = ["?", "x"]\n')
    made = registry()
    keys = keymap.load(made, file)
    assert keys.of(made["processor.restart"]) == ("f5",)
    assert keys.of(made["help"]) == ("?", "x")
    assert keys.key_label(made["processor.restart"]) == "F5"
    listing = made.active({"global", "list", "object", "pick"}, "processor")
    assert [action.id for action in listing if "x" in action.keys], "another action has this key"
    found = keys.find("x", listing, None)
    assert found is not None
    assert found.id == "help"
    here = keys.among(listing)
    assert [action.id for action in listing if "x" in here.of(action)] == ["help"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ('preset = "emacs"', 'unknown keymap preset "emacs"'),
        ('[keys]\n"processor.restrt" = "x"', 'did you mean "processor.restart"?'),
        ('[keys]\n"help" = 3', "help must be a key"),
        ("keys = 3", "must be a table"),
        ("[", "keymap.toml"),
    ],
)
def test_invalid_keymap_is_reported(tmp_path: Path, text: str, expected: str) -> None:
    file = tmp_path / "keymap.toml"
    file.write_text(text)
    with pytest.raises(Misconfigured) as caught:
        keymap.load(registry(), file)
    assert expected in caught.value.message
