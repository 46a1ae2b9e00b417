"""A panel to type or paste code in, where no editor can be opened."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import groupby
from operator import itemgetter

from flowctl.render.basics.lines import Line, Span, line
from flowctl.render.basics.tones import Tone
from flowctl.tui.widgets.panels import Panel
from flowctl.tui.widgets.prompt import InputText

_INDENT = "    "
_LAST_OF_BLOCK = re.compile(r"\s*(return|raise|pass|break|continue)\b")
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
_LEAST = 8
"""Minimum number of lines that are shown."""


class CodePanel(Panel):
    """Lines of code with a cursor."""

    foot = "Tab indent   Esc done"

    def __init__(self, title: str, text: str, done: Callable[[str], None]) -> None:
        super().__init__()
        self.title, self._done = title, done
        self._rows, self._y, self._x = text.split("\n"), 0, 0

    @property
    def text(self) -> str:
        """The typed text."""
        return "\n".join(self._rows)

    def content(self, width: int) -> Sequence[Line]:
        """Return the lines around the cursor."""
        room = max(1, self.app.size.height - 4)
        first = max(0, min(self._y - room // 2, len(self._rows) - room))
        left = max(0, self._x - width + 2)
        rows = highlight(self._rows)
        found = [
            _render_row(rows[number], left, self._x if number == self._y else None)
            for number in range(first, min(first + room, len(rows)))
        ]
        return [*found, *[line("")] * (min(room, _LEAST) - len(found)), line(" " * width)][:room]

    def key(self, key: str, character: str | None) -> None:
        """Handle a key: Esc accepts the text, all others edit it."""
        if key == "escape":
            self.close()
            self._done(self.text)
            return
        if key == "enter":
            self._break()
        elif key == "tab":
            self._insert(_INDENT)
        elif key in _STEPS:
            self._y = max(0, min(self._y + _STEPS[key], len(self._rows) - 1))
            self._x = min(self._x, len(self._rows[self._y]))
        elif key == "backspace" and not self._x:
            self._join()
        elif key == "backspace" and not self._rows[self._y][: self._x].strip(" "):
            self._unindent()
        else:
            typed = InputText(self._rows[self._y], self._x).key(key, character)
            self._rows[self._y], self._x = typed.text, typed.at
        self.draw()

    def _break(self) -> None:
        """Begin a new line, indented like this one: further after a colon, less after `return` and the like."""
        row = self._rows[self._y]
        before, after = row[: self._x], row[self._x :]
        indent = before[: len(before) - len(before.lstrip())]
        if before.rstrip().endswith(":"):
            indent += _INDENT
        elif _ends_block(before) and not after.strip():
            indent = indent.removesuffix(_INDENT)
        # A recipe can show code as a block only if no line ends with a space.
        self._rows[self._y : self._y + 1] = [before.rstrip(), indent + after.lstrip()]
        self._y, self._x = self._y + 1, len(indent)

    def _unindent(self) -> None:
        """Remove one level of indentation before the cursor."""
        row, stop = self._rows[self._y], (self._x - 1) // len(_INDENT) * len(_INDENT)
        self._rows[self._y], self._x = row[:stop] + row[self._x :], stop

    def _join(self) -> None:
        """Append this line to the one above."""
        if self._y:
            row = self._rows.pop(self._y)
            self._y -= 1
            self._x = len(self._rows[self._y])
            self._rows[self._y] += row

    def _insert(self, text: str) -> None:
        row = self._rows[self._y]
        rows = f"{row[: self._x]}{text}{row[self._x :]}".split("\n")
        after = len(row) - self._x
        self._rows[self._y : self._y + 1] = rows
        self._y += len(rows) - 1
        self._x = len(self._rows[self._y]) - after

    def paste(self, text: str) -> None:
        """Insert a pasted text with its lines."""
        self._insert(text.replace("\r\n", "\n").replace("\r", "\n"))
        self.draw()


def _ends_block(row: str) -> bool:
    """Return whether a line is a complete statement that leaves its block."""
    is_open = sum(map(row.count, "([{")) > sum(map(row.count, ")]}")) or row.count('"""') % 2
    return bool(_LAST_OF_BLOCK.match(row)) and not is_open and not row.endswith("\\")


def _render_row(row: Line, left: int, cursor: int | None) -> Line:
    """Return a line from a column on, with the cursor if it is there."""
    cells = [(character, tone) for text, tone in row.spans for character in text]
    if cursor is not None:
        under = cells[cursor][0] if cursor < len(cells) else " "
        cells[cursor : cursor + 1] = [(under, Tone.MATCH)]
    pieces = groupby(cells[left:], key=itemgetter(1))
    return line(*(("".join(character for character, _ in run), tone) for tone, run in pieces))


_STEPS = {"up": -1, "down": 1, "pageup": -10, "pagedown": 10}


def highlight(rows: list[str]) -> list[Line]:
    """Return the lines of Python code with tones.

    Each function or class is analysed separately and only if it changed, so that typing in long code stays fast.
    """
    starts = [
        number
        for number, row in enumerate(rows)
        if number and row.startswith(_BEGINNINGS) and not rows[number - 1].startswith("@")
    ]
    ends = zip([0, *starts], [*starts, len(rows)], strict=True)
    return [found for first, last in ends for found in _lines("\n".join(rows[first:last]))]


@lru_cache(maxsize=1024)
def _lines(code: str) -> tuple[Line, ...]:
    from pygments.lexers.python import PythonLexer  # type: ignore[import-untyped]  # loads slowly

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
