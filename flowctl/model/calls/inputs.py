"""The input of a call in its record: text unchanged, other data as base64."""

from __future__ import annotations

import base64

from msgspec import Struct

MOST_INPUT = 64 * 1024
"""Maximum size of a recorded input in bytes; calls with a larger one cannot be repeated."""
ARGUMENTS = "application/x-flowctl-arguments"
"""Content type of a JSON object of keyword arguments; the socket runs with them, without a join."""

_BASE64 = "base64;"


class StoredInput(Struct, frozen=True):
    """An input as stored in two columns."""

    text: str = ""
    type: str = ""
    """The content type, with a mark if the text is base64; empty if no input is recorded."""


class Input(Struct, frozen=True, kw_only=True):
    """The input of a call."""

    content_type: str
    body: bytes


def keep(content_type: str, body: bytes) -> StoredInput:
    """Return an input as it is recorded; empty if it is too large.

    >>> keep("application/json", b"[1]")
    StoredInput(text='[1]', type='application/json')
    """
    if len(body) > MOST_INPUT:
        return StoredInput()
    if 0 not in body:  # Postgres cannot store NUL in text
        try:
            return StoredInput(body.decode(), content_type)
        except UnicodeDecodeError:
            pass
    return StoredInput(base64.b64encode(body).decode(), _BASE64 + content_type)


def restore(text: str, kept_type: str) -> Input | None:
    """Return the recorded input, or None if there is none.

    >>> kept = keep("text/plain", b"\\xff")
    >>> restore(kept.text, kept.type).body
    b'\\xff'
    """
    if not kept_type:
        return None
    if kept_type.startswith(_BASE64):
        return Input(content_type=kept_type.removeprefix(_BASE64), body=base64.b64decode(text))
    return Input(content_type=kept_type, body=text.encode())
