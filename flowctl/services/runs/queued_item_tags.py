"""Records the tags of the items of maps that no worker has received yet.

A worker takes tags from an input when it receives the call. Until then, a selector would miss the
item, and would take a map of which one item has started for the work of that item alone.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress

from flowctl.errors import Denied
from flowctl.model.addresses import QueueName
from flowctl.model.calls.canvas import node_id
from flowctl.model.calls.messages import Message, SendOptions
from flowctl.model.calls.tags import Selector, TagRow, input_rows, split_term
from flowctl.model.calls.values import Value
from flowctl.model.ids import RunId
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.object_names import scope

MOST_RUNS = 200
"""The runs whose queued steps are read; those with the most steps come first."""


def tagging_sockets(control: Control, selector: Selector) -> list[Socket]:
    """Return the sockets that take one of the tags of a selector from their inputs."""
    names = {split_term(term)[0] for term in selector}
    return [
        socket
        for socket in control.store.flows.sockets(scope(control))
        if socket.spec.tags and ("" in names or not names.isdisjoint(socket.spec.tags))
    ]


def record(control: Control, selector: Selector) -> None:
    """Record the tags of the queued steps that have their own arguments, as the items of a map."""
    sockets = {socket.queue: socket for socket in tagging_sockets(control, selector)}
    if not sockets:
        return
    with suppress(Denied):  # such an account does not find tags from inputs either
        for run_id in control.store.tags.runs_with_queued_calls(list(sockets), MOST_RUNS):
            if rows := list(_missing_rows(control, run_id, sockets)):
                control.store.tags.add(rows, control.clock.now())


def _missing_rows(
    control: Control, run_id: RunId, sockets: Mapping[QueueName, Socket]
) -> Iterator[TagRow]:
    traffic = control.store.traffic
    tagged = {call_id for _, call_id in control.store.tags.receivers(run_id)}
    untagged = {
        sent.id: sockets[sent.queue]
        for sent in traffic.runs.unrecorded(run_id)
        if sent.queue in sockets and sent.id not in tagged
    }
    if not untagged:
        return
    waiting = traffic.calls.with_status(run_id, [CallStatus.WAITING])
    canvases = traffic.canvases.find([call.id for call in waiting])
    for canvas_id, open_steps in traffic.canvases.steps(canvases).items():
        for sent in open_steps:
            if sent.path is None or not sent.step.content_type:
                continue
            call_id = node_id(canvas_id, sent.path)
            if socket := untagged.get(call_id):
                arguments = Value(sent.step.args.encode(), sent.step.content_type)
                message = Message.first(call_id, arguments, SendOptions(run_id=run_id))
                parameters = socket.task.arguments if socket.task else ()
                yield from input_rows(socket, [(message, message)], parameters)
