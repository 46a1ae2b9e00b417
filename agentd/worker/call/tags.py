"""The tags that a call adds to its run. Pure."""

from collections.abc import Sequence

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.canvas_steps import bound_input
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.tags import TagRow, given_rows, input_rows
from flowctl.model.networks.flow import Argument


def arriving_tags(call: ActiveCall, arguments: Sequence[Argument]) -> list[TagRow]:
    """Return the tags of a message and of its input.

    `arguments` are those of its task, if that is loaded.
    """
    message = call.message
    socket = call.route.socket
    rows = given_rows(message, socket.network, socket.name) if message.tags else []
    if not socket.spec.tags:
        return rows
    arguments = arguments or (socket.task.arguments if socket.task else ())
    return rows + input_rows(socket, [(message, bound_input(call, arguments))], arguments)


def sent_tags(finished: Finished) -> list[TagRow]:
    """Return the tags that a function gave to the sends in its run, which may wait for long."""
    call = finished.call
    separate = {first.id for first in finished.separate_calls}
    messages = (outgoing.message for outgoing in finished.outgoing)
    tagged = (message for message in messages if message.tags and message.id not in separate)
    return [row for message in tagged for row in given_rows(message, call.network, call.socket)]
