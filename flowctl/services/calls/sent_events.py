"""Checks the events that programs send."""

from collections.abc import Sequence

from flowctl.errors import InvalidArguments
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import ARGUMENTS, JSON, Value
from flowctl.model.networks.flow import Socket
from flowctl.portable.formats.references import MARK
from flowctl.recipe.load import event_checks
lazy from flowctl.model.calls import field_paths


def check(socket: Socket, payloads: Sequence[Payload]) -> None:
    """Raise `InvalidArguments` if a payload is no event of the socket, or has no name."""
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
