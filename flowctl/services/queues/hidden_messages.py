"""Waiting messages as screens show them: with stand-ins for hidden inputs."""

from collections.abc import Sequence

from flowctl.model.addresses import QueueName, network_of, trashed_queue, unroutable_queue
from flowctl.model.calls.hidden_inputs import shown_message
from flowctl.model.calls.messages import Message
from flowctl.services.control import Control
lazy from flowctl.services.queues import known_secrets, unrun_calls


def shown(control: Control, queue: QueueName, messages: Sequence[Message]) -> list[Message]:
    """Return messages of a queue without the inputs that their task or their senders hide."""
    waited_in = trashed_queue(queue)
    is_unroutable = waited_in == unroutable_queue(network_of(waited_in))
    origins = [(is_unroutable and message.origin) or waited_in for message in messages]
    targets = {origin: unrun_calls.destination_of(control, origin) for origin in set(origins)}
    visible = [
        shown_message(message, hide_input=target.hide_input, parameters=target.parameters)
        for message, target in zip(messages, map(targets.__getitem__, origins), strict=True)
    ]
    return known_secrets.marked_in(control, network_of(waited_in), visible)
