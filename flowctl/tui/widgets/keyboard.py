"""Corrects how Textual reads Esc and Enter.

A terminal sends Esc and then 5 as the same two characters as Alt+5. If they arrive together, as over a
slow connection or in tmux, Textual reads them as one key, and Esc is lost. No action uses Alt, so here they
are always two keys. Like `compositor_patch`, this uses internals of Textual.

Before the cockpit controls the terminal, the kernel converts the carriage return of Enter to a line feed.
Textual reads that as Ctrl+J, so commands typed early would not run.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Any

from textual import events
from textual._xterm_parser import XTermParser
from textual.driver import Driver

ESCAPE = "\x1b"
_LONGER = "[O" + ESCAPE
"""Characters after Esc that begin longer sequences, such as those of the arrow keys."""
_ONE_KEY = "\t\x7f"
"""Characters that form one key with Esc: Shift+Tab on the Linux console, and Alt+Backspace."""


def after_escape(sequence: str) -> str:
    r"""Return the key that was pressed after Esc; empty if the sequence is a single key.

    >>> after_escape("\x1b5"), after_escape("\x1b["), after_escape("\x1b[A"), after_escape("5")
    ('5', '', '', '')
    """
    if len(sequence) != 2 or sequence[0] != ESCAPE or sequence[1] in _LONGER + _ONE_KEY:
        return ""
    return sequence[1]


class Keyboard(XTermParser):
    """Parses the input of a terminal."""

    def _sequence_to_key_events(self, sequence: str, alt: bool = False) -> Iterable[events.Key]:
        key = sequence if alt else after_escape(sequence)
        if key:
            yield events.Key("escape", ESCAPE)
        pressed = key or sequence
        yield from super()._sequence_to_key_events("\r" if pressed == "\n" else pressed)


def attach(driver: type[Driver]) -> None:
    """Make a driver use this parser; ignore drivers that read no terminal."""
    module: Any = sys.modules[driver.__module__]
    if hasattr(module, "XTermParser"):
        module.XTermParser = Keyboard
