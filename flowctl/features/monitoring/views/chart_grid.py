"""A dashboard that fills the screen with charts, of which one is selected."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from textual.geometry import Region

from flowctl.features.monitoring.text import stats
from flowctl.output.render.basics.boxes import centered
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.core.actions import Action, Binder, Group, on
from flowctl.tui.core.dashboard import Dashboard, Sheet, Tile, columns, rows
from flowctl.tui.core.view_history import ViewLocation

_MOST = 30
"""The maximum number of visible charts."""


class ChartGrid(Dashboard):
    """Charts in rows that scroll. A subclass reads them, and passes them to `show_charts`."""

    scopes = frozenset({"dashboard", "panel", "grid"})
    empty = ""
    """The text without any chart."""

    def __init__(self, location: ViewLocation, minutes: float, *others: Tile) -> None:
        super().__init__(location)
        self.charts: Sequence[stats.Titled] = ()
        self.cursor = self.first = 0
        """The selected chart, and the first visible one."""
        self.visible_count = 1
        self._columns = 1
        self._set_minutes(minutes)
        self._cells = list[Tile]()
        self._sheets = list[Sheet]()
        self._others = others
        self._add_cells(1)

    def _add_cells(self, total: int) -> None:
        """Create tiles when they are needed.

        Mounting them is most of the time that a view takes to open.
        """
        if new := range(len(self._cells), total):
            self._sheets += [Sheet(partial(self._content, n)) for n in new]
            self._cells += [Tile(str(n), self._sheets[n]) for n in new]
            self.set_tiles(*self._cells, *self._others)

    def paint_frame(self) -> None:
        """Bring the tiles, the layout and the frames up to date."""
        super().paint_frame()
        self._add_cells(min(len(self.charts), self.visible_count))

    def _set_minutes(self, minutes: float) -> None:
        self.minutes = minutes
        self.period = 5.0 if minutes <= 60 else 30.0

    def show_charts(self, charts: Sequence[stats.Titled]) -> None:
        """Show these charts; only those that changed are drawn again."""
        before = self.charts
        self.charts = charts
        self.select(self.cursor)
        for number, sheet in enumerate(self._sheets, self.first):
            if not charts or before[number : number + 1] != charts[number : number + 1]:
                sheet.draw()

    def _content(self, cell: int, width: int, height: int) -> list[Line]:
        if self.first + cell >= len(self.charts):
            return centered(self.empty if self.reading.at else "", width, height, Tone.DIM)
        chart = self.charts[self.first + cell].chart
        return stats.content(chart, width, height, ascii_only=self.main_screen.cockpit.ascii)

    def place_tiles(self, area: Region) -> Mapping[Tile, Region]:
        """Scroll to the selected chart, and fill the area with those around it."""
        number = max(1, len(self.charts))
        # `width`, `height`, `row` and `top` count charts, not characters.
        self._columns, height = stats.grid(number, area.width, area.height)
        width = self._columns
        before = (self.first, self.visible_count)
        height = max(1, min(height, _MOST // width))

        row = self.cursor // width
        top = min(
            max(self.first // width, row - height + 1), row, (number - 1) // width - height + 1
        )
        self.first = max(0, top) * width
        self.visible_count = min(_MOST, width * height)
        self.focused_name = str(self.cursor - self.first)

        left = min(self.visible_count, number - self.first)
        places = [
            place
            for n, strip in enumerate(rows(area, *[1.0] * height))
            for place in columns(strip, *[1.0] * min(width, left - n * width))
        ]

        for cell, (title, chart) in zip(self._cells, self.charts[self.first :], strict=False):
            cell.title = title
            cell.note = [Span(stats.span_text(chart, self.minutes), Tone.DIM)]
        if (more := number - self.first - left) and left <= len(self._cells):
            self._cells[left - 1].note = [Span(f"↓ {more} more", Tone.NOTE)]
        if not self.charts:
            self._cells[0].title = [Span("charts")]
            self._cells[0].note = ()

        if self.first != before[0] or self.visible_count > before[1]:
            self.call_later(self.scrolled)
        return dict(zip(self._cells, places, strict=False))

    def scrolled(self) -> None:
        """Draw the charts that are visible now."""
        for sheet in self._sheets:
            sheet.draw()

    def select(self, number: int) -> None:
        """Select a chart, or the nearest one."""
        self.cursor = max(0, min(number, len(self.charts) - 1))
        self.paint_frame()
        self.main_screen.repaint_bars()

    def focus_tile(self, tile: Tile) -> None:
        """Select the chart in a tile."""
        if tile in self._cells:
            self.select(self.first + self._cells.index(tile))

    def do_next_tile(self, step: int) -> None:
        """Select the next or the previous chart."""
        self.select((self.cursor + step) % max(1, len(self.charts)))

    def do_move(self, step: int) -> None:
        """Select the chart below or above."""
        self.select(max(self.cursor % self._columns, self.cursor + step * self._columns))

    def do_page(self, part: float) -> None:
        """Move by a part of the visible rows."""
        self.do_move(round(part * self.visible_count / self._columns) or (1 if part > 0 else -1))

    def do_edge(self, side: int) -> None:
        """Select the first chart (`side` is -1) or the last (1)."""
        self.select(side * len(self.charts))

    def search(self, text: str) -> None:
        """Select the first chart whose title contains a text."""
        matches = (n for n, chart in enumerate(self.charts) if text.lower() in chart.text.lower())
        self.select(next(matches, self.cursor) if text else self.cursor)

    def on_mouse_scroll_down(self) -> None:
        """Select the chart below."""
        self.do_move(1)

    def on_mouse_scroll_up(self) -> None:
        """Select the chart above."""
        self.do_move(-1)

    def do_span(self) -> None:
        """Select the next time range."""
        self._set_minutes(stats.SPANS[(stats.SPANS.index(self.minutes) + 1) % len(stats.SPANS)])
        self.read_again()

    def memory(self) -> dict[str, Any]:
        """Keep the time range and the selection."""
        return {**super().memory(), "minutes": self.minutes, "cursor": self.cursor}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore a state returned by `memory`."""
        super().recall(memory)
        self._set_minutes(memory.get("minutes", self.minutes))
        self.cursor = memory.get("cursor", 0)


_move = Binder(ChartGrid, Group.MOVE, "grid")

ACTIONS = (
    _move("charts.left", "left", "previous chart", lambda view: view.select(view.cursor - 1)),
    _move("charts.right", "right", "next chart", lambda view: view.select(view.cursor + 1)),
    Action(
        "stats.since",
        ("'",),
        "time range: 15m, 1h, 6h, 24h",
        Group.LOOK,
        "grid",
        handler=on(ChartGrid, ChartGrid.do_span),
    ),
)
