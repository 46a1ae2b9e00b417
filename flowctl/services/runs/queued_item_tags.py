"""Records the tags of the steps of compositions that no worker has received yet.

A worker takes tags from an input when it receives the call. Until then, a selector would miss the
step, and would take a map of which one item has started for the work of that item alone.
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from contextlib import suppress

from flowctl.errors import Denied
from flowctl.model.addresses import QueueName
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Canvas, node_id, positioned_steps
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Message, SendOptions
from flowctl.model.calls.tags import Selector, Tag, TagRow, input_rows, split_term
from flowctl.model.calls.values import Value
from flowctl.model.networks.flow import Socket
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import pointer_of
from flowctl.services.control import Control
from flowctl.services.object_names import scope
lazy from flowctl.planning import tagged_calls
lazy from flowctl.services.records import tags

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
    """Record the tags of the queued and future steps that have their own arguments."""
    sockets = {socket.queue: socket for socket in tagging_sockets(control, selector)}
    if not sockets:
        return
    traffic = control.store.traffic

    with suppress(Denied):  # such an account does not find tags from inputs either
        run_ids = set(control.store.tags.runs_with_queued_calls(list(sockets), MOST_RUNS))

        ids = {id_ for term in selector for id_ in traffic.canvases.mentioning(split_term(term)[1])}
        for portion in tags.portions(sorted(ids)):
            mentioning = traffic.calls.find(portion)
            for rows in _missing_rows(control, mentioning, sockets, selector):
                control.store.tags.add(rows, control.clock.now())
            # The compositions around these may have the steps of other values, which end with them.
            run_ids |= {call.run_id for call in mentioning if call.canvas}

        for run_id in sorted(run_ids):
            waiting = traffic.calls.with_status(run_id, [CallStatus.WAITING])
            for rows in _missing_rows(control, waiting, sockets, ()):
                control.store.tags.add(rows, control.clock.now())


def _missing_rows(
    control: Control, calls: Sequence[Call], sockets: Mapping[QueueName, Socket], having: Selector
) -> Iterator[list[TagRow]]:
    """Yield the rows for each canvas of these calls; with `having`, if one of its terms matches."""
    history = control.store.renaming.history()
    by_id = {call.id: call for call in calls}
    receivers = control.store.tags.receivers_in({call.run_id for call in calls})
    read = {call_id for of_run in receivers.values() for _, call_id in of_run}

    for canvas in control.store.traffic.canvases.find(list(by_id)):
        rows: list[TagRow] = []
        for queue, message in _own_arguments(canvas, read):
            if socket := sockets.get(history.present(queue, by_id[canvas.id].started_at)):
                parameters = socket.task.arguments if socket.task else ()
                rows += input_rows(socket, [(message, message)], parameters)
        if not rows:
            continue

        run_tags = [tag for tag, _ in receivers[by_id[canvas.id].run_id]]
        run_tags += [Tag(name, value) for _, name, _, value, *_ in rows]
        if not having or any(tagged_calls.matches(tag, one) for tag in run_tags for one in having):
            yield rows


def _own_arguments(canvas: Canvas, read: Set[str]) -> Iterator[tuple[QueueName, Message]]:
    """Yield what is known of the messages of the steps that are not `read`, except handlers."""
    options = SendOptions(run_id=canvas.run_id)
    for path, step in positioned_steps(canvas.program):
        call_id = node_id(canvas.id, path)
        if step.content_type:
            arguments = Value(step.args.encode(), step.content_type)
        elif step.named and canvas.is_composition:
            arguments = Value(step.named.encode(), ARGUMENTS)
        else:
            continue

        # A handler still runs after a cancellation.
        if call_id not in read and not pointer_of(canvas, path).is_handler:
            yield canvas.queue_of(step), Message.first(call_id, arguments, options)
