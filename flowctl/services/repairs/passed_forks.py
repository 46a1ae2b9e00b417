"""Finds the gathers and joins for which the retry from a record is late.

A record has no tickets. The plugs show which forks a call may have passed, and the records of the
calls before it show which of them it did pass.
"""

from collections.abc import Sequence
from functools import cache

from flowctl.model.calls.calls import Call
from flowctl.model.ids import CallId
from flowctl.model.networks.collectors import Collector
from flowctl.model.networks.flow import Socket
from flowctl.services.control import Control
lazy from flowctl.services.networks import renamed_queues


def late_collectors(
    control: Control, socket: Socket, calls: Sequence[Call]
) -> dict[CallId, list[Collector]]:
    """Return for each call of a socket the collectors at which its retry ends as late.

    If the records do not show the way of a call, it counts as having passed every fork before it.
    """
    collectors = control.store.traffic.unrun_calls.collectors(socket.network)
    around = collectors.around(socket.name, socket.queue)
    late = {call.id: around for call in calls}
    if all(collector.generator for collector in around):  # no join is among them
        return late

    @cache  # many calls have taken the same way
    def late_behind(sockets: frozenset[str]) -> list[Collector]:
        passed = collectors.around(socket.name, socket.queue, sources=sockets)
        return [own for own in around if own.generator or own in passed]

    ways = _passed_sockets(control, socket.network, calls)
    return late | {call_id: late_behind(frozenset(way)) for call_id, way in ways.items()}


def _passed_sockets(
    control: Control, network: str, calls: Sequence[Call]
) -> dict[CallId, set[str]]:
    """Return the sockets before each call whose whole way from the start of its run is recorded.

    A way through a canvas, a gather, a join or another network is not followed.
    """
    combining = _combining_sockets(control, network)
    passed: dict[CallId, set[str]] = {call.id: set() for call in calls}
    complete = {}

    # All calls go back one step at a time, so that each step takes one query.
    reached = {call.id: call for call in calls}
    while reached:
        names = renamed_queues.present_sockets(control, list(reached.values()))
        parent_ids = {}
        for call_id, earlier in reached.items():
            own_network, name = names[earlier.id]
            if earlier.canvas or own_network != network or name in combining:
                continue

            passed[call_id].add(name)
            if str(earlier.id) != earlier.run_id:
                parent_ids[call_id] = CallId(earlier.parent)
            elif not earlier.replays:  # a replay starts with late tickets
                complete[call_id] = passed[call_id]

        distinct_ids = sorted(set(parent_ids.values()))
        parents = {parent.id: parent for parent in control.store.traffic.calls.find(distinct_ids)}
        reached = {id_: parents[own] for id_, own in parent_ids.items() if own in parents}
    return complete


def _combining_sockets(control: Control, network: str) -> set[str]:
    """Return the sockets whose calls have the tickets of several values."""
    flows = control.store.flows
    plugs = (plug.spec for plug in flows.plugs(network))
    combining: set[str] = {plug.target for plug in plugs if plug.argument or plug.gather}
    return combining | {socket.name for socket in flows.sockets(network) if socket.spec.wait_all}
