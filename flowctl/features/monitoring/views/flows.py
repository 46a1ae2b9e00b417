"""The list of networks with their health."""

from flowctl.features.monitoring.text.network_health import flows as flows_view
from flowctl.output.presenters import wording
from flowctl.output.render.basics.listing import Board, board
from flowctl.services.control import Control
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView
lazy from flowctl.features.monitoring.services import flows


class Networks(ListView):
    """A row for each network."""

    kind = "network"

    def reader(self) -> Read:
        """Read the networks with their health."""
        chosen = self.main_screen.network

        def read(control: Control) -> Board:
            table = flows_view(flows.list_flows(control, chosen), control.clock.now())
            return board(wording.table(control, table, chosen))

        return read
