"""Base class of lists with panels about the selected row below them.

A panel reads only while it is visible, and only after the cursor has rested on a row.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from textual.geometry import Region
from textual.timer import Timer

from flowctl.output.render.basics.boxes import centered
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.listing import Row
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.dashboard import PAUSE, Dashboard, Sheet, Tile, columns, rows
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.tile_reads import TileFeed
from flowctl.tui.core.view_history import ViewLocation
from flowctl.tui.widgets.textual_internals import call_after

_WIDE = 120
"""The width from which the first panel is beside the others, instead of above them."""
_LEAST_LIST = 5
_LEAST_PANEL = 6
"""Lines, with the frame."""


class RowPanel(NamedTuple):
    """A panel about the selected row. Panels with the same `reader` share its data."""

    name: str
    reader: Callable[[Row], Read]
    lines: Callable[[Any, int, int], Sequence[Line]] = lambda lines, _width, _height: lines
    """Returns the content for the data, a width and a height; by default, the data is lines."""
    note: Callable[[Any], str] = lambda _value: ""
    """Returns the text at the right end of the frame."""
    every: int = 2
    """The least number of readings of the list between two reads."""


class DetailedList(ListView, Dashboard):
    """Its first tile is the list, and the others are its `panels`."""

    scopes = ListView.scopes | {"dashboard"}

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self._panels = {
            Tile(panel.name, Sheet(partial(self._content, panel))): panel for panel in self.panels()
        }
        self._feeds = {
            panel.reader: TileFeed(
                partial(self._panel_reader, panel), self.draw_panels, panel.every
            )
            for panel in self._panels.values()
        }
        self._selected: Row | None = None
        self._pause: Timer | None = None
        self.set_tiles(Tile(self.view_name, self.grid, indent=1), *self._panels)

    def panels(self) -> Sequence[RowPanel]:
        """Return the panels; the first has the most room, and a fourth shares it."""
        return ()

    def table_rows(self) -> int:
        """Return the rows of the first panel if it is a table, which needs the whole width."""
        return 0

    def place_tiles(self, area: Region) -> Mapping[Tile, Region]:
        """Give the list the lines that it needs, up to its share, and the panels the rest."""
        listed, first, *others = self.tiles
        share = int(area.height * (0.4 if others else 0.7))
        needed = max(_LEAST_LIST, min(len(self.grid.rows) + 3, share))
        top, rest = rows(area, needed, 1.0)
        if self.has_neighbour or not self.grid.rows or rest.height < _LEAST_PANEL:
            return {listed: area}
        if rest.height < 2 * _LEAST_PANEL or not others:
            return {listed: top, **dict.fromkeys(self._panels, rest)}

        second, third, *fourth = others
        if area.width >= _WIDE and not self.table_rows():
            large, small = columns(rest, 1.2, 1.0)
            large, below = rows(large, 1.3, 1.0) if fourth else (large, large)
            upper, lower = rows(small, 1.0, 1.0)
        else:
            table_height = min(self.table_rows() + 4, rest.height // 2)
            large, small = rows(rest, table_height if self.table_rows() else 1.2, 1.0)
            upper, lower = columns(small, 1.0, 1.0)
            below = large
        return {listed: top, first: large, second: upper, third: lower} | dict.fromkeys(
            fourth, below
        )

    def _panel_reader(self, panel: RowPanel) -> Read:
        assert self._selected is not None
        return panel.reader(self._selected)

    def _content(self, panel: RowPanel, width: int, height: int) -> Sequence[Line]:
        feed = self._feeds[panel.reader]
        if feed.error:
            return centered(feed.error.message, width, height, Tone.BAD)
        if feed.value is None:
            return centered("not on record", width, height) if feed.is_known else []
        return panel.lines(feed.value, width, height)

    def draw_panels(self) -> None:
        """Paint the panels and their frames."""
        for tile, panel in self._panels.items():
            value = self._feeds[panel.reader].value
            note = "" if value is None else panel.note(value)
            tile.note = [Span(note, Tone.DIM)] if note else []

        for tile in self.tiles[1:]:
            assert isinstance(tile.body, Sheet)
            tile.body.draw()
        self.draw_frames()

    def display_reading(self) -> None:
        """Show the rows, and let the panels read if their data is due."""
        super().display_reading()
        self._poll(ticks=1)

    def tiles_changed(self) -> None:
        """Fill the panels that have become visible."""
        self.draw_panels()
        self._poll()

    def paint_frame(self) -> None:
        """Follow the cursor; called whenever it, or anything else here, may have changed."""
        if not self.frame.is_attached:
            return
        before, self._selected = self._selected, self.grid.row
        if (before and before.key) != (self._selected and self._selected.key):
            self._start_over(pause=PAUSE if before else 0.0)

        self.tiles[0].title, self.tiles[0].note = self.title_and_note()
        super().paint_frame()

    def _start_over(self, pause: float) -> None:
        """Empty the panels, so that they never show another row than the selected one."""
        for feed in self._feeds.values():
            feed.reset()
        for tile in self.tiles[1:]:
            tile.body.edge(-1)
        self.draw_panels()

        if self._pause:
            self._pause.stop()
        self._pause = call_after(self, pause, self._end_pause) if pause else None
        self._poll()

    def _end_pause(self) -> None:
        self._pause = None
        self._poll()

    def _poll(self, ticks: int = 0) -> None:
        if self._selected and not (self._pause or self.grid.stale):
            visible = (panel for tile, panel in self._panels.items() if tile in self.shown)
            for reader in {panel.reader for panel in visible}:
                self._feeds[reader].poll(self, self._selected.document, ticks=ticks)

    def do_refresh(self) -> None:
        """Read the list again, and then the panels."""
        super().do_refresh()
        for feed in self._feeds.values():
            feed.expire()

    def clear(self) -> bool:
        """Show all panels again, or else drop the filter or the marks."""
        return Dashboard.clear(self) or super().clear()
