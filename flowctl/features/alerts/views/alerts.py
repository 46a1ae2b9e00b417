"""Active alerts; Enter opens the object of an alert."""

from flowctl.model.cluster.alerts import subject
from flowctl.output.render.basics.listing import Row
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.targets import Target


class Alerts(ListView):
    """A row for each alert; the selection is the object of the alert."""

    kind = "alert"
    empty_text = "no active alerts; `:alerts rules` lists what is watched"
    period = 2.0

    def row_target(self, row: Row) -> Target:
        """Return the object of an alert."""
        alert = row.document
        kind, name = subject(str(alert["kind"]), str(alert["object"]), row.name)
        return Target(kind, name, str(alert["network"]))
