"""The messages that calls send over plugs."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime

import msgspec

from flowctl import decoding
from flowctl.errors import Malformed
from flowctl.model.calls.due_times import seconds_left
from flowctl.model.calls.messages import Failure, Gather, Message, Outgoing
from flowctl.model.calls.values import JSON, MAX_RECORDED_INPUT, Value
from flowctl.model.ids import child_call_id
from flowctl.model.networks.flow import Plug
from flowctl.model.networks.naming import leaves_network

SKIPPED = Failure(
    type="skipped", message="no value for this position; the gather completes without it"
)


def child_message(
    plug: Plug, message: Message, index: int, value: Value, gathers: tuple[Gather, ...]
) -> Message:
    """Return output number `index` that the call of `message` sends over a plug."""
    # Another network could have a plug, or a generator, of the same name.
    is_link = leaves_network(plug.spec)
    name = f"{plug.network}/{plug.name}" if is_link else plug.name
    if is_link and plug.spec.priority and not message.priority:  # it has no queue with this default
        message = msgspec.structs.replace(message, priority=plug.spec.priority)
    return message.child(
        child_call_id(message.id, name, index),
        value,
        plug=plug.name,
        argument=plug.spec.argument,
        gathers=() if is_link else gathers,
    )


def over_plug(plug: Plug, message: Message, now: datetime) -> Outgoing:
    """Return a message for the queue of a plug, with the delay of the plug.

    One without a valid time is not delayed: the call of the target fails, not that of the sender.
    """
    if plug.spec.delay:
        with suppress(Malformed):
            delay = seconds_left(plug.spec.delay, message, now)
            return Outgoing(queue=plug.queue, message=message, delay=delay)
    return Outgoing(queue=plug.queue, message=message)


def failure_document(failure: Failure, message: Message, socket: str, worker: str) -> Failure:
    """Return a failure with its call and input, as it is recorded and sent over error plugs."""
    value: object = None
    if len(message.body) <= MAX_RECORDED_INPUT and message.content_type == JSON:
        try:
            value = decoding.json_value(message.body)
        except msgspec.DecodeError:
            value = message.body.decode(errors="replace")
    return msgspec.structs.replace(
        failure,
        socket=socket,
        call_id=message.id,
        run_id=message.run_id,
        attempt=message.attempt,
        worker=worker,
        input=value,
    )
