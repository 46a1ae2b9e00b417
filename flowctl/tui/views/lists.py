"""Simple tables: deployments, sockets, plugs, waits, schedulers and channels."""

from __future__ import annotations

from flowctl.output.render.basics.kinds import plural_of
from flowctl.tui.core.listview import ListView
from flowctl.tui.core.view import View


def _listing(kind_name: str, description: str, empty_text: str = "") -> type[View]:
    class Listing(ListView):
        view_name = plural_of(kind_name)
        summary = description
        kind = kind_name

    Listing.empty_text = empty_text
    Listing.__name__ = Listing.__qualname__ = plural_of(kind_name).capitalize()
    return Listing


LISTED = (
    _listing(
        "deployment",
        "Deployments: concurrency assigned to each agent",
        "no deployments; the scheduler creates them for running processors",
    ),
    _listing("socket", "Sockets of processors: task, schedule, queue"),
    _listing(
        "plug",
        "Plugs: connections between sockets",
        "no plugs; in the graph, `C` connects two processors",
    ),
    _listing(
        "wait",
        "Who waits for what: held calls, missing values and delays",
        "nothing waits for a limit, a decision, values or a delay",
    ),
    _listing(
        "scheduler",
        "Schedulers: the leader and its standbys",
        "no schedulers; `flowctl up -d` starts one",
    ),
    _listing(
        "channel",
        "Channels that receive alerts",
        "no stored channels; `flowctl alerts set-channel NAME` adds one",
    ),
)
