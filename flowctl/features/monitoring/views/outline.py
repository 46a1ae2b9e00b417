"""A widget with a list whose lines may be links; the cursor moves from link to link."""

from collections.abc import Callable, Sequence

from textual import events

from flowctl.features.monitoring.text.overview import Item
from flowctl.output.render.basics.lines import Line, line, wrap_words
from flowctl.output.render.basics.listing import follow
from flowctl.output.render.basics.text_width import size
from flowctl.tui.widgets.canvas import Scrollable

_HIDDEN = 80
"""The width of the items while the widget has none."""


class Outline(Scrollable):
    """The wrapped items that `content` returns for a width.

    The free lines show what `below` returns.
    """

    def __init__(
        self, content: Callable[[int], Sequence[Item]], below: Callable[[int, int], Sequence[Line]]
    ) -> None:
        super().__init__()
        self._content = content
        self._below = below
        self.links: list[Item] = []
        self._rows: list[tuple[Item, Line]] = []
        self._width = 0
        self.at = self.top = 0
        """`at`: index of the selected link; `top`: first visible line."""
        self.remembered = ""
        """Key of an item that the cursor moves to as soon as it exists."""
        self._is_stale = self._is_active = False

    @property
    def item(self) -> Item | None:
        """The item under the cursor."""
        return self.links[self.at] if self.at < len(self.links) else None

    @property
    def key(self) -> str:
        """The key of the item that the cursor is on, or will move to; empty if there is none."""
        return self.remembered or (self.item.key if self.item else "")

    @property
    def extent(self) -> tuple[int, int]:
        """The first visible line and the number of all lines."""
        return self.top, len(self._rows)

    def rows_needed(self, width: int) -> int:
        """Return the number of lines that the items take in a width."""
        if width == self._width:
            return max(1, len(self._rows))
        return max(1, sum(len(_wrapped(item.line, width)) for item in self._content(width)))

    def update(self, *, stale: bool) -> None:
        """Show the present items; keep the cursor on the same one."""
        width = self._width = self.size.width or _HIDDEN
        items = self._content(width)
        before = [item.key for item in self.links]
        here = self.item.key if self.item else ""
        self.links = [item for item in items if item.leads]
        after = [item.key for item in self.links]
        if self.remembered in after:
            self.at = after.index(self.remembered)
            self.remembered = ""
        else:
            self.at = follow(before, here, after)
        self._rows = [(item, row) for item in items for row in _wrapped(item.line, width)]
        self._is_stale = stale
        self.draw()

    def set_active(self, *, active: bool) -> None:
        """Show or hide the cursor."""
        if active != self._is_active:
            self._is_active = active
            self.draw()

    def draw(self) -> None:
        """Paint the visible lines, which include the selected item."""
        self.at = max(0, min(self.at, len(self.links) - 1))
        width, room = self.size
        chosen = self.item
        if not (width and self.display):
            return
        chosen_rows = [n for n, (item, _) in enumerate(self._rows) if item is chosen] or [0]
        self.top = max(
            0,
            min(max(self.top, chosen_rows[-1] - room + 1), chosen_rows[0], len(self._rows) - room),
        )
        cursor = chosen if self._is_active else None
        style = "stale" if self._is_stale else ""
        lines = [
            Line(row.spans, "cursor" if item is cursor else style)
            for item, row in self._rows[self.top : self.top + room]
        ]
        self.paint([*lines, *self._below(width, room - len(lines))])

    def move(self, step: int) -> None:
        """Move the cursor by `step` links."""
        self.at = self.at + step
        self.remembered = ""
        self.draw()
        self.post_message(self.Moved())

    def on_resize(self) -> None:
        """Lay the items out for the new size."""
        self.update(stale=self._is_stale)

    def on_click(self, event: events.Click) -> None:
        """Select the clicked link; open it after a double click."""
        for item, _ in self._rows[self.top + event.y :][:1]:
            if item.leads:
                self.move(self.links.index(item) - self.at)
                if event.chain == 2:
                    self.post_message(self.Opened())


def _wrapped(whole: Line, width: int) -> list[Line]:
    """Return a line in pieces; the further ones are indented."""
    if size(whole.text.rstrip()) <= width:
        return [whole]
    first, *rest = wrap_words(whole, max(8, width - 2))
    return [first, *(line("  ", *row.spans) for row in rest)]
