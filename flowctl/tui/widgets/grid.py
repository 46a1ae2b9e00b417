"""The widget of listings: cursor, marks, order and filter; the cursor stays on its object."""

from collections.abc import Callable, Mapping, Sequence

from textual import events

from flowctl.output.render.basics.boxes import centered
from flowctl.output.render.basics.filters import EVERYTHING, Filter
from flowctl.output.render.basics.lines import Line, Span
from flowctl.output.render.basics.listing import (
    Board,
    ColumnSlot,
    Row,
    SortOrder,
    arrange,
    fit,
    follow,
    order_by,
    place_cells,
    widths,
)
from flowctl.output.render.basics.tones import Tone
from flowctl.tui.widgets.canvas import Scrollable


class Grid(Scrollable):
    """The rows of a listing below their column titles."""

    title_lines = 1

    def __init__(self) -> None:
        super().__init__()
        self.board = Board("")
        self.rows: tuple[Row, ...] = ()
        """The rows of `board` that match the filter, in order."""

        self.order = SortOrder()
        self.filter: Filter = EVERYTHING
        self.wide = self.faults = self.stale = False
        """Whether all columns are shown, only rows with problems, and outdated data (dimmed)."""

        self.at = self.top = 0
        """The indexes in `rows` of the cursor and of the first row on the screen."""
        self.marks: dict[str, Row] = {}
        """By key; a marked row may be hidden by the filter."""
        self.chips: Mapping[str, tuple[str, str]] = {}
        """Key of a row to (key of a column, text) that is staged and not applied."""
        self.remembered = ""
        """Key of a row that the cursor moves to as soon as it exists."""

        self.empty_reason: Callable[[], str] = lambda: ""
        """Returns why there are no rows."""
        self._widths: dict[str, int] = {}
        self._slots: list[ColumnSlot] = []

    @property
    def row(self) -> Row | None:
        """The row under the cursor."""
        return self.rows[self.at] if self.at < len(self.rows) else None

    @property
    def key(self) -> str:
        """The key of the row that the cursor is on, or will move to; empty if there is none."""
        return self.remembered or (self.row.key if self.row else "")

    @property
    def page(self) -> int:
        """The number of rows that fit."""
        return max(1, self.size.height - self.title_lines)

    @property
    def extent(self) -> tuple[int, int]:
        """The first visible row and the number of rows."""
        return self.top, len(self.rows)

    def set_board(self, board: Board, *, stale: bool = False) -> None:
        """Show new data."""
        if board.kind != self.board.kind or board.columns != self.board.columns:
            self._widths = {}
        self.board = board
        self.stale = stale
        if self.marks:
            present = {row.key: row for row in board.rows}
            self.marks = {key: present[key] for key in self.marks if key in present}
        self.apply_filter()

    def apply_filter(self) -> None:
        """Sort and filter again; keep the cursor on its object."""
        before = [row.key for row in self.rows]
        here = self.row.key if self.row else ""
        self.rows = self.arrange_rows()
        after = [row.key for row in self.rows]
        if self.remembered and self.remembered in after:
            self.at = after.index(self.remembered)
            self.remembered = ""
        else:
            self.at = follow(before, here, after)
        self.draw()

    def arrange_rows(self) -> tuple[Row, ...]:
        """Return the rows that match the filter, in order."""
        return arrange(self.board, self.filter, self.order, faults=self.faults)

    def draw(self) -> None:
        """Paint the visible rows."""
        self.at = max(0, min(self.at, len(self.rows) - 1))
        self.top = max(0, min(self.top, self.at, len(self.rows) - self.page))
        self.top = max(self.top, self.at - self.page + 1)
        if self.size.width:
            self.paint_rows(self.rows[self.top : self.top + self.page])
        self.post_message(self.Moved())

    def paint_rows(self, visible: Sequence[Row]) -> None:
        """Paint rows in the columns that fit, below their titles."""
        self._widths = widths(self.board, visible, self._widths)
        room = self.size.width - 1
        slots = fit(self.board, self._widths, room, wide=self.wide, shown=self.rows)
        self._slots = slots
        rows = [self._line(row, slots) for row in visible] or self._empty_lines()
        self.paint([self._titles(slots), *rows])

    def _empty_lines(self) -> list[Line]:
        """Return the lines for an empty listing; before the first data there are none."""
        width, _ = self.size
        return centered(self.empty_reason(), width, self.page) if self.board.kind else []

    def _titles(self, slots: list[ColumnSlot]) -> Line:
        shown = []
        for slot in slots:
            column = self.board.columns[slot.index]
            title = column.title
            if column.key and column.key == self.order.column:
                title += "▼" if self.order.reverse else "▲"
            shown.append(title)
        return Line((Span(" "), *place_cells(slots, shown, [Tone.TITLE] * len(slots))))

    def _line(self, row: Row, slots: list[ColumnSlot]) -> Line:
        cells = [row.cells[slot.index] for slot in slots]
        tones = [row.tones[slot.index] for slot in slots]
        if chip := self.chips.get(row.key):
            keys = [self.board.columns[slot.index].key for slot in slots]
            if chip[0] in keys:
                at = keys.index(chip[0])
                cells[at] = chip[1]
                tones[at] = Tone.CHIP
        return self.decorated(row, place_cells(slots, cells, tones))

    def decorated(self, row: Row, spans: Sequence[Span]) -> Line:
        """Return the line of a row with its mark and the cursor."""
        marked = row.key in self.marks
        over = "stale" if self.stale else ""
        if row is self.row:
            over = "cursor"
        elif marked:
            over = "marked"
        mark = Span("*" if marked else " ", Tone.WARN)
        return Line((mark, *spans), over)

    def move(self, step: int) -> None:
        """Move the cursor; it stays within the rows."""
        self.at = max(0, min(self.at + step, len(self.rows) - 1))
        self.remembered = ""
        self.draw()

    def mark(self, rows: tuple[Row, ...] | None = None) -> None:
        """Mark these rows, or toggle the one under the cursor and move down."""
        if rows is not None:
            self.marks |= {row.key: row for row in rows}
        elif self.row is not None:
            if self.marks.pop(self.row.key, None) is None:
                self.marks[self.row.key] = self.row
            self.at = self.at + 1
            self.remembered = ""
        self.draw()

    def mark_range(self) -> None:
        """Mark from the nearest marked row above (or below) to the cursor."""
        marked = [n for n, row in enumerate(self.rows) if row.key in self.marks]
        above = [n for n in marked if n < self.at]
        start = above[-1] if above else next((n for n in marked if n > self.at), self.at)
        first = min(start, self.at)
        last = max(start, self.at)
        self.mark(self.rows[first : last + 1])

    def unmark(self, rows: list[Row] | None = None) -> None:
        """Unmark these rows, or all."""
        for row in list(self.marks.values()) if rows is None else rows:
            del self.marks[row.key]
        self.draw()

    def selected_rows(self) -> list[Row]:
        """Return the selection: the visible marked rows, or without marks that under the cursor.

        It is empty if the filter hides all marked rows, because the cursor is then on another one.
        """
        if self.marks:
            return [row for row in self.rows if row.key in self.marks]
        return [self.row] if self.row else []

    def hidden_marks(self) -> list[Row]:
        """Return the marked rows that the filter hides."""
        shown = {row.key for row in self.rows}
        return [row for key, row in self.marks.items() if key not in shown]

    def on_resize(self) -> None:
        """Fit the columns into the new width."""
        self._widths = {}
        self.draw()

    def on_click(self, event: events.Click) -> None:
        """Select the clicked row; open it after a double click.

        A click on a title sorts, and another reverses the order.
        """
        row = event.y - self.title_lines
        if row < 0:
            self.sort_at(event.x - 1)
        elif row < self.page and self.top + row < len(self.rows):
            self.move(self.top + row - self.at)
            if event.chain == 2:
                self.post_message(self.Opened())

    def sort(self, order: SortOrder) -> None:
        """Change the order, and move to the first row."""
        self.order = order
        self.apply_filter()
        self.move(-self.at)

    def sort_at(self, x: int) -> None:
        """Sort by the column at a position."""
        for slot in reversed(self._slots):
            if x >= slot.x:
                self.sort(order_by(self.board.columns, slot.key, self.order))
                return
