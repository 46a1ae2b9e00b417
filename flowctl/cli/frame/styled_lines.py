"""Prints the lines that the cockpit would paint, in the colours of the terminal."""

import sys
from collections.abc import Iterable

from flowctl.base.text.formatting import printable
from flowctl.cli.frame.flags import Flags, colorful
from flowctl.cli.frame.output import emit_styled
from flowctl.cli.frame.streams import is_utf8
from flowctl.output.render.basics.ascii_text import to_ascii
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.tones import Tone

_STYLES = {
    Tone.STRONG: "1",
    **dict.fromkeys((Tone.DIM, Tone.FRAME, Tone.TITLE), "90"),
    **dict.fromkeys((Tone.BAD, Tone.ERROR_LINE), "31"),
    **dict.fromkeys((Tone.GOOD, Tone.OUT), "32"),
    **dict.fromkeys((Tone.WARN, Tone.WAITING), "33"),
    **dict.fromkeys((Tone.NAME, Tone.NOTE, Tone.KEY, Tone.IN), "36"),
}


def emit_lines(lines: Iterable[Line], flags: Flags, *, ascii_only: bool = False) -> None:
    """Write lines to stdout, without control sequences but those of their tones."""
    has_colors = colorful(flags.color)
    is_plain = ascii_only or not is_utf8(sys.stdout)

    def styled(span: Span) -> str:
        text = to_ascii(printable(span.text)) if is_plain else printable(span.text)
        is_styled = has_colors and span.tone in _STYLES and text.strip()
        return f"\x1b[{_STYLES[span.tone]}m{text}\x1b[0m" if is_styled else text

    emit_styled("".join("".join(map(styled, row.spans)).rstrip() + "\n" for row in lines))
