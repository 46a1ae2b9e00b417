"""Styled lines of text, and the difference between two screens of them.

Pure. A widget shows lines and repaints only the cells that `changes` names.

A wide character takes two cells of the terminal, and its second cell has an empty text
(`text_width.py`).
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import compress, count, groupby, starmap, takewhile, zip_longest
from operator import eq, itemgetter, ne
from typing import NamedTuple

from flowctl.output.render.basics.text_width import size, split
from flowctl.output.render.basics.tones import Tone

NEAR = 6
"""Changed cells closer than this are repainted together: moving the cursor costs more."""


class Span(NamedTuple):
    """A piece of a line."""

    text: str
    tone: Tone = Tone.PLAIN


@dataclass(frozen=True)
class Line:
    """One line; `over` names a style of the theme for the whole line, such as `cursor`."""

    spans: tuple[Span, ...] = ()
    over: str = ""

    @property
    def text(self) -> str:
        """Its text without tones."""
        return "".join(span.text for span in self.spans)

    def cells(self) -> list[tuple[str, Tone]]:
        """Return the content and tone of each cell."""
        return [(cell, tone) for text, tone in self.spans for cell in split(text)]


EMPTY = Line()


def line(*pieces: str | tuple[str, Tone], over: str = "") -> Line:
    """Return a line of plain texts and of texts with a tone.

    >>> line("a ", ("b", Tone.BAD)).text
    'a b'
    """
    spans = [Span(piece) if isinstance(piece, str) else Span(*piece) for piece in pieces]
    return Line(tuple(span for span in spans if span.text), over)


def cut_off(whole: Line, width: int) -> Line:
    """Return a line of at most `width` cells; a longer one is cut and ends with an ellipsis.

    >>> cut_off(line("a ", ("long", Tone.BAD)), 4).text, cut_off(line("abc"), 3).text
    ('a l…', 'abc')
    """
    if size(whole.text.rstrip()) <= width:
        return whole
    cells = whole.cells()
    return join_cells([*cells[: seam(cells, width - 1)], ("…", Tone.DIM)], whole.over)


def wrap_words(whole: Line, width: int, indent: int = 0) -> list[Line]:
    """Return a line wrapped to `width` cells, at spaces if possible; `indent` is for further rows.

    >>> [piece.text for piece in wrap_words(line("one two three"), 8)]
    ['one two ', 'three']
    >>> [piece.text for piece in wrap_words(line("abcdef"), 4)]
    ['abcd', 'ef']
    >>> [piece.text for piece in wrap_words(line("ab"), 0)]
    ['a', 'b']
    >>> [piece.text for piece in wrap_words(line("k one two"), 8, indent=2)]
    ['k one ', '  two']
    """
    # Each row must take more cells than the margin adds.
    margin = line(" " * indent if indent < width // 2 else "").cells()
    rows = []
    cells = whole.cells()
    width = max(1, width)
    while len(cells) > width:
        edge = seam(cells, width)
        space = next((n for n in range(edge, width // 2, -1) if cells[n - 1][0] == " "), edge)
        rows.append(join_cells(cells[:space], whole.over))
        cells = [*margin, *cells[space:]]
    return [*rows, join_cells(cells, whole.over)]


def seam(cells: Sequence[tuple[str, Tone]], at: int) -> int:
    """Return where to cut cells without splitting a wide character: at `at` or one before."""
    return at - 1 if 1 < at < len(cells) and not cells[at][0] else at


def join_cells(cells: Sequence[tuple[str, Tone]], over: str = "") -> Line:
    """Return the line that consists of these cells."""
    parts = groupby(cells, key=itemgetter(1))
    return Line(tuple(Span("".join(char for char, _ in part), tone) for tone, part in parts), over)


def changes(old: Sequence[Line], new: Sequence[Line]) -> Iterable[tuple[int, int, int]]:
    """Yield (row, first column, width) of each part to repaint; width -1 means the whole line."""
    for y in range(max(len(old), len(new))):
        before = old[y] if y < len(old) else EMPTY
        after = new[y] if y < len(new) else EMPTY
        if before == after:
            continue
        if before.over != after.over:
            yield y, 0, -1
            continue
        for start, end in runs(before, after):
            yield y, start, end - start


def runs(before: Line, after: Line) -> list[tuple[int, int]]:
    """Return the ranges of columns in which two lines differ, joined where they are near."""
    same = len([*takewhile(bool, map(eq, before.spans, after.spans, strict=False))])
    start = sum(size(span.text) for span in before.spans[:same])
    left = Line(before.spans[same:]).cells()
    right = Line(after.spans[same:]).cells()
    ranges: list[tuple[int, int]] = []
    differences = starmap(ne, zip_longest(left, right, fillvalue=(" ", Tone.PLAIN)))
    for x in compress(count(start), differences):
        if ranges and x - ranges[-1][1] < NEAR:
            ranges[-1] = (ranges[-1][0], x + 1)
        else:
            ranges.append((x, x + 1))
    return ranges
