"""Python values as the bodies of messages, and the bodies of results as Python values.

None, booleans, numbers, text, lists and dictionaries with text as keys are sent as JSON; a tuple
becomes a list. Bytes are sent unchanged. Values that JSON would change are refused.
"""

from __future__ import annotations

import json
from typing import Any

from flowctl.errors import InvalidInput, Malformed
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Payload
from flowctl.model.calls.values import BYTES, JSON, Value
from flowctl.services.calls import json_text

_REMEDY = "send JSON values or bytes"
_encode = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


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
    if isinstance(value, bytes | bytearray | memoryview):
        return Payload(body=bytes(value), content_type=BYTES, argument=argument)
    try:
        body = _encode(value).encode()
    except RecursionError as error:
        raise json_text.too_deep() from error
    except (TypeError, ValueError) as error:
        raise InvalidInput(f"this value cannot be sent: {error}", remedy=_REMEDY) from error
    json_text.refuse_deep(body)
    _refuse_keys(value)
    return Payload(body=body, argument=argument)


def arguments(values: dict[str, Any]) -> Payload:
    """Return the body of a message for the checked arguments of a task, which never start a join."""
    try:
        body = _encode(values).encode()
    except ValueError as error:  # half a surrogate, or an integer with too many digits
        raise InvalidInput(f"these arguments cannot be sent: {error}") from error
    json_text.refuse_deep(body)
    return Payload(body=body, content_type=ARGUMENTS)


def _refuse_keys(value: object) -> None:
    """Refuse keys that JSON would convert to text; `json` has refused circular values before."""
    waiting = [value]
    while waiting:
        item = waiting.pop()
        if isinstance(item, dict):
            odd = next((key for key in item if not isinstance(key, str)), None)
            if odd is not None or None in item:
                raise InvalidInput(f"JSON keys must be text, not {odd!r}", remedy=_REMEDY)
            waiting.extend(item.values())
        elif isinstance(item, list | tuple):
            waiting.extend(item)


def value_of(result: Value) -> Any:
    """Return the Python value of a result: decoded JSON, text or bytes.

    >>> value_of(Value(b'{"b": 1.5}')), value_of(Value(b"hi", "text/plain"))
    ({'b': 1.5}, 'hi')
    >>> value_of(Value(b"\\x89PNG", "image/png"))
    b'\\x89PNG'
    """
    body, content_type = result.body, result.content_type
    if content_type == JSON:
        try:
            return json.loads(body)
        except RecursionError as error:
            raise Malformed(
                "the result is nested too deeply for Python", remedy="read it with flowctl result"
            ) from error
    return body.decode(errors="replace") if content_type.startswith("text/") else body
