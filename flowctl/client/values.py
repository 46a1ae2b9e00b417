"""Converts the values and durations that callers give, and the results that they get.

None, booleans, numbers, text, lists and dictionaries with text as keys are sent as JSON; a tuple
gets a mark. Bytes, files, arrays and tables are sent in their own formats, also as parts
of a value. Values that JSON would change are refused.

A duration is seconds, text, a `timedelta`, or the `datetime` of its end.
"""

import json
from collections.abc import Iterable, Iterator
from contextlib import nullcontext
from datetime import datetime, timedelta
from functools import lru_cache
from typing import Any, overload

from flowctl.errors import InvalidInput, Malformed
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import (
    GivenNone,
    ObjectPayload,
    ParsedPayload,
    Payload,
    SendOptions,
)
from flowctl.model.calls.values import BYTES, JSON, NULL, Value
from flowctl.portable.converters.scalar_types import Converter
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.masked_originals import with_originals
from flowctl.portable.formats.references import LARGE, MARK, may_have_marks
from flowctl.portable.formats.type_marks import split
from flowctl.portable.formats.written_numbers import (
    fraction_reader,
    keeping_digits,
    may_have_decimals,
)
from flowctl.portable.tasks.durations import to_delay, to_seconds
from flowctl.portable.tasks.sending import Request
from flowctl.services.control import Control
lazy from flowctl.portable.converters.plain_values import dump_plain, load_plain
lazy from flowctl.portable.formats.plain_json import is_changed_by_json
lazy from flowctl.portable.formats.snapshots import snapshot
lazy from flowctl.portable.formats.value_files import placeholder
lazy from flowctl.portable.tasks.compositions import refuse_endless
lazy from flowctl.portable.tasks.signatures import schema_text
lazy from flowctl.services.calls import json_text
lazy from flowctl.services.values import payloads

_REMEDY = "send JSON values, bytes, files, numpy arrays, or pandas, polars or Arrow tables"
_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode
_BINARY = (bytes, bytearray, memoryview)
_COLLECTIONS = (*DICTS, list, tuple)
Duration = float | str | timedelta | datetime
"""Text is as in recipes, such as `1h30m`. A `datetime` without a time zone is local time."""
INSTANT = 1e-6
"""The timeout in seconds when no time is left; 0 would mean no limit."""


def payload(value: object, argument: str = "") -> Payload:
    """Return the body of a message for a Python value.

    >>> payload({"b": 1, "a": [None, "ü"]}).body.decode()
    '{"b":1,"a":[null,"ü"]}'
    >>> payload(b"raw").content_type
    'application/octet-stream'
    >>> payload({1: "one"})
    Traceback (most recent call last):
        ...
    flowctl.errors.InvalidInput: JSON keys must be text, not 1

    Raises:
        InvalidInput: the value cannot be converted to JSON.
    """
    return _payload(with_marks(value), argument)


def given_payload(value: object) -> Payload:
    """Return the same as `payload` for a value that a caller has written, even if it is None."""
    return GivenNone(NULL.body) if value is None else payload(value)


def json_payload(value: object) -> Payload:
    """Return the same as `payload` without marks, for an expression or the body of a request."""
    encoded = _payload(value, "")
    _refuse_keys(value)
    return encoded


def _payload(value: object, argument: str) -> Payload:
    if isinstance(value, _BINARY):
        return Payload(body=bytes(value), content_type=BYTES, argument=argument)
    try:
        body, has_objects = _check(value)
    except RecursionError as error:
        raise json_text.too_deep() from error
    except (TypeError, ValueError) as error:
        raise InvalidInput(f"this value cannot be sent: {error}", remedy=_REMEDY) from error
    json_text.refuse_deep(body)
    if has_objects:
        return ObjectPayload(b"", argument=argument, value=value)
    return Payload(body=body, argument=argument)


def with_marks(value: object) -> Any:
    """Return a value whose tuples and other collections keep their types; raises `InvalidInput`."""
    if not is_changed_by_json(value):
        return value

    _refuse_keys(value)
    try:
        return dump_plain(value)
    except RecursionError as error:
        raise json_text.too_deep() from error
    except TypeError as error:
        raise InvalidInput(f"this value cannot be sent: {error}", remedy=_REMEDY) from error


def arguments(values: dict[str, Any]) -> Payload:
    """Return the message body for the checked arguments of a task, which never start a join."""
    try:
        body, has_objects = _check(values)
    except ValueError as error:  # half a surrogate, or an integer with too many digits
        raise InvalidInput(f"these arguments cannot be sent: {error}") from error
    json_text.refuse_deep(body)
    if has_objects:
        return ObjectPayload(b"", ARGUMENTS, value=values)
    if len(body) > LARGE and MARK not in body:
        return ParsedPayload(body, ARGUMENTS, value=values)
    return Payload(body=body, content_type=ARGUMENTS)


