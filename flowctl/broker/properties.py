"""Conversion of a `Message` to AMQP properties and headers, the same for both brokers. Pure.

Properties of other clients are either read or refused as `Malformed`; the body is never parsed
here. A field without an AMQP property has the header `x-fc-FIELD`, unless it has its default.
Texts, flags and whole numbers are written unchanged, other types as JSON.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from functools import partial
from itertools import compress
from operator import attrgetter, ne
from typing import Any

import msgspec
from msgspec import structs

from flowctl.base import decoding
from flowctl.errors import Malformed, TooLarge
from flowctl.model.calls.messages import Gather, Message, Outgoing
from flowctl.model.calls.values import JSON, Value, check_size
from flowctl.model.ids import CallId, RunId, new_id
from flowctl.portable.tasks.tags import to_tags

MAX_HEADERS = 64 * 1024
"""Bytes of all headers together; they must fit into one AMQP frame."""
MAX_SHORT = 255
"""Bytes of an AMQP short string: ids, reply_to, content type, header names."""
MAX_NAME = 1000
"""Bytes of a name in a header: Postgres limits the rows of an index to 2,704 bytes."""
MAX_NUMBER = 2**31 - 1
"""Numbers have 32 bits on the wire."""

PREFIX = "x-fc-"
_SENT = PREFIX + "sent-us"
_IN_PROPERTIES = ("id", "run_id", "content_type", "reply_to", "sent_at")
_WITHOUT_HEADER = ("body", *_IN_PROPERTIES, "extra", "delayed_until")
_OF_W3C = ("traceparent", "tracestate")
_FIELDS = {
    field.name if field.name in _OF_W3C else PREFIX + field.name.replace("_", "-"): field
    for field in structs.fields(Message)
    if field.name not in _WITHOUT_HEADER
}
"""The field of a message for each header."""
_TYPES = {
    header: getattr(field.type, "__supertype__", field.type) for header, field in _FIELDS.items()
}
"""The type of each header's value. A `NewType`, such as the name of a queue, counts as its base."""
_field_values = attrgetter(*(field.name for field in _FIELDS.values()))
_DEFAULTS = tuple(field.default for field in _FIELDS.values())
_Headers = dict[str, Any]
_last_headers: list[tuple[tuple[Any, ...], datetime | None, _Headers, _Headers]] = [
    (_DEFAULTS, None, {}, {})
]
"""The last message's values and time, the headers for these values, and all its headers."""
_NUMBERS = tuple(header for header, kind in _TYPES.items() if kind is int)
_AS_JSON = tuple(header for header, kind in _TYPES.items() if kind not in (str, bool, int))
_STORED = {
    PREFIX + "parent": MAX_SHORT,
    PREFIX + "replays": MAX_SHORT,
    PREFIX + "sender": MAX_SHORT,
    PREFIX + "plug": MAX_NAME,
    PREFIX + "argument": MAX_NAME,
    PREFIX + "canvas": MAX_NAME,
}
"""Headers stored in indexed columns of the state database, with their maximum bytes."""
_BROKERS_OWN = ("x-death", "x-first-death-", "x-last-death-", "x-delivery-", "x-acquired-")
_COPIES = ("CC", "BCC")
"""Headers that make RabbitMQ copy a message into further queues."""
_NOT_FOREIGN = (PREFIX, *_BROKERS_OWN)
_SHORT = ("message_id", "correlation_id", "content_type", "reply_to")
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND = timedelta(microseconds=1)


def to_properties(message: Message) -> dict[str, Any]:
    """Return the AMQP properties of a message; `headers` is one of them.

    Raises:
        Malformed: an id or a header cannot be written to the wire.
        TooLarge: the body or the headers are over their limit.
    """
    check_size(message)
    headers = _headers(message)

    properties: dict[str, Any] = {
        "message_id": message.id,
        "correlation_id": message.run_id,
        "content_type": message.content_type,
        "headers": headers,
    }
    if message.reply_to:
        properties["reply_to"] = message.reply_to
    if message.sent_at:
        properties["timestamp"] = headers[_SENT] // 1_000_000  # it holds whole seconds only

    if not _is_plain(f"{message.id}{message.run_id}{message.content_type}{message.reply_to}"):
        for name in _SHORT:
            _check_name(name, properties.get(name, ""))
    return properties


