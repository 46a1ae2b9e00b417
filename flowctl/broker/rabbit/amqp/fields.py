"""Decodes message properties and header tables of AMQP 0-9-1 as RabbitMQ encodes them. Pure.

Values become plain Python objects. Unreadable properties make only their message malformed and do
not affect the connection.
"""

import struct
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from functools import lru_cache
from typing import Any

from flowctl.broker.properties import PREFIX

CONTENT_TYPE, HEADERS, MODE, CORRELATION = 1 << 15, 1 << 13, 1 << 12, 1 << 10
REPLY_TO, MESSAGE_ID, TIMESTAMP = 1 << 9, 1 << 7, 1 << 6
"""Flags of the properties that flowctl writes."""
UNREADABLE = {"headers": {PREFIX + "attempt": "properties that cannot be read"}}
"""Marks a message as malformed."""

_UNKNOWN = 0b11
"""An unused flag, and the one that announces further flags."""
_ERRORS = (ValueError, LookupError, ArithmeticError, RecursionError, struct.error)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_SIZE = struct.Struct(">L")
_LONG = struct.Struct(">Q")
_DECIMAL = struct.Struct(">Bi")
_last_headers: list[tuple[bytes, dict[str | bytes, Any]]] = [(bytes(4), {})]
_Read = Callable[[bytes, int], tuple[Any, int]]


def read_properties(data: bytes, at: int, end: int, flags: int) -> dict[str, Any]:
    """Decode the properties between two offsets; `UNREADABLE` if that fails."""
    if flags & _UNKNOWN:
        return UNREADABLE

    properties: dict[str, Any] = {}
    try:
        for name, read in _plan(flags):
            if read is read_short:  # most are: a call for each would double the time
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


def read_short(data: bytes, at: int) -> tuple[str | bytes, int]:
    """Return the short string at an offset, as bytes if it is not UTF-8, and its end."""
    end = at + 1 + data[at]
    try:
        return data[at + 1 : end].decode(), end
    except UnicodeDecodeError:
        return data[at + 1 : end], end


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
        table, end = _read_table(data, at)
        encoded = data[at:end]
        if end > len(data):  # cut off
            return table, end
        _last_headers[0] = encoded, table
    return table.copy(), at + len(encoded)


def _read_table(data: bytes, at: int) -> tuple[dict[str | bytes, Any], int]:
    (size,) = _SIZE.unpack_from(data, at)
    at += 4
    limit = at + size
    table: dict[str | bytes, Any] = {}
    while at < limit:
        name, at = read_short(data, at)
        table[name], at = _READERS[data[at]](data, at + 1)
    return table, at


def _read_list(data: bytes, at: int) -> tuple[list[Any], int]:
    (size,) = _SIZE.unpack_from(data, at)
    at += 4
    limit = at + size
    values: list[Any] = []
    while at < limit:
        value, at = _READERS[data[at]](data, at + 1)
        values.append(value)
    return values, at


def _read_bytes(data: bytes, at: int) -> tuple[bytes, int]:
    (size,) = _SIZE.unpack_from(data, at)
    end = at + 4 + size
    return data[at + 4 : end], end


def _read_text(data: bytes, at: int) -> tuple[str | bytes, int]:
    (size,) = _SIZE.unpack_from(data, at)
    end = at + 4 + size
    try:
        return data[at + 4 : end].decode(), end
    except UnicodeDecodeError:
        return data[at + 4 : end], end


def _read_flag(data: bytes, at: int) -> tuple[bool, int]:
    return data[at] != 0, at + 1


def _read_void(_data: bytes, at: int) -> tuple[None, int]:
    return None, at


def _read_time(data: bytes, at: int) -> tuple[datetime | int, int]:
    seconds = _LONG.unpack_from(data, at)[0]
    try:
        return _EPOCH + timedelta(seconds=seconds), at + 8
    except OverflowError:
        return seconds, at + 8


def _read_decimal(data: bytes, at: int) -> tuple[Decimal, int]:
    places, number = _DECIMAL.unpack_from(data, at)
    return Decimal(number).scaleb(-places), at + 5


def _number(form: str) -> _Read:
    """Return the reader of a number with this `struct` format."""
    packed = struct.Struct(form)
    unpack = packed.unpack_from
    size = packed.size

    def read(data: bytes, at: int) -> tuple[Any, int]:
        return unpack(data, at)[0], at + size

    return read


_READERS: dict[int, _Read] = {
    ord("S"): _read_text,
    ord("t"): _read_flag,
    ord("I"): _number(">i"),
    ord("l"): _number(">q"),
    ord("L"): _number(">q"),
    ord("b"): _number(">b"),
    ord("B"): _number(">B"),
    ord("s"): _number(">h"),
    ord("U"): _number(">h"),
    ord("u"): _number(">H"),
    ord("i"): _number(">I"),
    ord("f"): _number(">f"),
    ord("d"): _number(">d"),
    ord("D"): _read_decimal,
    ord("T"): _read_time,
    ord("F"): _read_table,
    ord("A"): _read_list,
    ord("x"): _read_bytes,
    ord("V"): _read_void,
}
"""The type letters of RabbitMQ, which differ from those of the standard."""

_PROPERTIES: tuple[tuple[int, str, _Read], ...] = (
    (CONTENT_TYPE, "content_type", read_short),
    (1 << 14, "content_encoding", read_short),
    (HEADERS, "headers", _read_headers),
    (MODE, "delivery_mode", _read_octet),
    (1 << 11, "priority", _read_octet),
    (CORRELATION, "correlation_id", read_short),
    (REPLY_TO, "reply_to", read_short),
    (1 << 8, "expiration", read_short),
    (MESSAGE_ID, "message_id", read_short),
    (TIMESTAMP, "timestamp", _read_stamp),
    (1 << 5, "type", read_short),
    (1 << 4, "user_id", read_short),
    (1 << 3, "app_id", read_short),
    (1 << 2, "cluster_id", read_short),
)