def payload_of(request: Request) -> Payload:
    """Return the body of the message for the call of a task."""
    if not request.is_for_join:
        return arguments(request.arguments)
    ((name, value),) = split(request.arguments)[0].items()
    return _payload(value, name)


def as_given(values: Iterable[object]) -> Iterator[object]:
    """Yield the `snapshots` of values that are all sent at once.

    Raises:
        InvalidInput: the source seems endless, or a value is nested too deeply.
    """
    return snapshots(refuse_endless(values, InvalidInput))


def snapshots(values: Iterable[object]) -> Iterator[object]:
    """Yield a snapshot of each value; their source may reuse one object.

    Raises:
        InvalidInput: a value is nested too deeply, or has a key that is not text.
    """
    for value in values:
        try:
            kept = snapshot(with_marks(value))
        except RecursionError as error:
            raise json_text.too_deep() from error
        yield kept


def _check(value: object) -> tuple[bytes, bool]:
    """Return a value as JSON, and whether it has parts that the JSON has only placeholders for."""
    try:
        return _encode(value).encode(), False
    except TypeError:
        return json.dumps(value, allow_nan=False, default=placeholder).encode(), True


def _refuse_keys(value: object) -> None:
    """Refuse keys that are not text."""
    waiting = [value]
    seen = set()  # a value may contain itself
    while waiting:
        part = waiting.pop()
        if not isinstance(part, _COLLECTIONS) or id(part) in seen:
            continue
        seen.add(id(part))

        if isinstance(part, DICTS):
            bad_key = next((key for key in part if not isinstance(key, str)), None)
            if bad_key is not None or None in part:
                raise InvalidInput(f"JSON keys must be text, not {bad_key!r}", remedy=_REMEDY)
            waiting.extend(part.values())
        else:
            waiting.extend(part)


def load_as(converter: Converter, stored: Value, control: Control | None) -> Any:
    """Return a stored value as the type of a converter; raises `Mismatch`."""
    with keeping_digits() if _may_have_decimals(converter) else nullcontext():
        return converter.load(value_of(stored, control, keeps_marks=True))


@lru_cache(maxsize=256)
def _may_have_decimals(converter: Converter) -> bool:
    return may_have_decimals(schema_text(converter))


def value_of(result: Value, control: Control | None = None, *, keeps_marks: bool = False) -> Any:
    """Return the Python value of a result: decoded JSON, text or bytes.

    `control` reads large values. `keeps_marks` keeps the marks, for a converter.

    >>> value_of(Value(b'{"b": 1.5}')), value_of(Value(b"hi", "text/plain"))
    ({'b': 1.5}, 'hi')
    >>> value_of(Value(b"\\x89PNG", "image/png"))
    b'\\x89PNG'
    """
    body = result.body
    content_type = result.content_type
    if content_type == JSON:
        try:
            body = with_originals(body)
            if not keeps_marks and may_have_marks(body):
                return load_plain(value_of(result, control, keeps_marks=True))
            if MARK not in body:
                return json.loads(body, parse_float=fraction_reader())
            return payloads.python_value(control, body, keeps_marks=keeps_marks)
        except RecursionError as error:
            raise Malformed(
                "the result is nested too deeply for Python",
                remedy="read it with flowctl result CALL",
            ) from error
    return body.decode(errors="replace") if content_type.startswith("text/") else body


@overload
def timeout_seconds(timeout: Duration) -> float: ...
@overload
def timeout_seconds(timeout: None) -> None: ...
def timeout_seconds(timeout: Duration | None) -> float | None:
    """Return the seconds of a time limit.

    A past time is not 0, which some methods take for no limit.

    >>> timeout_seconds(timedelta(minutes=1)), timeout_seconds(2), timeout_seconds(None)
    (60.0, 2.0, None)

    Raises:
        InvalidInput: it is no duration.
    """
    if timeout is None:
        return None
    try:
        seconds = to_seconds(timeout, "timeout")
    except ValueError as error:
        raise InvalidInput(str(error)) from error
    return max(seconds, INSTANT) if isinstance(timeout, datetime) else seconds


def options_of(request: Request) -> SendOptions:
    """Return the options for the call of a task; raises `InvalidInput`."""
    options = SendOptions(
        key=request.key,
        delay=delay_seconds(request.delay),
        is_checked=True,
        tags=request.tags,
        restart_failed=request.restart_failed,
        items=request.items,
    )
    return options.with_urgency(request.priority, request.expires)


def delay_seconds(delay: Duration) -> float:
    """Return the seconds of a delay; 0 for a past time.

    Raises:
        InvalidInput: it is no duration, negative, or longer than 100 years.
    """
    if type(delay) is float and not delay:
        return 0.0
    try:
        return to_delay(delay)
    except ValueError as error:
        raise InvalidInput(str(error)) from error
