"""The body of a request as the input of a call. What is refused here is never sent."""

from __future__ import annotations

import gzip
import io
import zlib
from collections.abc import Sequence

import msgspec

from flowctl import decoding
from flowctl.api.openapi import requires_body, takes_text
from flowctl.api.problems import RejectedInput, UnsupportedType
from flowctl.errors import InvalidInput, TooLarge
from flowctl.model.calls.joining import needs, takes
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import BYTES, TEXT
from flowctl.model.networks.flow import Socket
from flowctl.recipe.load import input_checks
from flowctl.recipe.syntax.json_schema import Violation
from flowctl.services.calls import calls

_MAX_NAME = 250
"""Characters of the name of an argument: it travels in a header."""


def decompress(body: bytes, encoding: str, limit: int) -> bytes:
    """Return a body without its `Content-Encoding`.

    Raises:
        UnsupportedType: the encoding is not gzip.
        InvalidInput: the body is damaged.
        TooLarge: it has more than `limit` bytes.
    """
    name = encoding.strip().lower()
    if name in ("", "identity"):
        return body
    if name not in ("gzip", "x-gzip"):
        raise UnsupportedType(f'cannot read Content-Encoding "{name}"', remedy="use gzip, or none")
    try:
        plain = gzip.GzipFile(fileobj=io.BytesIO(body)).read(limit + 1)
    except (OSError, EOFError, zlib.error) as error:
        raise InvalidInput(
            f"the body is not valid gzip: {error}", remedy="compress it, or omit Content-Encoding"
        ) from error
    if len(plain) > limit:
        raise TooLarge(
            f"the decompressed request is larger than {limit:,} bytes",
            remedy="send a path or URL of the data",
        )
    return plain


def refuse_unknown_arguments(socket: Socket, payloads: Sequence[Payload]) -> None:
    """Raise `RejectedInput` for an argument that the function lacks, as its workers reported it."""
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
        found = input_checks.violations(socket.spec, _values(socket, payloads))
    except msgspec.DecodeError as error:
        found = [Violation(path="", message=f"invalid JSON: {error}")]
    if found:
        message = input_checks.schema_failure(found).message
        raise RejectedInput(
            f"{socket.name} refuses the input: schema: {message}", "schema", "see /openapi.json"
        )


def _values(socket: Socket, payloads: Sequence[Payload]) -> dict[str, object]:
    """Return the values that a worker would check, as far as that is certain before the call."""
    given = {payload.argument: decoding.json_value(payload.body) for payload in payloads}
    if socket.task is None:
        return given
    spec, arguments = socket.spec, socket.task.arguments
    if "" in given:
        return dict(input_checks.values_by_name(spec, arguments, given[""], is_named=False))
    is_whole = not spec.wait_all and set(needs(arguments)) <= given.keys()
    return {**given, "": given} if is_whole else given


def refuse_impossible(socket: Socket, content_type: str, *, has_input: bool) -> None:
    """Refuse a request whose body cannot be the input of the function, or lacks it."""
    if content_type.lower().startswith((TEXT, BYTES)) and not takes_text(socket):
        raise UnsupportedType(
            f'{socket.name} cannot read "{content_type}"', remedy="send application/json"
        )
    if not has_input and requires_body(socket):
        raise InvalidInput(f"{socket.name} needs an input", remedy="send it as the body")


def _json_payload(body: bytes) -> Payload:
    """Return the payload of a JSON body; errors name no options of the command line."""
    try:
        return calls.json_payload(body)
    except InvalidInput as error:
        if "--" not in error.remedy:
            raise
        remedy = "send one JSON value, or text with Content-Type: text/plain"
        raise InvalidInput(error.message, remedy=remedy) from error


def payloads_of(body: bytes, content_type: str, *, is_named: bool = False) -> Sequence[Payload]:
    """Return the input of a call; with `is_named`, each member of a JSON object is an argument.

    >>> [item.body for item in payloads_of(b"", "")]
    [b'null']
    >>> [(item.argument, item.body) for item in payloads_of(b'{"a": 1, "b": [2]}', "", is_named=True)]
    [('a', b'1'), ('b', b'[2]')]

    Raises:
        InvalidInput: the body is not what its type says.
    """
    kind = content_type.partition(";")[0].strip().lower()
    if kind == BYTES:
        return [calls.bytes_payload(body)]
    if kind == TEXT:
        try:
            return [calls.text_payload(body.decode())]
        except UnicodeDecodeError as error:
            raise InvalidInput("the text is not UTF-8") from error
    if kind not in (
        "",
        "application/json",
        "application/x-www-form-urlencoded",
    ) and not kind.endswith("+json"):
        raise UnsupportedType(
            f'cannot read "{kind}"',
            remedy="send application/json, text/plain or application/octet-stream",
        )
    payload = _json_payload(body or b"null")
    return _arguments(payload) if is_named else [payload]


def _arguments(payload: Payload) -> list[Payload]:
    try:
        members = decoding.decode(payload.body, dict[str, msgspec.Raw])
    except msgspec.ValidationError as error:
        raise InvalidInput("with ?named the body must be a JSON object of arguments") from error
    if not members:
        raise InvalidInput("with ?named the body must name at least one argument")
    if bad := [
        name for name in members if not name or "," in name or "\0" in name or len(name) > _MAX_NAME
    ]:
        raise RejectedInput(
            f"invalid argument name {bad[0][:40]!r}", "malformed", "see /openapi.json"
        )
    return [Payload(body=bytes(value), argument=name) for name, value in members.items()]
