"""The list of workers; for a processor without workers, the reason."""

from dataclasses import replace

from flowctl.output.render.basics.listing import Board
from flowctl.services.control import Control
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
lazy from flowctl.services.cluster import health, processors


class Workers(ListView):
    """A row for each worker."""

    kind = "worker"
    empty_text = (
        "no workers; agents start them for running processors, and `1` shows what prevents it"
    )

    def reader(self) -> Read:
        """Read the workers, and the state of a processor without any."""
        read_workers = super().reader()
        about = self.location.about

        def read(control: Control) -> Board:
            listed: Board = read_workers(control)
            if listed.rows or about is None or about.kind != "processor":
                return listed
            standing = health.check_desired(processors.find(control, about.address))
            return replace(listed, footer=standing.sentence)

        return read

    def empty_reason(self) -> str:
        """Show the state of a processor without workers."""
        why = self.grid.board.footer
        return f"no workers: {why}" if why and not self.grid.board.rows else super().empty_reason()
