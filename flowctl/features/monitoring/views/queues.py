"""The list of queues with their depths and rates."""

from __future__ import annotations

from flowctl.features.monitoring.services import queue_rates
from flowctl.features.monitoring.text.queue_rates import levels
from flowctl.render.basics.lines import Span
from flowctl.render.basics.listing import Board, board
from flowctl.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView


class Queues(ListView):
    """A row for each queue."""

    word = "queues"
    also = ()
    words = "Queues and dead letters: depth, rates, time to empty"
    key = "4"
    kind = "queue"

    def reader(self) -> Read:
        """Read the queues with their rates."""
        network = self.selection().network
        return lambda control: _read(control, network)

    def heading(self) -> list[Span]:
        """Show the number of queues, and why values are missing."""
        spans = super().heading()
        why = self.grid.board.footer
        return [*spans, Span(f"  {why}", Tone.BAD)] if why else spans


def _read(control: Control, network: str) -> Board:
    return board(levels(queue_rates.list_rates(control, network), control.clock.now()))
