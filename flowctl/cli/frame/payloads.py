"""The input of calls on the command line: DATA, `--arg`, `--text` and `--bytes`."""

import os
from collections.abc import Callable

from msgspec import structs

from flowctl.cli.frame.session import read_stdin
from flowctl.errors import InvalidInput, NotText
from flowctl.model.calls.messages import Payload, as_given
lazy from flowctl.base.text import texts
lazy from flowctl.services.calls import calls

Form = Callable[[bytes], Payload]
"""Converts the given data to a payload."""


def read_payloads(data: str | None, *, form: Form, arguments: list[str]) -> list[Payload]:
    """Return the payloads given as DATA or `--arg`.

    Raises:
        InvalidInput: the data is invalid, or given twice.
    """
    if arguments:
        if data is not None:
            raise InvalidInput("give DATA or --arg, not both")
        return [_argument(argument, form) for argument in dict.fromkeys(arguments)]
    payload = form(_content(data))
    return [payload if data is None else as_given(payload)]


def _content(data: str | None) -> bytes:
    if data is None:
        return b"null"
    return read_stdin() if data == "-" else os.fsencode(data)


def form_of(text: bool, raw: bool) -> Form:
    """Return how to convert the data, according to `--text` and `--bytes`."""
    if text and raw:
        raise InvalidInput("give --text or --bytes, not both")
    if text:
        return _text
    return calls.bytes_payload if raw else calls.json_payload


def _text(content: bytes) -> Payload:
    try:
        return calls.text_payload(
            texts.decode(content, "FILE").removesuffix("\n").removesuffix("\r")
        )
    except NotText as error:
        raise InvalidInput(
            f"the data is not UTF-8 text: line {error.line}, column {error.column}: {error.reason}",
            remedy=f"{error.remedy}; or add --bytes to send it unmodified",
        ) from error


def _argument(text: str, form: Form) -> Payload:
    name, equals, value = text.partition("=")
    if not equals or not name:
        raise InvalidInput(f'invalid argument "{text}"', remedy="write --arg NAME=JSON")
    return structs.replace(form(value.encode()), argument=name)
