"""Fast encoding of publishes, and decoding of deliveries and returned messages. Pure.

pika creates objects for every frame, looks up listeners for each, and sends each with a separate
system call. Here a publish is encoded into one piece of bytes, and a delivery is decoded from the
receive buffer.

A frame has a type (1 method, 2 content header, 3 body), a channel and a size in 7 bytes, then its
payload, then `END`. A message consists of a method frame, a header frame and its body frames.
`decode_delivery` reads all of them at once; `Contents` assembles those that it cannot, such as
large or interleaved ones.
"""

import struct
from collections.abc import Iterable, Mapping
from functools import lru_cache
from itertools import starmap
from typing import Any

from msgspec import Struct
from pika.data import decode_short_string

from flowctl.broker.rabbit.amqp.fields import (
    CONTENT_TYPE,
    CORRELATION,
    HEADERS,
    MESSAGE_ID,
    MODE,
    REPLY_TO,
    TIMESTAMP,
    read_properties,
)

END = b"\xce"
SMALL = 128 * 1024
"""Maximum body size up to which an incomplete delivery stays in the buffer to await the rest."""

_FRAME = struct.Struct(">BHL")
_METHOD = struct.Struct(">BHLL")
_PUBLISH = struct.Struct(">BHLLH")
_HEADER = struct.Struct(">BHLHHQ")
_CONTENT = struct.Struct(">BHLHHQH")
_NUMBER = struct.Struct(">QB")
_LONG = struct.Struct(">Q")
_SIZE = struct.Struct(">L")
_INT = struct.Struct(">i")
_BIG = struct.Struct(">q")
_FLAGS = struct.Struct(">H")
_ACK_FRAME = struct.Struct(">BHLLQBB")
_BASIC = 60
_DECLARE_METHOD = 0x0032000A
_CONSUME_METHOD = 0x003C0014
_CANCEL_METHOD = 0x003C001E
_PUBLISH_METHOD = 0x003C0028
_RETURN_METHOD = 0x003C0032
_ACK_METHOD = 0x003C0050
_NACK_METHOD = 0x003C0078
_DELIVER_METHOD = 0x003C003C
_NO_ARGUMENTS = bytes(4)
_SHORTS = [bytes([size]) for size in range(256)]


class Delivered(Struct, frozen=True):
    """A received message, with its properties as a table."""

    channel: int
    consumer: str
    number: int
    redelivered: bool
    properties: dict[str, Any]
    body: bytes
    place: bytes = b""
    """The exchange and the routing key that it was published with."""

    @property
    def routing_key(self) -> str:
        """Return the routing key that it was published with."""
        _, at = decode_short_string(self.place, 0)
        return str(decode_short_string(self.place, at)[0])


class Returned(Struct, frozen=True):
    """A message that the broker could not route."""

    channel: int
    queue: str
    properties: dict[str, Any]


class Confirm(Struct, frozen=True):
    """The broker accepted or refused a published message, or all up to it."""

    channel: int
    number: int
    multiple: bool
    is_refused: bool


def encode_properties(properties: Mapping[str, Any], mode: int) -> bytes:
    """Return flags and values of a content header.

    Raises:
        TypeError: a header has a type that only pika can encode.
    """
    flags = MODE
    content_type = correlation = reply_to = message_id = stamp = table = b""

    if (text := properties.get("content_type")) is not None:
        flags |= CONTENT_TYPE
        content_type = _short(text)
    if (headers := properties.get("headers")) is not None:
        flags |= HEADERS
        table = _table(headers)
    if (text := properties.get("correlation_id")) is not None:
        flags |= CORRELATION
        correlation = _short(text)
    if (text := properties.get("reply_to")) is not None:
        flags |= REPLY_TO
        reply_to = _short(text)
    if (text := properties.get("message_id")) is not None:
        flags |= MESSAGE_ID
        message_id = _short(text)
    if (seconds := properties.get("timestamp")) is not None:
        flags |= TIMESTAMP
        stamp = _LONG.pack(seconds)

    head = _FLAGS.pack(flags) + content_type + table + _SHORTS[mode]
    return head + correlation + reply_to + message_id + stamp


def encode_publish(
    channel: int,
    route: bytes,
    properties: bytes,
    body: bytes,
    most: int,
) -> bytes:
    """Return the frames of a publish; `most` is the maximum bytes of the body in one frame."""
    size = len(body)
    head = _HEADER.pack(2, channel, len(properties) + 12, _BASIC, 0, size)
    pieces = [route, head, properties, END]
    for start in range(0, size, most):
        part = body[start : start + most]
        pieces += (_FRAME.pack(3, channel, len(part)), part, END)
    return b"".join(pieces)