def from_properties(properties: Mapping[str, Any], body: bytes) -> Message:
    """Return the message for AMQP properties; missing ids are generated.

    Raises:
        Malformed: a property or a header of flowctl has an invalid type or value.
    """
    headers = properties.get("headers") or {}
    if not isinstance(headers, dict):
        raise Malformed("the headers are not a table")

    fields: dict[str, Any] = {}
    extra = {}
    for header, value in headers.items():
        if known := _READERS.get(header):
            fields[known[0]] = known[1](header, value)
        elif isinstance(value, str) and _is_foreign(header):
            extra[header] = value

    call_id, run_id, content_type, reply_to = _read_short_strings(properties)
    call_id = call_id or new_id()
    message = Message(
        id=CallId(call_id),
        run_id=RunId(run_id or call_id),
        body=body,
        content_type=content_type or JSON,
        reply_to=reply_to,
        sent_at=_read_time(properties.get("timestamp"), headers.get(_SENT)),
        extra=extra,
    )
    # To pass `fields` above would put all arguments into a dictionary first.
    return structs.replace(message, **fields) if fields else message


def salvage(properties: Mapping[str, Any], body: bytes) -> Message:
    """Return a message for display even if it is malformed; then `reason` says why."""
    try:
        return from_properties(properties, body)
    except Malformed as error:
        message_id = properties.get("message_id")
        # The ID must be storable, since the message may be parked.
        is_usable = isinstance(message_id, str) and message_id and message_id.isprintable()
        call_id = str(message_id) if is_usable else new_id()
        return structs.replace(Message.first(CallId(call_id), Value(body)), reason=str(error))


def encode_all[T](
    messages: Iterable[Outgoing], encode: Callable[[Outgoing], T]
) -> tuple[list[T], dict[str, str]]:
    """Return the encoded messages, and the reasons of those that cannot be encoded."""
    encoded: list[T] = []
    refused: dict[str, str] = {}
    for outgoing in messages:
        try:
            encoded.append(encode(outgoing))
        except TooLarge:
            refused[outgoing.message.id] = "too large"
        except Malformed:
            refused[outgoing.message.id] = "refused"
    return encoded, refused


def republish_headers(headers: Mapping[Any, Any]) -> dict[Any, Any]:
    """Return the headers of a delivered message for publishing it to another queue.

    Headers of the broker are removed, since they describe the old queue, such as its count of
    deliveries.
    """
    return {
        name: value
        for name, value in headers.items()
        if not (isinstance(name, str) and name.startswith(_BROKERS_OWN)) and name not in _COPIES
    }


def _headers(message: Message) -> dict[str, Any]:
    # The messages of one send have the same values; to compare them is faster than a hash.
    values = _field_values(message)
    sent_at = message.sent_at
    last = _last_headers[0]
    is_same = values == last[0]
    if is_same and sent_at is last[1] and not message.extra:
        return last[3].copy()

    if is_same:
        fields = last[2]
    elif values == _DEFAULTS:
        fields = {}
    else:
        fields = _field_headers(values)

    headers = fields.copy()
    if message.extra:
        headers |= {name: text for name, text in message.extra.items() if _is_foreign(name)}
    if sent_at:
        headers[_SENT] = (sent_at - _EPOCH) // _MICROSECOND

    if not _is_plain("".join([*headers, *map(str, headers.values())])):
        _check_headers(headers)
    if not message.extra:
        _last_headers[0] = values, sent_at, fields, headers.copy()
    return headers


def _field_headers(values: tuple[Any, ...]) -> dict[str, Any]:
    headers = dict(
        compress(zip(_FIELDS, values, strict=True), map(ne, values, _DEFAULTS, strict=False))
    )
    for header in _NUMBERS:
        if not 0 <= headers.get(header, 0) <= MAX_NUMBER:
            raise Malformed(f"{_FIELDS[header].name} {headers[header]} cannot be sent")
    for header in _AS_JSON:
        if header in headers:
            headers[header] = msgspec.json.encode(headers[header]).decode()
    return headers


def _is_plain(text: str) -> bool:
    """Return whether a text, and so each part of it, passes all checks of names."""
    return len(text) <= MAX_SHORT and text.isascii() and "\0" not in text


def _check_headers(headers: Mapping[str, Any]) -> None:
    for name, value in headers.items():
        check_short("header name", name)
        if name in _STORED:
            _check_name(name, value, _STORED[name])
    size = sum(len(_encode_text("a header", f"{k}{v}")) for k, v in headers.items())
    if size > MAX_HEADERS:
        raise TooLarge(f"headers of {size:,} bytes are over the limit of {MAX_HEADERS:,}")


