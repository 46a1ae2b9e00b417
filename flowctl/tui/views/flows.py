"""The list of networks with their health."""

from __future__ import annotations

from flowctl.render.basics.listing import Board, board
from flowctl.render.cluster.network_health import flows as flows_view
from flowctl.services.control import Control
from flowctl.services.monitoring import flows
from flowctl.tui.core.background_reads import Read
from flowctl.tui.core.listview import ListView


class Networks(ListView):
    """A row for each network."""

    word, also = "networks", ("flows", "fl")
    words = "All networks: processors, waiting messages, problems"
    key = "2"
    kind = "network"

    def reader(self) -> Read:
        """Read the networks with their health."""
        chosen = self.main_screen.network

        def read(control: Control) -> Board:
            return board(flows_view(flows.list_flows(control, chosen), control.clock.now()))

        return read