def encode_route(channel: int, exchange: str, queue: str, *, mandatory: bool) -> bytes:
    """Return the method frame of a publish, which contains its destination."""
    place = _short(exchange) + _short(queue)
    head = _PUBLISH.pack(1, channel, len(place) + 7, _PUBLISH_METHOD, 0)
    return head + place + _SHORTS[mandatory] + END


def encode_acks(channel: int, upto: int, alone: Iterable[int]) -> bytes:
    """Return the frames that acknowledge all deliveries up to `upto`, and those in `alone`."""
    chosen = [(upto, True)] if upto else []
    chosen += [(number, False) for number in alone]
    return b"".join(
        [
            _ACK_FRAME.pack(1, channel, 13, _ACK_METHOD, number, multiple, END[0])
            for number, multiple in chosen
        ]
    )


def encode_count(channel: int, queue: str) -> bytes:
    """Return the frame of a passive declaration, whose answer has the length of a queue."""
    return _method(channel, _DECLARE_METHOD, b"\0\0" + _short(queue) + b"\1" + _NO_ARGUMENTS)


def encode_consume(channel: int, queue: str, tag: str, *, nowait: bool) -> bytes:
    """Return the frame that starts a consumer; with `nowait`, the broker does not confirm it."""
    names = _short(queue) + _short(tag)
    return _method(channel, _CONSUME_METHOD, b"\0\0" + names + _SHORTS[nowait << 3] + _NO_ARGUMENTS)


def encode_cancel(channel: int, tag: str) -> bytes:
    """Return the frame that cancels a consumer, without a confirmation."""
    return _method(channel, _CANCEL_METHOD, _short(tag) + b"\1")


def _method(channel: int, method: int, arguments: bytes) -> bytes:
    return _METHOD.pack(1, channel, len(arguments) + 4, method) + arguments + END


def _short(text: str) -> bytes:
    data = text.encode()
    return _SHORTS[len(data)] + data


def _table(headers: Mapping[str, Any]) -> bytes:
    """Encode a table of headers, preceded by its size."""
    body = b"".join(starmap(_entry, headers.items()))
    size: bytes = _SIZE.pack(len(body))
    return size + body


@lru_cache(maxsize=64, typed=True)
def _entry(name: str, value: Any) -> bytes:
    """Encode a header; most are the same as in the message before."""
    return _short(name) + _value(value)


def _value(value: Any) -> bytes:
    """Encode the value of a header, preceded by the letter of its type."""
    kind = type(value)
    if kind is str:
        data: bytes = value.encode()
        return b"S" + _SIZE.pack(len(data)) + data
    if kind is bool:
        return b"t\1" if value else b"t\0"
    if kind is int:
        small: bool = -(2**31) <= value < 2**31
        packed: bytes = _INT.pack(value) if small else _BIG.pack(value)
        return (b"I" if small else b"l") + packed
    raise TypeError(f"a header of type {kind.__name__}")


Whole = tuple[Delivered, int]
"""A delivery, and its end in the receive buffer."""


class _Partial(Exception):
    """The delivery is incomplete."""


class _NotDecodable(Exception):
    """It is not a delivery, or one that must be decoded frame by frame."""


def decode_delivery(data: bytes, at: int) -> Whole | bool:
    """Decode the delivery at this offset.

    True: it is incomplete; False: it must be decoded frame by frame.
    """
    try:
        return _decode(data, at)
    except _Partial:
        return True
    except _NotDecodable, struct.error, IndexError:
        return False


def _decode(data: bytes, at: int) -> Whole:
    kind, channel, size, method = _METHOD.unpack_from(data, at)
    if kind != 1 or method != _DELIVER_METHOD:
        raise _NotDecodable

    header = at + size + 8
    if len(data) < header + _CONTENT.size:
        raise _Partial
    kind, header_channel, length, class_, _, body_size, flags = _CONTENT.unpack_from(data, header)
    if (kind, header_channel, class_) != (2, channel, _BASIC):
        raise _NotDecodable

    start = header + length + 8
    body, end = _read_body(data, start, channel, body_size)
    if not data[header - 1] == data[start - 1] == data[end - 1] == END[0]:
        raise _NotDecodable

    consumer, at = decode_short_string(data, at + _METHOD.size)
    number, redelivered = _NUMBER.unpack_from(data, at)
    properties = read_properties(data, header + _CONTENT.size, start - 1, flags)
    place = data[at + _NUMBER.size : header - 1]
    delivery = Delivered(
        channel, str(consumer), number, bool(redelivered & 1), properties, body, place
    )
    return delivery, end


