"""Prepares the events that a sender without the code of the app sends: shell, HTTP or `Flow`."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import structs

from flowctl.errors import InvalidArguments
from flowctl.model.calls import field_paths
from flowctl.model.calls.messages import Payload, SendOptions
from flowctl.model.calls.values import ARGUMENTS, JSON, Value
from flowctl.model.ids import CallId
from flowctl.model.networks.flow import Socket
from flowctl.portable.formats.fingerprints import fingerprint
from flowctl.portable.formats.references import MARK
from flowctl.recipe.load import event_checks
from flowctl.services.control import Control
from flowctl.services.records import keys


def check(socket: Socket, payloads: Sequence[Payload]) -> None:
    """Raise `InvalidArguments` unless each payload is an event of the socket, with a name."""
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


def ids_by_value(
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
        # As in `Event.send`.
        options = structs.replace(options, key="".join(("event:", hashes.whole, *hashes.stored)))
        ids += keys.ids_of_send(control, socket, options, [0])
    return ids, options
