"""The messages that calls send over plugs."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import datetime

import msgspec

from flowctl.base import decoding
from flowctl.errors import Malformed
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.due_times import seconds_left
from flowctl.model.calls.inputs import as_json
from flowctl.model.calls.messages import Failure, Gather, Message, Outgoing
from flowctl.model.calls.tickets import ABSENT
from flowctl.model.calls.values import HIDDEN, JSON, MAX_LISTED_INPUT, MAX_SENT, NULL, Value
from flowctl.model.ids import child_call_id
from flowctl.model.networks.flow import Plug, Track
from flowctl.model.networks.naming import leaves_network, resolve_target
from flowctl.model.states import CallStatus
lazy from flowctl.model.calls.secret_parameters import open_arguments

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

    child = message.child(
        child_call_id(message.id, name, index),
        value,
        plug=plug.name,
        argument=plug.spec.argument,
        gathers=() if is_link else gathers,
    )
    is_none = value.body == NULL.body and value.content_type == JSON
    if is_none and not plug.spec.none_as_default:
        return msgspec.structs.replace(child, passes_none=True)
    return child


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


def delayed_targets(network: str, plugs: Iterable[Plug], track: Track) -> dict[str, str]:
    """Return the sockets of a network that plugs with a delay lead to, by queue.

    There are none unless the `track` of their source records all calls.
    """
    if track != Track.ALL:
        return {}
    ends = {
        plug.queue: resolve_target(plug.network, plug.spec) for plug in plugs if plug.spec.delay
    }
    return {queue: name for queue, (own, name) in ends.items() if own == network}


def delayed_calls(network: str, targets: Mapping[str, str], sent: Iterable[Outgoing]) -> list[Call]:
    """Return records for the messages to `delayed_targets`, so that their run shows them."""
    return [
        call_of(
            outgoing.message,
            network=network,
            socket=socket,
            status=CallStatus.QUEUED,
            worker="",
            agent="",
            outputs=0,
        )
        for outgoing in sent
        if outgoing.delay and (socket := targets.get(outgoing.queue))
    ]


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
        priority=message.priority or msgspec.UNSET,
        traceparent=message.traceparent or msgspec.UNSET,
        tracestate=message.tracestate or msgspec.UNSET,
    )


def with_whole_input(document: Failure, given: Value) -> Failure | None:
    """Return a `failure_document` as error plugs receive it; None if no message can hold it."""
    if len(given.body) <= MAX_LISTED_INPUT:
        return document
    if len(given.body) > MAX_SENT:
        return None
    whole = msgspec.structs.replace(document, input=_decoded(given))
    return whole if len(msgspec.json.encode(whole)) <= MAX_SENT else None


def with_task_input(document: Failure, given: Value | None) -> Failure:
    """Return a failure with its `task_input`, which is null if it is unknown or too large."""
    whole = msgspec.structs.replace(document, task_input=_decoded(given) if given else None)
    if len(msgspec.json.encode(whole)) <= MAX_SENT:
        return whole
    return msgspec.structs.replace(document, task_input=None)


def without_large_input(failure: Failure) -> Failure:
    """Return the result of `with_whole_input` as it is recorded."""
    if len(msgspec.json.encode(failure.input)) <= MAX_LISTED_INPUT:
        return failure
    return msgspec.structs.replace(failure, input=None)


def _decoded(given: Value) -> object:
    if given.content_type == HIDDEN:
        others = open_arguments(given)
        return _decoded(others) if others else None
    if given.content_type in ("", ABSENT):
        return None
    try:
        return decoding.json_value(as_json(given))
    except msgspec.DecodeError, UnicodeError:
        return given.body.decode(errors="replace")