def _read_body(data: bytes, at: int, channel: int, size: int) -> tuple[bytes, int]:
    """Return the body and where it ends."""
    end = at + _FRAME.size + size
    if size and end < len(data) and _FRAME.unpack_from(data, at) == (3, channel, size):
        return data[end - size : end], end + 1  # one frame, as nearly always

    parts: list[bytes] = []
    left = size
    while left > 0:
        if len(data) < at + _FRAME.size:
            raise _Partial if size <= SMALL else _NotDecodable

        kind, frame_channel, length = _FRAME.unpack_from(data, at)
        if kind != 3 or frame_channel != channel or length > left:
            raise _NotDecodable

        end = at + _FRAME.size + length
        if len(data) <= end:
            raise _Partial if size <= SMALL else _NotDecodable
        parts.append(data[at + _FRAME.size : end])
        at = end + 1
        left = left - length

    if len(data) < at:
        raise _Partial
    return (parts[0] if len(parts) == 1 else b"".join(parts)), at


def decode_confirm(data: bytes, at: int) -> Confirm | None:
    """Return the confirm in the complete frame at this offset; None if it contains none."""
    if len(data) < at + _ACK_FRAME.size:
        return None
    kind, channel, _, method, number, flags, _ = _ACK_FRAME.unpack_from(data, at)
    if kind != 1 or method not in (_ACK_METHOD, _NACK_METHOD):
        return None
    return Confirm(channel, number, bool(flags & 1), method == _NACK_METHOD)


def frame_end(data: bytes, at: int) -> int:
    """Return the end of the frame at this offset; 0 if it is incomplete."""
    if len(data) < at + _FRAME.size:
        return 0
    end: int = at + _FRAME.unpack_from(data, at)[2] + 8
    return end if len(data) >= end else 0


class Contents:
    """Assembles contents that are received frame by frame, separately for each channel."""

    def __init__(self) -> None:
        self._begun: dict[int, _Begun] = {}

    def take(self, data: bytes, at: int, end: int) -> Delivered | Returned | bool:
        """Process a frame; return the content that it completes.

        True: more frames follow; False: the frame does not belong to a content.
        """
        kind, channel, _ = _FRAME.unpack_from(data, at)
        if kind == 1 and end - at >= _METHOD.size:
            method = _METHOD.unpack_from(data, at)[3]
            if method not in (_DELIVER_METHOD, _RETURN_METHOD):
                return False
            self._begun[channel] = _Begun(method, data[at + _METHOD.size : end - 1])
            return True

        begun = self._begun.get(channel) if kind in (2, 3) else None
        if begun is None:
            return False

        if kind == 2:
            *_, begun.left, flags = _CONTENT.unpack_from(data, at)
            begun.properties = read_properties(data, at + _CONTENT.size, end - 1, flags)
        else:
            begun.parts.append(data[at + _FRAME.size : end - 1])
            begun.left -= len(begun.parts[-1])

        if begun.left > 0:
            return True
        del self._begun[channel]
        return begun.content(channel)


class _Begun:
    """An incomplete content."""

    __slots__ = ("arguments", "left", "method", "parts", "properties")

    def __init__(self, method: int, arguments: bytes) -> None:
        self.method = method
        self.arguments = arguments
        self.left = 0
        self.properties: dict[str, Any] = {}
        self.parts: list[bytes] = []

    def content(self, channel: int) -> Delivered | Returned:
        """Return the complete content."""
        if self.method == _RETURN_METHOD:
            # After the code come its text, the exchange and the queue.
            _, at = decode_short_string(self.arguments, 2)
            _, at = decode_short_string(self.arguments, at)
            return Returned(
                channel, str(decode_short_string(self.arguments, at)[0]), self.properties
            )

        consumer, at = decode_short_string(self.arguments, 0)
        number, redelivered = _NUMBER.unpack_from(self.arguments, at)
        return Delivered(
            channel,
            str(consumer),
            number,
            bool(redelivered & 1),
            self.properties,
            b"".join(self.parts),
            self.arguments[at + _NUMBER.size :],
        )
