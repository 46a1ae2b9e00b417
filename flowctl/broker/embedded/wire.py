"""Encoding of message properties in the embedded broker: JSON, stored beside the body."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec.structs import replace

from flowctl import decoding
from flowctl.broker.properties import from_properties, salvage, to_properties
from flowctl.errors import FlowError, Malformed
from flowctl.model.calls.messages import Message


def pack(message: Message) -> bytes:
    """Encode the properties of a message.

    Raises:
        Malformed: an id or a header cannot be written.
        TooLarge: the body or the headers are over their limit.
    """
    return msgspec.json.encode(to_properties(message))


def unpack(kept: bytes, body: bytes) -> Message:
    """Decode a stored message.

    Raises:
        Malformed: it was written by another program.
    """
    return from_properties(_decode(kept), body)


def show(kept: bytes, body: bytes) -> Message:
    """Decode a stored message for display, even if it is malformed."""
    try:
        return salvage(_decode(kept), body)
    except Malformed as error:
        return replace(salvage({}, body), reason=error.message)


def mark(kept: bytes, body: bytes, *, reason: str, origin: str) -> bytes:
    """Add a reason and an origin to stored properties; unreadable ones are left unchanged."""
    try:
        return pack(replace(unpack(kept, body), reason=reason, origin=origin))
    except FlowError:
        return kept


def _decode(kept: bytes) -> dict[str, Any]:
    try:
        return decoding.decode(kept, dict[str, Any])
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError, TypeError) as error:
        raise Malformed(f"unreadable properties: {error}") from error
