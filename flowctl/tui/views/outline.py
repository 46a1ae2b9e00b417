"""A widget with sections of lines, some of which are links; the cursor moves from link to link."""

from __future__ import annotations

from collections.abc import Sequence

from textual import events

from flowctl.render.basics.lines import Line
from flowctl.render.basics.listing import follow
from flowctl.render.cluster.overview import Item
from flowctl.tui.widgets.canvas import Scrollable


class Outline(Scrollable):
    """A list of items with the cursor on a link."""

    def __init__(self) -> None:
        super().__init__()
        self.items: Sequence[Item] = ()
        self.at = self.top = 0
        """`at`: index of the selected link; `top`: first visible line."""
        self.stale = False
        self.remembered = ""
        """Key of an item that the cursor moves to as soon as it exists."""

    @property
    def stops(self) -> list[int]:
        """The indexes of the links."""
        return [n for n, item in enumerate(self.items) if item.leads]

    @property
    def item(self) -> Item | None:
        """The item under the cursor."""
        stops = self.stops
        return self.items[stops[self.at]] if self.at < len(stops) else None

    @property
    def key(self) -> str:
        """The key of the item that the cursor is on, or will move to; empty if there is none."""
        return self.remembered or (self.item.key if self.item else "")

    @property
    def goes_on(self) -> bool:
        """Whether there are more lines below the visible ones."""
        return self.top + self.size.height < len(self.items)

    def set_items(self, items: Sequence[Item], *, stale: bool = False) -> None:
        """Show new items; keep the cursor on the same one."""
        before = [item.key for item in self.items if item.leads]
        after = [item.key for item in items if item.leads]
        if self.remembered in after:
            self.at, self.remembered = after.index(self.remembered), ""
        else:
            self.at = follow(before, self.item.key if self.item else "", after)
        self.items, self.stale = items, stale
        self.draw()

    def draw(self) -> None:
        """Paint the visible lines, which include the cursor, and all lines above the first link if it is selected."""
        stops, room = self.stops, self.page
        self.at = max(0, min(self.at, len(stops) - 1))
        here = stops[self.at] if stops else 0
        self.top = 0 if self.at == 0 else min(self.top, here)
        self.top = max(self.top, here - room + 1)
        self.top = max(0, min(self.top, len(self.items) - room))
        self.paint(
            [self._line(n, here) for n in range(self.top, min(len(self.items), self.top + room))]
        )
        self.post_message(self.Moved())

    def _line(self, number: int, here: int) -> Line:
        item = self.items[number]
        under = number == here and item.leads
        return Line(item.line.spans, "cursor" if under else "stale" * self.stale)

    def move(self, step: int) -> None:
        """Move the cursor by `step` links."""
        self.at, self.remembered = self.at + step, ""
        self.draw()

    def move_to_fault(self, step: int) -> bool:
        """Move the cursor to the next problem; return whether there is one."""
        stops = self.stops
        for distance in range(1, len(stops) + 1):
            found = (self.at + distance * step) % len(stops)
            if self.items[stops[found]].is_fault:
                self.move(found - self.at)
                return True
        return False

    def move_lines(self, step: int) -> None:
        """Move the cursor by approximately `step` lines."""
        stops = self.stops
        if not stops:
            return
        position = stops[min(self.at, len(stops) - 1)] + step
        near = min(range(len(stops)), key=lambda n: abs(stops[n] - position))
        self.move(near - self.at)

    def on_resize(self) -> None:
        """Repaint for the new size."""
        self.draw()

    def on_click(self, event: events.Click) -> None:
        """Select the clicked link; open it after a double click."""
        if self.top + event.y in self.stops:
            self.move(self.stops.index(self.top + event.y) - self.at)
            if event.chain == 2:
                self.post_message(self.Opened())
