"""The action that shows the bottleneck of a network in its graph."""

from flowctl.features.monitoring.rules.tasks import no_bottleneck
from flowctl.output.render.basics.tones import Tone
from flowctl.services.control import Control
from flowctl.tui.commands.navigation import Navigation
from flowctl.tui.core.actions import Action, Binder, Group
from flowctl.tui.core.targets import Target
from flowctl.tui.core.view_history import ViewLocation
lazy from flowctl.features.monitoring.services import flow_graphs
lazy from flowctl.services.networks import networks

_LIMITED = frozenset({"network", "processor", "socket", "plug", "worker", "deployment"})
"""Kinds of objects for which a bottleneck can be shown."""


def bottleneck_action(scope: str) -> Action:
    """Return the action for the views of a scope."""
    bind = Binder(Navigation, Group.LOOK, scope)
    return bind(f"{scope}.limit", "b", "bottleneck: show what limits the network", _show, _LIMITED)


def _show(navigation: Navigation) -> None:
    """Open the graph of the selected object's network at the processor that limits it."""
    screen = navigation.screen
    target = screen.view.target()
    if target is None:
        return
    network = target.home

    def find(control: Control) -> None:
        topology = networks.topology(control, network)
        limit = flow_graphs.measure(control, topology).limit
        if limit is None:
            screen.report(f"no bottleneck in {network}: {no_bottleneck(topology)}", Tone.GOOD)
            return
        location = ViewLocation(
            "graph", Target("network", network), limit.socket or limit.processor
        )
        screen.call_later(navigation.go, location)

    screen.threads.submit(find, lambda error: screen.report(error.message, Tone.BAD))
