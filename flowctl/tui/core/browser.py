"""Base class of views with a list on the left, and panels about its selected row beside it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from textual.geometry import Region

from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.listing import filter_for
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.dashboard import Dashboard, Sheet, Tile, columns, rows
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.grid import Grid

_NARROW = 110
"""Below this width, the summary is beside the list, and the texts are under both."""


class Browser(Dashboard):
    """Its tiles are the list, a summary, and texts as tabs."""

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.grid = Grid()
        self._selected = ""

    def place_tiles(self, area: Region) -> Mapping[Tile, Region]:
        """Put the texts to the right of list and summary, or below them."""
        if area.width < _NARROW:
            top, rest = rows(area, 1.0, 1.2)
            first, second = columns(top, 1.5, 1.0)
        else:
            left, rest = columns(area, 1.0, 1.1)
            first, second = rows(left, 1.2, 1.0)
        listed, summary, *texts = self.tiles
        return {listed: first, summary: second, **dict.fromkeys(texts, rest)}

    def selection_changed(self) -> None:
        """React to another selected row."""

    def draw(self) -> None:
        """Paint the panels for the selected row."""
        is_other = self._selected != self.grid.key
        self._selected = self.grid.key
        for tile in self.tiles:
            if isinstance(tile.body, Sheet):
                tile.body.top = 0 if is_other else tile.body.top
                tile.body.draw()
        text = self.grid.filter.text
        count = Span(str(len(self.grid.rows) or ""), Tone.DIM)
        self.tiles[0].note = [Span(f"/{text}", Tone.MATCH), Span(" "), count] if text else [count]
        if note := self.grid.filter.note:
            self.tiles[0].note = [Span(note, Tone.WARN)]
        self.paint_frame()
        if is_other:
            self.selection_changed()

    def on_scrollable_moved(self) -> None:
        """Follow the cursor."""
        self.draw()

    def search_start(self) -> str:
        """Return the present filter."""
        return self.grid.filter.text

    def search(self, text: str) -> None:
        """Filter the list."""
        self.grid.filter = filter_for(self.grid.board, text)
        self.grid.apply_filter()
        self.draw()

    def clear(self) -> bool:
        """Show all panels again, or drop the filter."""
        if super().clear():
            return True
        was_filtered = bool(self.grid.filter.text)
        self.search("")
        return was_filtered

    def memory(self) -> dict[str, Any]:
        """Keep the cursor, too."""
        return {**super().memory(), "key": self.grid.key}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        super().recall(memory)
        self.grid.remembered = memory.get("key", "")
