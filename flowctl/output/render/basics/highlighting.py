"""Python code with tones."""

from functools import lru_cache

lazy from pygments.lexers.python import PythonLexer  # type: ignore[import-untyped]

from flowctl.base.text.formatting import printable
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.tones import Tone

_TONES = {
    "Token.Keyword": Tone.STRONG,
    "Token.Operator.Word": Tone.STRONG,
    "Token.Literal.String": Tone.GOOD,
    "Token.Comment": Tone.DIM,
    "Token.Name.Function": Tone.NAME,
    "Token.Name.Class": Tone.NAME,
    "Token.Name.Decorator": Tone.NOTE,
    "Token.Error": Tone.BAD,
}
"""The tone of each type of token, with its subtypes."""
_BEGINNINGS = ("def ", "async def ", "class ", "@")


def numbered(code: str, most: int | None = None) -> list[Line]:
    """Return the lines of Python code, or its first ones, with numbers and tones."""
    rows = code.removesuffix("\n").split("\n")
    width = len(str(len(rows)))
    shown = highlight([printable(row.rstrip()) for row in rows[:most]])
    lines = [
        Line((Span(f"{n:>{width}}  ", Tone.DIM), *row.spans)) for n, row in enumerate(shown, 1)
    ]
    left_out = Line((Span(f"and {len(rows) - len(lines):,} more lines", Tone.DIM),))
    return lines if len(lines) == len(rows) else [*lines, left_out]


def highlight(rows: list[str]) -> list[Line]:
    """Return the lines of Python code with tones.

    Each function or class is analysed separately and only if it changed, so that typing in long
    code stays fast.
    """
    starts = [
        number
        for number, row in enumerate(rows)
        if number and row.startswith(_BEGINNINGS) and not rows[number - 1].startswith("@")
    ]
    ends = zip([0, *starts], [*starts, len(rows)], strict=True)
    return [toned for first, last in ends for toned in _lines("\n".join(rows[first:last]))]


@lru_cache(maxsize=1024)
def _lines(code: str) -> tuple[Line, ...]:
    rows: list[list[Span]] = [[]]
    for _, token, text in PythonLexer().get_tokens_unprocessed(code):
        tone = _tone(str(token))
        first, *others = text.split("\n")
        rows[-1].append(Span(first, tone))
        rows += [[Span(other, tone)] for other in others]
    return tuple(Line(tuple(span for span in row if span.text)) for row in rows)


@lru_cache
def _tone(token: str) -> Tone:
    return next((tone for name, tone in _TONES.items() if token.startswith(name)), Tone.PLAIN)
