"""The lists that only show the table of a kind, such as processors and plugs."""

from flowctl.output.render.basics.kinds import kind_of
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.view_history import ViewLocation

_EMPTY_TEXTS = {
    "deployment": "no deployments; the scheduler creates them for running processors",
    "plug": "no plugs; in the graph, `C` connects two processors",
    "wait": "nothing waits for a limit, a decision, values or a delay",
    "scheduler": "no schedulers; `flowctl up -d` starts one",
    "channel": "no stored channels; `flowctl alerts set-channel NAME` adds one",
    "schedule": "no schedules; `flowctl schedule set` or `cron` and `every` in a recipe add one",
    "rollout": "no rollouts; `flowctl apply --canary 10%` begins one",
}


class Listing(ListView):
    """A row for each object of the kind after which the tab is named."""

    def __init__(self, location: ViewLocation) -> None:
        super().__init__(location)
        self.kind = kind_of(location.view)
        self.empty_text = _EMPTY_TEXTS.get(self.kind, "")
