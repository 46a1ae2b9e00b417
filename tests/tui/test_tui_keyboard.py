"""Esc is Esc, however quickly the next key follows, and in whatever pieces they come."""

import sys

import pytest
from textual import events
from textual.drivers.headless_driver import HeadlessDriver
from textual.drivers.linux_driver import LinuxDriver

from flowctl.tui.main_screen import name_of
from flowctl.tui.widgets.textual_internals import Keyboard, adapt_driver


def parse_keys(*pieces: str) -> list[str]:
    """Return the keys that are understood."""
    keyboard, found = Keyboard(), []
    for piece in pieces:
        found += list(keyboard.feed(piece))
    # What is cut off is closed by an end, as Textual closes it after a while.
    found += list(keyboard.feed(""))
    return [name_of(item) for item in found if isinstance(item, events.Key)]


@pytest.mark.parametrize("key", [*"5jG:/ []P*+f~b", "\r"])
def test_a_key_right_after_escape_is_two_keys(key: str) -> None:
    (alone,) = parse_keys(key)
    assert parse_keys("\x1b" + key) == ["escape", alone]


def test_enter_typed_ahead_of_the_cockpit_is_enter() -> None:
    assert parse_keys(":top\n") == [":", "t", "o", "p", "enter"]
    assert parse_keys("\x1b\n") == ["escape", "enter"]


def test_more_keys_in_one_piece_stay_apart() -> None:
    assert parse_keys("\x1b5j\x1b\x1b:") == ["escape", "5", "j", "escape", "escape", ":"]


@pytest.mark.parametrize(
    ("sequence", "key"),
    [("\x1b[A", "up"), ("\x1bOP", "f1"), ("\x1b[3~", "delete"), ("\x1b\t", "shift+tab"),
     ("\x1b\x7f", "ctrl+w"), ("\x1b[1;5C", "ctrl+right"), ("\x1b", "escape")],
)  # fmt: skip
def test_single_key_sequence_is_not_split(sequence: str, key: str) -> None:
    assert parse_keys(sequence) == [key]
    assert parse_keys(*sequence) == [key]


def test_terminal_driver_uses_the_key_parser(monkeypatch: pytest.MonkeyPatch) -> None:
    module = sys.modules[LinuxDriver.__module__]
    monkeypatch.setattr(module, "XTermParser", object)
    adapt_driver(HeadlessDriver)
    assert vars(module)["XTermParser"] is object
    adapt_driver(LinuxDriver)
    assert vars(module)["XTermParser"] is Keyboard
