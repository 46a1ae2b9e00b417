"""The list of queues with their depths and rates."""

from collections.abc import Sequence

from flowctl.base.text.formatting import plural
from flowctl.features.monitoring.text.queue_rates import levels
from flowctl.features.monitoring.views import row_panels
from flowctl.output.presenters import wording
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.listing import Board, Row, board
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.detailed_list import DetailedList, RowPanel
from flowctl.tui.widgets.grid import Grid
lazy from flowctl.features.monitoring.services import queue_rates


class _QueueGrid(Grid):
    """Shows empty queues of dead letters only if they match a filter."""

    def arrange_rows(self) -> tuple[Row, ...]:
        """Return the rows that match the filter, in order."""
        rows = super().arrange_rows()
        return rows if self.filter.text else tuple(row for row in rows if not _is_omitted(row))


def _is_omitted(row: Row) -> bool:
    return (row.document["role"], row.document["waiting"]) == ("dead", 0)


class Queues(DetailedList):
    """A row for each queue, the most urgent first."""

    kind = "queue"

    def make_grid(self) -> Grid:
        """Create the widget that shows the rows."""
        return _QueueGrid()

    def panels(self) -> Sequence[RowPanel]:
        """Return the charts, tags and details of the selected queue."""
        return row_panels.charts_panel(self, self.row_target), *row_panels.OF_QUEUE

    def reader(self) -> Read:
        """Read the queues with their rates."""
        network = self.selection().network
        return lambda control: _read(control, network)

    def heading(self) -> list[Span]:
        """Show the number of queues, and why values are missing."""
        spans = super().heading()
        if not (self.grid.filter.text or self.grid.faults):
            spans[0] = Span(plural(len(self.grid.rows), self.kind), Tone.STRONG)
        why = self.grid.board.footer
        return [*spans, Span(f"  {why}", Tone.BAD)] if why else spans


def _read(control: Control, network: str) -> Board:
    table = levels(queue_rates.list_rates(control, network), control.clock.now())
    return board(wording.table(control, table, network))
