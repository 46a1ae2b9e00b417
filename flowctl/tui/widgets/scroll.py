"""A widget for logs; only the visible lines are laid out.

While it follows, the newest line is at the bottom. After scrolling up, new lines do not move the
text.
"""

import re
from dataclasses import replace

from flowctl.output.render.basics.boxes import centered
from flowctl.output.render.basics.lines import Line, cut_off
from flowctl.output.render.cluster.log_lines import (
    Book,
    LineFilter,
    LogLine,
    Style,
    names_width,
    position_of,
)
from flowctl.tui.widgets.canvas import Scrollable
from flowctl.tui.widgets.pager import cut, highlight_matches, wrap_line


class Scroll(Scrollable):
    """A window over buffered log lines."""

    def __init__(self) -> None:
        super().__init__()
        self.book = Book()
        """The newest lines, before the filter."""
        self.line_filter = LineFilter()
        self.style_of = Style(has_runs=True)
        self.shown: list[LogLine | None] = []
        """The lines that match the filter, oldest first; None stands for omitted ones."""
        self.follow = True
        self.wrap = False
        self.hit: LogLine | None = None
        """The current match."""
        self.matches = 0
        self._top = 0
        self._left = 0
        self._search_position: int | None = None
        """The line to scroll to as soon as the size is known."""

    def lay_out(self) -> None:
        """Filter the lines again; keep the position unless it follows new lines."""
        anchor = next((entry for entry in self.shown[self._top :] if entry is not None), None)
        self.shown = self.line_filter.visible_lines(self.book.lines)
        self.matches = (
            sum(map(self.line_filter.finds, self.book.lines)) if self.line_filter.pattern else 0
        )
        if not self.follow:
            self._top = position_of(self.shown, anchor)
        self.draw()

    def draw(self) -> None:
        """Paint the visible lines."""
        if not self.size.width:
            return
        style = replace(self.style_of, names=names_width(self.book.lines, self.size.width))
        if self.follow:
            self._top = self._last_top(style)
        self._top = max(0, min(self._top, self._last_top(style)))
        painted: list[Line] = []
        for entry in self.shown[self._top :]:
            painted += self._rows(entry, style)
            if len(painted) >= self.page:
                break
        if not self.book.lines:
            empty = "no log lines; what tasks print or log appears here"
            painted = centered(empty, self.size.width, self.page)
        # At the end, the newest line is completely visible, and the first one may be cut.
        self.paint(
            painted[-self.page :] if self._top >= self._last_top(style) else painted[: self.page]
        )
        self.post_message(self.Moved())

    def _rows(self, entry: LogLine | None, style: Style) -> list[Line]:
        rows = style.line(entry, self.size.width)
        if self.wrap:
            rows = [piece for line in rows for piece in wrap_line(line, self.size.width)]
        elif self._left:
            rows = [replace(line, spans=cut(line.spans, self._left)) for line in rows]
        if self.line_filter.pattern and entry is not None:
            rows = [highlight_matches(line, self.line_filter.pattern) for line in rows]
        rows = [cut_off(line, self.size.width) for line in rows]
        if entry is not None and entry is self.hit:
            rows = [replace(line, over="cursor") for line in rows]
        return rows

    def _last_top(self, style: Style) -> int:
        """Return the first line of the last page."""
        room = self.page
        at = len(self.shown)
        while at > 0 and room > 0:
            at -= 1
            room -= len(self._rows(self.shown[at], style)) if self.wrap or style.pretty else 1
        return at

    def move(self, step: int) -> None:
        """Scroll; scrolling up stops following."""
        if step < 0:
            self.follow = False
        self._top += step
        self.draw()

    def edge(self, side: int) -> None:
        """Go to the beginning, or to the end and follow new lines."""
        self.follow = side > 0
        self._top = 0
        self.draw()

    def shift(self, step: int) -> None:
        """Scroll to the side."""
        self._left = max(0, self._left + step)
        self.draw()

    def find(self, step: int) -> bool:
        """Go to the next (-1: previous) matching line, wrapping around.

        Return whether there is one.
        """
        count = len(self.shown)
        start = self._start(step)
        for distance in range(1, count + 1):
            at = (start + distance * step) % count
            entry = self.shown[at]
            if entry is not None and self.line_filter.finds(entry):
                self._go_to(at)
                return True
        return False

    def back_to(self, pattern: re.Pattern[str]) -> bool:
        """Go to the previous line that matches a pattern; return whether there is one.

        The lines before it are visible.
        """
        known = [n for n, other in enumerate(self.shown) if other is self.hit and other is not None]
        begin = known[0] if known else len(self.shown)
        for at in range(begin - 1, -1, -1):
            entry = self.shown[at]
            if entry is not None and pattern.search(entry.text):
                self.hit = entry
                self.follow = False
                self._stand_on(at)
                return True
        return False

    def _stand_on(self, at: int) -> None:
        self._search_position = None if self.size.height else at
        self._top = max(0, at - 2 * self.page // 3)
        self.draw()

    def _start(self, step: int) -> int:
        if self.hit is not None and any(entry is self.hit for entry in self.shown):
            return next(n for n, entry in enumerate(self.shown) if entry is self.hit)
        # While following, search from the newest line; otherwise from the top of the page.
        return len(self.shown) if self.follow and step < 0 else self._top - (step > 0)

    def _go_to(self, at: int) -> None:
        self.hit = self.shown[at]
        self.follow = False
        if not self._top <= at < self._top + self.page - 1:
            self._top = max(0, at - self.page // 3)
        self.draw()

    def lines_up_to_page_end(self) -> list[LogLine]:
        """Return the lines from the bottom of the page back to the oldest."""
        end = len(self.shown) if self.follow else self._top + self.page
        return [entry for entry in reversed(self.shown[:end]) if entry is not None]

    def text(self) -> str:
        """Return the lines that match the filter as plain text."""
        style = replace(self.style_of, names=names_width(self.book.lines, 200))
        rows = [row for entry in self.shown for row in style.line(entry, 40)]
        return "".join(f"{row.text.rstrip()}\n" for row in rows)

    def on_resize(self) -> None:
        """Lay out for the new size."""
        if self._search_position is None:
            self.draw()
        else:
            self._stand_on(self._search_position)
