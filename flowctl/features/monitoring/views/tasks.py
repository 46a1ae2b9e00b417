"""The table of tasks with their figures, those that cause trouble first."""

import re
from collections.abc import Sequence
from dataclasses import replace

from flowctl.features.monitoring.pages.task_loads import TaskTable
from flowctl.features.monitoring.views import row_panels
from flowctl.output.presenters import wording
from flowctl.output.render.basics.lines import Span
from flowctl.output.render.basics.listing import Board, Row, board
from flowctl.output.render.basics.tones import Tone
from flowctl.portable.tasks.application_names import is_for_other_tasks
from flowctl.services.control import Control
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.detailed_list import DetailedList, RowPanel
from flowctl.tui.core.listview import with_task_names
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
lazy from flowctl.services.networks import task_names

_PERIOD = "CPU time and peak MEM of the last 5m"
_ROOMY = 120
_LONG_NAME = 24
"""Cells above which a name is cut on a screen of 80 columns."""


def shared_beginning(names: Sequence[str]) -> str:
    """Return the processor and module that all names of tasks begin with, if some are long.

    >>> names = ["celery.shop-tasks-send_sms", "celery.shop-tasks-send_mail", "celery.other-tasks"]
    >>> shared_beginning(names)
    'celery.shop-tasks-'
    >>> shared_beginning(["tasks.price", "tasks.bill"])
    ''
    """
    declared = [name for name in names if not is_for_other_tasks(name)]
    if len(declared) < 2 or max(map(len, declared)) <= _LONG_NAME:
        return ""
    beginnings = [declared[0][: match.end()] for match in re.finditer(r"[.-]", declared[0])]
    shared = [text for text in beginnings if all(name.startswith(text) for name in declared)]
    return shared[-1] if shared else ""


def _with_short_names(whole: Board) -> Board:
    """Return the table without the shared beginning of the names, so their ends stay readable."""
    beginning = shared_beginning([row.cells[0] for row in whole.rows])
    rows = [
        replace(row, cells=(row.cells[0].removeprefix(beginning), *row.cells[1:]))
        for row in whole.rows
    ]
    return replace(whole, rows=tuple(rows))


class Tasks(DetailedList):
    """A row for each task; its keys are those of its socket."""

    kind = "task"
    shell_command = "top tasks"
    period = 2.0

    def panels(self) -> Sequence[RowPanel]:
        """Return the charts, calls and failures of the selected task."""
        return row_panels.charts_panel(self, self.row_target), *row_panels.OF_TASK

    def reader(self) -> Read:
        """Read the tasks with their figures."""
        network = self.selection().network
        table = TaskTable(network)

        def read(control: Control) -> Board:
            names = task_names.short_names(control, network)
            tasks = wording.table(control, table.read(control), network)
            return _with_short_names(with_task_names(board(tasks), names))

        return read

    def heading(self) -> list[Span]:
        """Add the period of the figures, or what `~` means."""
        note = self.grid.board.footer or (_PERIOD if self.size.width >= _ROOMY else "")
        return [*super().heading(), Span(note and f"  {note}", Tone.DIM)]

    def row_target(self, row: Row) -> Target:
        """Return the socket of a task."""
        return Target("socket", row.name, row.network, row.document)

    def do_enter(self) -> None:
        """Apply a staged concurrency, or open the calls of the selected task."""
        if self.main_screen.stage or not self.target():
            super().do_enter()
        else:
            self.do_open("calls")

    def do_open(self, view_name: str) -> None:
        """Open a view about the selected task; of the failures, only its own."""
        target = self.target()
        if view_name == "errors" and target:
            location = ViewLocation(view_name, Target("network", target.network), target.name)
            self.main_screen.navigation.go(location, inside=True)
        else:
            super().do_open(view_name)
