"""The tags of messages that no worker has received yet."""

from collections.abc import Sequence

from flowctl.model.calls.bound_inputs import named_arguments
from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.messages import Message
from flowctl.model.calls.tags import TagRow, given_rows, input_rows
from flowctl.model.networks.flow import Socket


def waiting_tags(socket: Socket, messages: Sequence[Message]) -> list[TagRow]:
    """Return the tags in the inputs of messages for a socket, and those given to new runs."""
    firsts = (message for message in messages if not message.parent)
    rows = [row for first in firsts for row in given_rows(first, socket.network, socket.name)]
    arguments = socket.task.arguments if socket.task else ()
    inputs = [
        (message, named_arguments(message, arguments) if message.content_type == BOUND else message)
        for message in messages
    ]
    return rows + input_rows(socket, inputs, arguments)