def check_short(what: str, text: str, most: int = MAX_SHORT) -> None:
    """Refuse a text that is longer than an AMQP short string.

    Raises:
        Malformed: it has more than `most` bytes.
    """
    size = len(text) if text.isascii() else len(_encode_text(what, text))
    if size > most:
        raise Malformed(f'{what} "{text[:40]}..." is longer than {most} bytes')


def _encode_text(what: str, text: str) -> bytes:
    try:
        return text.encode()
    except UnicodeEncodeError as error:
        raise Malformed(f"{what} is not text: {error.reason}") from error


def _read_short_strings(properties: Mapping[str, Any]) -> Sequence[Any]:
    """Return the properties of `_SHORT`."""
    get = properties.get
    values = (
        get("message_id", ""),
        get("correlation_id", ""),
        get("content_type", ""),
        get("reply_to", ""),
    )

    try:
        if _is_plain("".join(values)):
            return values
    except TypeError:  # not all are texts
        pass

    texts = list(map(_read_text, _SHORT, values, strict=False))
    for name, text in zip(_SHORT, texts, strict=True):
        if name != "reply_to":  # it is not stored
            _check_name(name, text)
    return texts


def _read_text(name: str, value: object) -> str:
    if type(value) is str:
        return value
    if value is None:
        return ""
    if not isinstance(value, bytes):
        raise Malformed(f"{name} is {type(value).__name__}, not text")
    try:
        return value.decode()
    except UnicodeDecodeError as error:
        raise Malformed(f"{name} is not UTF-8") from error


def _read_stored(name: str, value: object) -> str:
    if type(value) is str and _is_plain(value):
        return value
    text = _read_text(name, value)
    _check_name(name, text, _STORED[name])
    return text


def _check_name(name: str, text: str, most: int = MAX_SHORT) -> None:
    check_short(name, text, most)
    if "\0" in text:
        raise Malformed(f"{name} contains a NUL character")


def _read_number(least: int, name: str, value: object) -> int:
    if type(value) is not int or not least <= value <= MAX_NUMBER:
        raise Malformed(f"{name} is not a number from {least} up")
    return value


def _read_json(field: structs.FieldInfo, name: str, value: object) -> Any:
    text = _read_text(name, value)
    if not text:
        return field.default
    if len(text) > MAX_HEADERS:
        raise Malformed(f"{name} is too long")
    try:
        return decoding.decode(text, field.type)
    except (msgspec.DecodeError, UnicodeEncodeError, RecursionError) as error:
        raise Malformed(f"{name}: {error}") from error


def _read_gathers(name: str, value: object) -> tuple[Gather, ...]:
    gathers: tuple[Gather, ...] = _read_json(_FIELDS[name], name, value)
    for gather in gathers:
        _check_name(name, gather.socket)
        _check_name(name, gather.call_id)
        _check_name(name, gather.generator)
        _check_name(name, gather.collector)
    return gathers


def _read_tags(name: str, value: object) -> tuple[str, ...]:
    try:
        return to_tags(_read_json(_FIELDS[name], name, value))
    except ValueError as error:
        raise Malformed(f"{name}: {error}") from error


def _read_flag(name: str, value: object) -> bool:
    if not isinstance(value, bool):
        raise Malformed(f"{name} is not true or false")
    return value


def _read_time(seconds: object, exact: object) -> datetime | None:
    if seconds is None:
        return None
    if type(seconds) is not int:
        raise Malformed("timestamp is not a number")
    if type(exact) is not int or exact // 1_000_000 != seconds:
        exact = seconds * 1_000_000
    try:
        return _EPOCH + _MICROSECOND * exact
    except OverflowError as error:
        raise Malformed(f"invalid timestamp {seconds}") from error


def _is_foreign(name: object) -> bool:
    """Return whether a header of another program is passed on; non-UTF-8 names are bytes."""
    return isinstance(name, str) and name not in _FIELDS and not name.startswith(_NOT_FOREIGN)


_Reader = Callable[[str, object], object]
_BY_TYPE: dict[object, _Reader] = {str: _read_text, bool: _read_flag, int: partial(_read_number, 0)}
_BY_HEADER: dict[str, _Reader] = {
    **dict.fromkeys(_STORED, _read_stored),
    PREFIX + "attempt": partial(_read_number, 1),
    PREFIX + "gathers": _read_gathers,
    PREFIX + "tags": _read_tags,
}
_READERS = {
    header: (
        field.name,
        _BY_HEADER.get(header) or _BY_TYPE.get(_TYPES[header]) or partial(_read_json, field),
    )
    for header, field in _FIELDS.items()
}
"""The field of a message for each header of flowctl, and the function that checks its value."""
