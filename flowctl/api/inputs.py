"""The body of a request as the input of a call. What is refused here is never sent.

An input is one `Payload` with an empty `argument`, or with `?named` one for each argument.
Likewise, the empty key among the values and schemas of a socket stands for the whole input.
"""

from collections.abc import Sequence

import msgspec
from msgspec import structs

from flowctl.api.openapi import requires_body, takes_text
from flowctl.api.problems import RejectedInput
from flowctl.base import decoding
from flowctl.errors import InvalidInput
from flowctl.model.calls.joining import needs, takes
from flowctl.model.calls.messages import Payload, as_given
from flowctl.model.calls.values import JSON
from flowctl.model.networks.flow import Socket
from flowctl.recipe.load import input_checks
from flowctl.recipe.syntax.json_schema import Violation
from flowctl.services.calls import json_text
from flowctl.services.calls.http_bodies import UnsupportedType
lazy from flowctl.services.calls import http_bodies

_MAX_NAME = 250
"""Characters of the name of an argument: it travels in a header."""


def refuse_unknown_arguments(socket: Socket, payloads: Sequence[Payload]) -> None:
    """Raise `RejectedInput` for an argument that the function lacks, as its workers reported it."""
    # If `known` is empty, any name is accepted.
    known = () if socket.spec.wait_all or not socket.task else takes(socket.task.arguments)
    for name in (payload.argument for payload in payloads):
        if name and known and name not in known:
            raise RejectedInput(
                f'{socket.name} has no argument "{name}"', "malformed", f"use {', '.join(known)}"
            )


def refuse_violations(socket: Socket, payloads: Sequence[Payload]) -> None:
    """Raise `RejectedInput` for an input that does not match the schemas of a socket."""
    if not socket.spec.schemas:
        return
    try:
        violations = input_checks.violations(socket.spec, _values(socket, payloads))
    except msgspec.DecodeError as error:
        violations = [Violation(path="", message=f"invalid JSON: {error}")]
    if violations:
        message = input_checks.schema_failure(violations).message
        raise RejectedInput(
            f"{socket.name} refuses the input: schema: {message}", "schema", "see /openapi.json"
        )


def _values(socket: Socket, payloads: Sequence[Payload]) -> dict[str, object]:
    """Return the values that a worker would check, as far as that is certain before the call."""
    given = {payload.argument: decoding.json_value(payload.body) for payload in payloads}
    if socket.task is None:
        return given
    spec = socket.spec
    arguments = socket.task.arguments
    if "" in given:
        return dict(input_checks.values_by_name(spec, arguments, given[""], is_named=False))
    # The schema of the whole input applies only if no further argument has to arrive.
    is_whole = not spec.wait_all and set(needs(arguments)) <= given.keys()
    return {**given, "": given} if is_whole else given


def refuse_impossible(socket: Socket, content_type: str, *, has_input: bool) -> None:
    """Refuse a request whose body cannot be the input of the function, or lacks it."""
    if http_bodies.is_text_or_bytes(content_type) and not takes_text(socket):
        raise UnsupportedType(
            f'{socket.name} cannot read "{content_type}"', remedy="send application/json"
        )
    if not has_input and requires_body(socket):
        raise InvalidInput(f"{socket.name} needs an input", remedy="send it as the body")


def payloads_of(body: bytes, content_type: str, *, is_named: bool = False) -> Sequence[Payload]:
    """Return the input of a call.

    With `is_named`, each member of a JSON object or form is an argument.

    >>> [payload.body for payload in payloads_of(b"", "")]
    [b'null']
    >>> payloads = payloads_of(b'{"a": 1, "b": [2]}', "", is_named=True)
    >>> [(payload.argument, payload.body) for payload in payloads]
    [('a', b'1'), ('b', b'[2]')]

    Raises:
        InvalidInput: the body is not what its type says.
    """
    payload = http_bodies.payload_of(body, content_type)
    if payload.content_type == JSON:
        payload = structs.replace(payload, body=json_text.without_own_marks(payload.body))
    has_members = not http_bodies.is_text_or_bytes(content_type)
    if is_named and has_members:
        return _arguments(payload)
    return [as_given(payload) if body else payload]


def _arguments(payload: Payload) -> list[Payload]:
    try:
        members = decoding.decode(payload.body, dict[str, msgspec.Raw])
    except msgspec.ValidationError as error:
        raise InvalidInput("with ?named the body must be a JSON object of arguments") from error
    if not members:
        raise InvalidInput("with ?named the body must name at least one argument")
    if invalid_names := [
        name for name in members if not name or "," in name or "\0" in name or len(name) > _MAX_NAME
    ]:
        raise RejectedInput(
            f"invalid argument name {invalid_names[0][:40]!r}", "malformed", "see /openapi.json"
        )
    return [Payload(body=bytes(value), argument=name) for name, value in members.items()]
