"""The rights that applying a plan needs in other networks."""

from flowctl.model.addresses import has_network, network_in
from flowctl.model.cluster.access import Right
from flowctl.model.networks.flow import PlugSpec, SocketSpec
from flowctl.recipe.changes.diff import Changes
from flowctl.services.control import Control


def check_links(control: Control, changes: Changes) -> None:
    """Check the rights in other networks: to send to their sockets, and to take their results."""
    for change in changes.of("plug"):
        if isinstance(change.after, PlugSpec) and change.after != change.before:
            ends = (Right.SEND, change.after.target), (Right.DEVELOP, change.after.source)
            for right, end in ends:
                if has_network(end):
                    control.may_write(right, network_in(end))

    for change in changes.of("socket"):
        for name in _needed_tasks(change.after) - _needed_tasks(change.before):
            if has_network(name):
                control.may_write(Right.DEVELOP, network_in(name))


def _needed_tasks(spec: object) -> set[str]:
    return set(spec.schedule.after) if isinstance(spec, SocketSpec) and spec.schedule else set()
