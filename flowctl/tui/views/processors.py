"""The list of processors; + and - change their concurrency."""

from __future__ import annotations

from typing import Any

from flowctl.tui.core.listview import ListView


class Processors(ListView):
    """A row for each processor."""

    view_name = "processors"
    aliases = ()
    summary = "Processors: desired and running concurrency, errors"
    key = "^"
    kind = "processor"

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the rows with their staged changes."""
        self.main_screen.stage.reconcile(self.row_target(row) for row in value.rows)
        super().show(value, stale=stale)

    def staged_changed(self) -> None:
        """Show staged changes in the rows."""
        staged = {row.key: self.main_screen.stage.of(row.key) for row in self.grid.board.rows}
        self.grid.chips = {
            key: ("concurrency", change.text) for key, change in staged.items() if change
        }
        self.grid.draw()
