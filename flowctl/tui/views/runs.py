"""The runs that a search has found."""

from __future__ import annotations

import shlex

from flowctl.model.calls.tags import Match, selector
from flowctl.output.render.basics.listing import Board, board
from flowctl.output.render.calls.found_runs import found_runs
from flowctl.services.control import Control
from flowctl.services.records import tags
from flowctl.services.runs import found_runs as search
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import line


class FoundRuns(ListView):
    """The runs that match tags or a key, updated while they move."""

    view_name = "find"
    summary = "Runs by a tag or key, and where each is now"
    kind = "run"
    needs_object = True
    period = 2.0

    @property
    def _terms(self) -> list[str]:
        return shlex.split(self.location.about.name) if self.location.about else []

    def reader(self) -> Read:
        """Search; only the first read searches queues, which disturbs RabbitMQ's consumers."""
        terms = self._terms
        # Holds the last matches: later reads may find none, as they omit the queues.
        reads = list[list[Match]]()

        def read(control: Control) -> Board:
            matches = tags.matches(control, selector(terms), search.ROWS + 1, in_queues=not reads)
            reads[:] = [matches or next(iter(reads), [])]
            runs = [search.describe(control, match) for match in reads[0]]
            return board(found_runs(runs, search.ROWS, control.clock.now()))

        return read

    def empty_reason(self) -> str:
        """Return why nothing is listed."""
        if self.grid.board.rows:
            return super().empty_reason()
        return "no run has such a tag or key; values must match exactly"

    def command(self) -> str:
        """Return the same as a command."""
        network = self.main_screen.network
        return line("flowctl", "find", *self._terms, *(["-n", network] if network else []))
