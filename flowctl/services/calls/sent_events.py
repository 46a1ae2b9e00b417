"""Checks the events that programs send, and gives equal values without a key the same ID."""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress

from msgspec import structs

from flowctl.base.clock import within
from flowctl.errors import InvalidArguments, StateDenied, StateUnavailable
from flowctl.model.calls.awaited_events import socket_pair
from flowctl.model.calls.held_calls import HeldQuery, HoldReason
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.calls.values import ARGUMENTS, JSON, Value
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.portable.formats.fingerprints import fingerprint
from flowctl.portable.formats.references import MARK
from flowctl.recipe.load import event_checks
from flowctl.services.control import Control
lazy from flowctl.model.calls import field_paths
lazy from flowctl.services.queues import stored_calls
lazy from flowctl.services.records import keys, send_warnings

_BY_VALUE = "event:"
"""Begins a key that follows from the value of an event, as in `Event.send`."""


def prepare(
    control: Control,
    socket: Socket,
    payloads: Sequence[Payload],
    options: SendOptions,
    ids: Sequence[CallId],
) -> tuple[Sequence[CallId], SendOptions]:
    """Return the IDs and the options for events; `ids` may be those of the key in the options.

    Raises:
        InvalidArguments: a payload is no event of the socket, or has no name.
    """
    _check(socket, payloads)
    if not options.key:
        ids, options = _ids_by_value(control, socket, payloads, options)
    ids = ids or keys.ids_of_send(control, socket, options, range(len(payloads)))
    if options.key.startswith(_BY_VALUE):
        with suppress(StateDenied, StateUnavailable), within(keys.TIMEOUT):
            _warn_of_awaited_repeats(control, socket, dict(zip(ids, payloads, strict=True)))
    return ids, options


def _warn_of_awaited_repeats(
    control: Control, socket: Socket, events: Mapping[CallId, Payload]
) -> None:
    """Warn of repeats that a step would have received if they had been meant as further events."""
    traffic = control.store.traffic
    _, waits = socket_pair(socket.queue)
    ended = {call.id for call in traffic.calls.ended_calls(list(events))}
    under_way: Collection[CallId] = ()
    with suppress(StateDenied):  # for accounts with hidden payloads
        under_way = traffic.keys.recorded_inputs(socket.network, sorted(events.keys() - ended))

    for event_id in sorted({*ended, *under_way}):
        name = field_paths.text_at(socket.spec.named_by, Value(events[event_id].body))
        query = HeldQuery(socket=waits, reason=HoldReason.EVENT, partition=name)
        waiting = sum(row.count for row in stored_calls.count_held(control, query))
        # An earlier event that is still under way will end one of the waits.
        if waiting > (0 if event_id in ended else 1):
            send_warnings.warn(
                f"the event equals the earlier event {event_id} of {socket.name}, so the step that "
                "waits now does not receive it; if equal values are separate events, give each "
                "send a key"
            )


def _check(socket: Socket, payloads: Sequence[Payload]) -> None:
    for payload in payloads:
        if problem := _problem(socket, payload):
            remedy = f"flowctl show socket {socket.name} -o yaml"
            raise InvalidArguments(f"nothing was sent to {socket.name}: {problem}", remedy=remedy)


def _problem(socket: Socket, payload: Payload) -> str:
    spec = socket.spec
    if payload.argument or payload.content_type not in (JSON, ARGUMENTS):
        return "an event is one JSON value"
    if not payload.body or MARK in payload.body:  # it has large values, which the worker reads
        return ""
    if problem := event_checks.type_problem(spec, payload.body):
        return problem
    has_name = field_paths.text_at(spec.named_by, Value(payload.body))
    return "" if has_name else event_checks.missing_name(spec)


def _ids_by_value(
    control: Control, socket: Socket, payloads: Sequence[Payload], options: SendOptions
) -> tuple[list[CallId], SendOptions]:
    """Return the IDs and the options for events without a key: equal values are one event.

    Raises:
        InvalidArguments: an event has binary data, which is not compared.
    """
    ids = []
    for payload in payloads:
        if not payload.body:
            message = f"nothing was sent to {socket.name}: an event with binary data needs a key"
            raise InvalidArguments(message)
        hashes = fingerprint(payload.body)
        options = structs.replace(options, key="".join((_BY_VALUE, hashes.whole, *hashes.stored)))
        ids += keys.ids_of_send(control, socket, options, [0])
    return ids, options
