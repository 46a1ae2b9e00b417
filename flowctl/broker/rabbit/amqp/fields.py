"""Decodes the properties of a message of AMQP 0-9-1; pika decodes the table of headers. Pure.

Values become plain Python objects. Unreadable properties make only their message malformed and do
not affect the connection.
"""

import struct
from collections.abc import Callable
from functools import lru_cache
from typing import Any

from pika.data import LongLong, decode_short_string, decode_table
from pika.exceptions import ProtocolSyntaxError

from flowctl.broker.properties import PREFIX

CONTENT_TYPE, HEADERS, MODE, CORRELATION = 1 << 15, 1 << 13, 1 << 12, 1 << 10
REPLY_TO, MESSAGE_ID, TIMESTAMP = 1 << 9, 1 << 7, 1 << 6
"""Flags of the properties that flowctl writes."""
UNREADABLE = {"headers": {PREFIX + "attempt": "properties that cannot be read"}}
"""Marks a message as malformed."""

_UNKNOWN = 0b11
"""An unused flag, and the one that announces further flags."""
_ERRORS = (ProtocolSyntaxError, LookupError, struct.error)
_LONG = struct.Struct(">Q")
_last_headers: list[tuple[bytes, dict[str | bytes, Any]]] = [(bytes(4), {})]
_Read = Callable[[bytes, int], tuple[Any, int]]


def read_properties(data: bytes, at: int, end: int, flags: int) -> dict[str, Any]:
    """Decode the properties between two offsets; `UNREADABLE` if that fails."""
    if flags & _UNKNOWN:
        return UNREADABLE

    properties: dict[str, Any] = {}
    try:
        for name, read in _plan(flags):
            if read is decode_short_string:  # most are: a call for each would double the time
                start = at + 1
                at = start + data[at]
                try:
                    properties[name] = data[start:at].decode()
                except UnicodeDecodeError:
                    properties[name] = data[start:at]
            else:
                properties[name], at = read(data, at)
    except _ERRORS:
        return UNREADABLE
    return properties if at == end else UNREADABLE


@lru_cache(maxsize=256)
def _plan(flags: int) -> tuple[tuple[str, _Read], ...]:
    """Return the decoders of the present properties, in order."""
    return tuple((name, read) for flag, name, read in _PROPERTIES if flags & flag)


def _read_octet(data: bytes, at: int) -> tuple[int, int]:
    return data[at], at + 1


def _read_stamp(data: bytes, at: int) -> tuple[int, int]:
    return _LONG.unpack_from(data, at)[0], at + 8


def _read_headers(data: bytes, at: int) -> tuple[dict[str | bytes, Any], int]:
    """Decode a table, unless it repeats the last: all messages of a send have the same headers."""
    encoded, table = _last_headers[0]
    if not data.startswith(encoded, at):
        decoded, end = decode_table(data, at)
        # msgspec, and the checks of a header's type, accept no subclass of int.
        table = {
            name: int(value) if type(value) is LongLong else value
            for name, value in decoded.items()
        }
        encoded = data[at:end]
        if end > len(data):  # cut off
            return table, end
        _last_headers[0] = encoded, table
    return table.copy(), at + len(encoded)


_PROPERTIES: tuple[tuple[int, str, _Read], ...] = (
    (CONTENT_TYPE, "content_type", decode_short_string),
    (1 << 14, "content_encoding", decode_short_string),
    (HEADERS, "headers", _read_headers),
    (MODE, "delivery_mode", _read_octet),
    (1 << 11, "priority", _read_octet),
    (CORRELATION, "correlation_id", decode_short_string),
    (REPLY_TO, "reply_to", decode_short_string),
    (1 << 8, "expiration", decode_short_string),
    (MESSAGE_ID, "message_id", decode_short_string),
    (TIMESTAMP, "timestamp", _read_stamp),
    (1 << 5, "type", decode_short_string),
    (1 << 4, "user_id", decode_short_string),
    (1 << 3, "app_id", decode_short_string),
    (1 << 2, "cluster_id", decode_short_string),
)
