"""The effect of a click on a bar: the key shown there, or a return to a parent view. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from flowctl.render.basics.lines import Span
from flowctl.render.basics.text_width import size
from flowctl.render.basics.tones import Tone
from flowctl.tui.core import bars


def at(spans: Sequence[Span], x: int) -> tuple[int, int]:
    """Return the index of the span in a cell and the offset within it; the index is -1 after the last one."""
    for number, span in enumerate(spans):
        if x < size(span.text):
            return number, x
        x -= size(span.text)
    return -1, 0


def key_at(spans: Sequence[Span], x: int) -> str:
    """Return the key whose hint is shown in a cell; empty if there is none.

    A hint is a key with the tone of a heading, followed by its description in a dim tone.
    """
    number, inside = at(spans, x)
    if number > 0 and spans[number].tone is Tone.DIM:
        number, inside = number - 1, 0
    if number < 0 or spans[number].tone is not Tone.HEAD:
        return ""
    before = spans[number].text[: inside + 1]
    keys = spans[number].text.split()
    return keys[min(before.rstrip().count(" "), len(keys) - 1)]


def way_at(spans: Sequence[Span], x: int) -> str:
    """Return the action of a cell of the top bar; empty if it has none.

    The action returns to a parent view, or opens a menu, the alerts or the choice of the network.
    """
    number, _ = at(spans, x)
    span = spans[number]
    if number < 0 or not span.text.strip():
        return ""
    if span.tone is Tone.HEAD:
        return f"out:{sum(other.tone is Tone.HEAD for other in spans[number + 1 :])}"
    if span.text == bars.NAME:
        return "do_menu"
    if span.text.startswith("! ") and span.tone is Tone.BAD:
        return "do_view:alerts"
    return "do_context" if span.tone in (Tone.NOTE, Tone.STRONG, Tone.CHIP) else ""
