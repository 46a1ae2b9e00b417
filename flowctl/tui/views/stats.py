"""Charts of the metrics of one object, and of the numbers that its calls return."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from flowctl.model.cluster.charts import Chart
from flowctl.render.basics import lines as text
from flowctl.render.basics.lines import Line, Span
from flowctl.render.basics.tones import Tone
from flowctl.render.cluster.stats import SPANS, charts
from flowctl.services.control import Control
from flowctl.services.monitoring import metrics, result_values
from flowctl.tui.core.actions import Action, Group, on
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.targets import Target, line
from flowctl.tui.core.textview import TextView
from flowctl.tui.core.view import opens
from flowctl.tui.core.view_history import ViewPlace

MEASURED = frozenset({"agent", "worker", "processor", "queue", "plug", "socket"})
"""The kinds of objects that have metrics."""


class Stats(TextView):
    """The charts of one object."""

    word, also = "stats", ("charts",)
    words = "Charts of the metrics of one object"
    scopes = frozenset({"text", "object"})
    needs = True
    period = 5.0

    @staticmethod
    def actions() -> tuple[Action, ...]:
        """Return its actions."""
        return (
            Action("look.stats", ("s",), "charts over time", Group.LOOK, "pick", MEASURED, handler=opens("stats")),
            Action("stats.since", ("'",), "time range: 15m, 1h, 6h, 24h", Group.TEXT, "stats", handler=on(Stats, lambda view: view.do_span())),
        )  # fmt: skip

    def __init__(self, place: ViewPlace) -> None:
        super().__init__(place)
        self._minutes = SPANS[1]

    @property
    def about(self) -> Target:
        """The object."""
        assert self.place.about is not None
        return self.place.about

    def reader(self) -> Read:
        """Read its series."""
        about, minutes = self.about, self._minutes
        return lambda control: _read(control, about, minutes)

    def lines(self, value: Any) -> Sequence[Line]:
        """Draw the charts for the width there is."""
        plain = self.pager.painter.ascii
        drawn = charts(value, self.size.width - 4, ascii_only=plain)
        return drawn or [
            text.line(("No metrics yet. The scheduler records them while it runs.", Tone.DIM))
        ]

    def on_resize(self) -> None:
        """Draw again for another width."""
        if self.reading.value is not None:
            self.display_reading()

    def heading(self) -> list[Span]:
        """Show the time range."""
        return [*super().heading(), Span(f"  last {_format_minutes(self._minutes)}", Tone.NOTE)]

    def memory(self) -> dict[str, Any]:
        """Keep the time range."""
        return {**super().memory(), "minutes": self._minutes}

    def recall(self, memory: Mapping[str, Any]) -> None:
        """Restore the time range."""
        super().recall(memory)
        self._minutes = memory.get("minutes", self._minutes)

    def command(self) -> str:
        """Return the most similar command."""
        return line("flowctl", "show", self.about.kind, self.about.address)

    def do_span(self) -> None:
        """Select the next time range."""
        self._minutes = SPANS[(SPANS.index(self._minutes) + 1) % len(SPANS)]
        self.read_again()


def _read(control: Control, about: Target, minutes: float) -> list[Chart]:
    """Return the numbers that calls returned, then the metrics."""
    return [
        series
        for read in (result_values.charts, metrics.charts)
        for series in read(control, about.kind, about.address, minutes=minutes).values()
    ]


def _format_minutes(minutes: float) -> str:
    return f"{minutes / 60:.0f}h" if minutes >= 60 else f"{minutes:.0f}m"
