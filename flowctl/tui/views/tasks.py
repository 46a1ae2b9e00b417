"""The table of tasks with their figures, those that cause trouble first."""

from __future__ import annotations

from flowctl.presenters.task_loads import TaskTable
from flowctl.render.basics.listing import Row, board
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewPlace


class Tasks(ListView):
    """A row for each task; its keys are those of its socket."""

    word, also = "tasks", ()
    words = "Tasks: rate, failures, durations, waiting calls, share of the time"
    kind = "task"
    shell = "top tasks"
    period = 2.0

    def reader(self) -> Read:
        """Read the tasks with their figures."""
        table = TaskTable(self.selection().network)
        return lambda control: board(table.read(control))

    def row_target(self, row: Row) -> Target:
        """Return the socket of a task."""
        return Target("socket", row.name, row.network, row.document)

    def do_open(self, word: str) -> None:
        """Open a view about the selected task; of the failures, only its own."""
        target = self.target()
        if word == "errors" and target:
            place = ViewPlace(word, Target("network", target.network), target.name)
            self.main_screen.navigation.go(place, inside=True)
        else:
            super().do_open(word)
