"""A widget for long texts, with search and wrapping; a changed text keeps its position."""

import re
from collections.abc import Sequence
from dataclasses import replace

from flowctl.output.render.basics.lines import Line, Span, cut_off, join_cells, wrap_words
from flowctl.output.render.basics.text_width import split
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.widgets.canvas import Scrollable


class Pager(Scrollable):
    """Shows the visible part of a text."""

    def __init__(self) -> None:
        super().__init__()
        self.source: list[Line] = []
        """The whole text."""
        self.shown: list[Line] = []
        """The lines after wrapping, or only those that match."""
        self.top = self.left = 0
        self.wrap = False
        self.only_matches = False
        self.pattern: re.Pattern[str] | None = None

    @property
    def extent(self) -> tuple[int, int]:
        """The first visible line and the number of lines."""
        return self.top, len(self.shown)

    def set_text(self, lines: Sequence[Line]) -> None:
        """Show another text."""
        self.source = list(lines)
        self.lay_out()

    def search(self, text: str) -> None:
        """Highlight matches and go to the next one; an empty text ends the search."""
        self.pattern = pattern_of(text)
        self.lay_out()
        if self.pattern and not self._is_match(self.top):
            self._go_to_match(self.top, 1)

    def find(self, step: int) -> bool:
        """Go to the next (-1: previous) matching line, wrapping around.

        Return whether there is one.
        """
        # On the last page, all later matches are visible, and the text cannot scroll to them.
        is_at_end = self.top >= len(self.shown) - self.page
        return self._go_to_match(-1 if step > 0 and is_at_end else self.top, step)

    def _go_to_match(self, start: int, step: int) -> bool:
        count = len(self.shown)
        for distance in range(1, count + 1):
            at = (start + distance * step) % count
            if self._is_match(at):
                self.top = at
                self.draw()
                return True
        return False

    def matches(self) -> int:
        """Return how many lines match."""
        return sum(self._is_match(n) for n in range(len(self.shown))) if self.pattern else 0

    def _is_match(self, at: int) -> bool:
        if self.pattern is None or at >= len(self.shown):
            return False
        return self.pattern.search(self.shown[at].text) is not None

    def lay_out(self) -> None:
        """Wrap and filter the lines again."""
        lines = self.source
        if self.only_matches and self.pattern:
            search = self.pattern.search
            lines = [line for line in lines if search(line.text)]
        if self.wrap and self.size.width:
            lines = [piece for line in lines for piece in wrap_line(line, self.size.width)]
        self.shown = lines
        self.draw()

    def draw(self) -> None:
        """Paint the visible lines."""
        if self.source:  # before the first text, the position to return to is kept
            self.top = max(0, min(self.top, len(self.shown) - self.page))
        visible = self.shown[self.top : self.top + self.page]
        width = self.size.width
        self.paint([cut_off(self._prepare(line), width) if width else line for line in visible])
        self.post_message(self.Moved())

    def _prepare(self, line: Line) -> Line:
        if self.left:
            line = replace(line, spans=cut(line.spans, self.left))
        return highlight_matches(line, self.pattern) if self.pattern else line

    def move(self, step: int) -> None:
        """Scroll by some lines."""
        self.top += step
        self.draw()

    def shift(self, step: int) -> None:
        """Scroll to the side."""
        longest = max((len(line.text) for line in self.source), default=0)
        self.left = max(0, min(self.left + step, longest - 1))
        self.draw()

    def text(self) -> str:
        """Return the whole text."""
        return "".join(f"{line.text}\n" for line in self.source)

    def on_resize(self) -> None:
        """Lay out for the new size."""
        self.lay_out()


def pattern_of(text: str) -> re.Pattern[str] | None:
    """Compile a search text: a regular expression, case-sensitive if it contains a capital."""
    if not text:
        return None
    flags = re.IGNORECASE if text == text.lower() else re.NOFLAG
    try:
        return re.compile(text, flags)
    except re.error:
        return re.compile(re.escape(text), flags)


def highlight_matches(line: Line, pattern: re.Pattern[str]) -> Line:
    """Return a line with highlighted matches."""
    inside = {x for match in pattern.finditer(line.text) for x in range(match.start(), match.end())}
    if not inside:
        return line
    chars = [(char, tone) for text, tone in line.spans for char in text]
    marked = [(char, Tone.MATCH if x in inside else tone) for x, (char, tone) in enumerate(chars)]
    return join_cells(marked, line.over)


def cut(spans: Sequence[Span], count: int) -> tuple[Span, ...]:
    """Return spans without their first `count` cells."""
    left = []
    for text, tone in spans:
        cells = split(text)
        if count < len(cells):
            half = "" if cells[count] else " "
            left.append(Span(half + "".join(cells[count:]), tone))
        count = max(0, count - len(cells))
    return tuple(left)


def wrap_line(line: Line, width: int) -> list[Line]:
    """Return a line in pieces that fit, broken at spaces and indented like the first."""
    indent = min(len(line.text) - len(line.text.lstrip(" ")), width // 2)
    pieces = wrap_words(replace(line, spans=cut(line.spans, indent)), width - indent)
    return [replace(piece, spans=(Span(" " * indent), *piece.spans)) for piece in pieces]
