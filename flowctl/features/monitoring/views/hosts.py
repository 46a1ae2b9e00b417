"""The list of hosts with their resources; Enter opens the workers of a host."""

from collections.abc import Sequence

from flowctl.base.text.formatting import plural
from flowctl.features.monitoring.pages.hosts import read_host_table
from flowctl.features.monitoring.views import row_panels
from flowctl.model.states import GONE
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.listing import Board, board, in_order
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.detailed_list import DetailedList, RowPanel

_WITH_SERVERS = (
    *("name", "status", "cpu_percent", "memory_percent", "disk_percent"),
    *("postgres", "rabbitmq", "scheduler", "backup_at"),
)
"""The first columns if hosts carry servers; narrow screens then omit load and activity."""


class HostsView(DetailedList):
    """A row for each host."""

    empty_text = "no agents; start one with `flowctl up -d` or `flowctl host install HOST`"
    kind = "agent"
    period = 2.0

    def panels(self) -> Sequence[RowPanel]:
        """Return the executors, details and charts of the selected host."""
        return *row_panels.OF_HOST, row_panels.charts_panel(self, self.row_target)

    def table_rows(self) -> int:
        """Return the most executors of a host."""
        return max(1, *(int(row.document["given"]) for row in self.grid.rows))

    def reader(self) -> Read:
        """Read the hosts with their recent metrics."""
        return self._read

    def _read(self, control: Control) -> Board:
        table = read_host_table(control)
        has_servers = any(row["postgres"] or row["rabbitmq"] for row in table.items)
        return board(in_order(table, _WITH_SERVERS) if has_servers else table)

    def heading(self) -> list[Span]:
        """Show the number of hosts and used slots."""
        spans = super().heading()
        rows = [row.document for row in self.grid.board.rows]
        if rows:
            spans[0] = Span(plural(len(rows), "host"), Tone.STRONG)
            rows = [row for row in rows if row["status"] not in GONE]
            given, slots = (sum(int(row[key]) for row in rows) for key in ("given", "slots"))
            spans.append(Span(f"  {given} of {plural(slots, 'slot')} in use", Tone.DIM))
        if elsewhere := self.grid.board.footer:
            spans.append(Span(f"  {elsewhere}", Tone.DIM))
        return spans

    def command(self) -> str:
        """Return the listing as a command."""
        return "flowctl top hosts"
