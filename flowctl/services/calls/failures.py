"""Failures grouped by socket and exception, with their dead letters."""

from __future__ import annotations

from collections.abc import Mapping

from flowctl.errors import BrokerUnavailable, NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.messages import Failure
from flowctl.model.networks.naming import dead_queue
from flowctl.model.summaries import FailureGroup
from flowctl.services.calls import replays
from flowctl.services.control import Control
from flowctl.services.object_names import scope

MOST = 2_000
"""The maximum number of failures that are grouped, newest first."""
ALL = 100_000


def groups(control: Control, network: str = "") -> list[FailureGroup]:
    """Return the failures of a network, or of all, the newest first; `letters` None is unknown."""
    chosen = scope(control, network)
    found = replays.failures(control, replays.Choice(filter=CallFilter(network=chosen, limit=MOST)))
    summed: dict[tuple[str, str, str], list[Call]] = {}
    for call in found:
        kind = call.failure.type if call.failure else ""
        summed.setdefault((call.network, call.socket, kind), []).append(call)
    letters = _letters(control, chosen)
    shown = [_group(*key, calls, letters) for key, calls in summed.items()]
    shown_sockets = {(group.network, group.socket) for group in shown}
    return shown + [
        FailureGroup(name, socket, "", 0, count, None, "calls no longer on record")
        for (name, socket), count in (letters or {}).items()
        if count and (name, socket) not in shown_sockets
    ]


def _group(
    network: str, socket: str, kind: str, calls: list[Call],
    letters: Mapping[tuple[str, str], int] | None,
) -> FailureGroup:  # fmt: skip
    newest = calls[0]
    message = newest.failure.message if newest.failure else ""
    held = None if letters is None else letters.get((network, socket), 0)
    return FailureGroup(network, socket, kind, len(calls), held, newest.finished_at, message)


def _letters(control: Control, network: str) -> dict[tuple[str, str], int] | None:
    sockets = {dead_queue(socket.queue): socket for socket in control.store.flows.sockets(network)}
    try:
        depths = control.broker.depth(list(sockets))
    except BrokerUnavailable:
        return None
    return {(sockets[n].network, sockets[n].name): depth.ready for n, depth in depths.items()}


def of_group(
    control: Control, network: str, socket: str, kind: str, *, repeated: bool = False
) -> list[Call]:
    """Return all failed calls of a socket that ended with one exception.

    Those that ran again are left out, unless `repeated` is set.
    """
    call_filter = CallFilter(network=network, limit=ALL)
    which = replays.Choice(socket=socket, type=kind, filter=call_filter, repeated=repeated)
    return replays.failures(control, which)


def of_letter(control: Control, name: str) -> Failure | None:
    """Return the failure of the call of a dead letter; None if it is not on record."""
    try:
        return control.store.traffic.calls.get(name).failure
    except NotFound:
        return None
