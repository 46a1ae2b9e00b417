"""The messages that calls send over plugs."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime

import msgspec

from flowctl import decoding
from flowctl.errors import Malformed
from flowctl.model.calls.due_times import seconds_left
from flowctl.model.calls.inputs import as_json
from flowctl.model.calls.messages import Failure, Gather, Message, Outgoing
from flowctl.model.calls.tickets import ABSENT
from flowctl.model.calls.values import MAX_LISTED_INPUT, MAX_SENT, Value
from flowctl.model.ids import child_call_id
from flowctl.model.networks.flow import Plug
from flowctl.model.networks.naming import leaves_network

SKIPPED = Failure(
    type="skipped", message="no value for this position; the gather completes without it"
)
"""The failure in the record of a call that only passes on absences (see `tickets.py`)."""


def child_message(
    plug: Plug, message: Message, index: int, value: Value, gathers: tuple[Gather, ...]
) -> Message:
    """Return output number `index` that the call of `message` sends over a plug."""
    # Another network could have a plug, or a generator, of the same name.
    is_link = leaves_network(plug.spec)
    name = plug.address if is_link else plug.name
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
            timed = msgspec.structs.replace(message, timed=True)
            return Outgoing(queue=plug.queue, message=timed, delay=delay)
    return Outgoing(queue=plug.queue, message=message)


def failure_document(
    failure: Failure, message: Message, socket: str, worker: str, given: Value | None = None
) -> Failure:
    """Return a failure with its call, as it is recorded.

    Listings read it, so it contains only a small input.

    `given` is the input of the function, by default the message.
    """
    given = given or message
    return msgspec.structs.replace(
        failure,
        socket=socket,
        call_id=message.id,
        run_id=message.run_id,
        attempt=message.attempt,
        worker=worker,
        input=_decoded(given) if len(given.body) <= MAX_LISTED_INPUT else None,
    )


def with_whole_input(document: Failure, given: Value) -> Failure | None:
    """Return a `failure_document` as error plugs receive it; None if no message can hold it."""
    if len(given.body) <= MAX_LISTED_INPUT:
        return document
    if len(given.body) > MAX_SENT:
        return None
    whole = msgspec.structs.replace(document, input=_decoded(given))
    return whole if len(msgspec.json.encode(whole)) <= MAX_SENT else None


def without_large_input(failure: Failure) -> Failure:
    """Return the result of `with_whole_input` as it is recorded."""
    if len(msgspec.json.encode(failure.input)) <= MAX_LISTED_INPUT:
        return failure
    return msgspec.structs.replace(failure, input=None)


def _decoded(given: Value) -> object:
    if given.content_type in ("", ABSENT):
        return None
    try:
        return decoding.json_value(as_json(given))
    except (msgspec.DecodeError, UnicodeError):
        return given.body.decode(errors="replace")
