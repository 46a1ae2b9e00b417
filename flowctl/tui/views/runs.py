"""The list of runs, and the waterfall of one run."""

from __future__ import annotations

from typing import Any

from flowctl.model.summaries import RunRow
from flowctl.render.basics.lines import Span
from flowctl.render.basics.listing import Board, board
from flowctl.render.basics.tones import Tone
from flowctl.render.calls.call_tables import summarize_run
from flowctl.render.calls.waterfall import waterfall
from flowctl.services.calls import calls
from flowctl.services.control import Control
from flowctl.text.formatting import duration, plural
from flowctl.tui.core.actions import Action, Group
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import line
from flowctl.tui.core.view import opens


class Trace(ListView):
    """The calls of a run on one time scale, updated while they run."""

    word = "trace"
    words = "One run as a waterfall: waiting and running times"
    kind = "call"
    needs = True

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return (
            Action("look.trace", ("t",), "trace: the run as a waterfall", Group.LOOK, "object",
                   frozenset({"call", "run", "message"}), handler=opens("trace")),
        )  # fmt: skip

    def reader(self) -> Read:
        """Read all calls of the run."""
        about, width = self.place.about, self.size.width or self.app.size.width
        assert about is not None
        self._width = width

        def read(control: Control) -> tuple[Board, RunRow]:
            found = calls.run(control, about.name)
            table = waterfall(found, width - 4, control.clock.now())
            return board(table), summarize_run(found)

        return read

    def show(self, value: Any, *, stale: bool) -> None:
        """Show the calls."""
        super().show(value[0], stale=stale)

    def on_resize(self) -> None:
        """Draw for the new width."""
        if self.size.width != self._width:
            self.read_again()

    def heading(self) -> list[Span]:
        """Show the totals of the run."""
        if not self.reading.value:
            return super().heading()
        run: RunRow = self.reading.value[1]
        found = [Span(f"run {run.id[:12]}", Tone.STRONG), Span(f"  {plural(run.calls, 'call')}")]
        if run.failed:
            found.append(Span(f"  {run.failed:,} failed", Tone.BAD))
        if run.running:
            found.append(Span(f"  {run.running:,} running", Tone.WARN))
        if run.seconds is not None:
            found.append(Span(f"  {duration(run.seconds)}", Tone.NOTE))
        return [*found, Span("  ─ waiting  █ running", Tone.DIM), *self._filter_spans()]

    def _filter_spans(self) -> list[Span]:
        text = self.grid.filter.text
        return [Span("  /"), Span(text, Tone.MATCH)] if text else []

    def command(self) -> str:
        """Return the same as a command."""
        return line("flowctl", "trace", self.place.about.name if self.place.about else "")


class Runs(ListView):
    """A row for each run, newest first."""

    word, also = "runs", ("traces",)
    words = "Recent runs: calls, failures and duration"
    kind = "run"
    period = 2.0
