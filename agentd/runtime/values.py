"""Inputs and results: JSON, text and bytes, and references to the files of large values.

`call["values"]` is the folder of these files. Before a call, the worker fetches each file of the
input into that folder as `ID.in`; afterwards it stores the files `ID.out` that were written here.
Without a folder, a result stays whole in its body.

A *reference* is a JSON object such as `{"$flowctl": ID, "type": "list", "size": 2000000}`. A small
value that is not JSON has no file: its ID is `""`, and its bytes are in the member `data`. An
object that has the key `$flowctl` but not this form is ordinary data (`references.is_reference`).

The key `$flowctl_unset` of an object has its marks (`type_marks.py`); converters read it for
typed tasks, and `plain_values.py` for other functions.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from functools import cache
from typing import Any, NoReturn, TypeVar

T = TypeVar("T")
_Dump = Callable[[Any], str]

JSON = "application/json"
BYTES = "application/octet-stream"
MARK = b'"$flowctl"'
"""The key of a reference; not that of marks."""
_SIGN = ord("$")
_SCALARS = frozenset({str, int, float, bool, type(None)})
_FRACTION = re.compile(rb"[\s:,\[]-?\d+[.eE]")
LARGE = 1 << 20
"""As in `flowctl.portable.formats.references`, which is loaded only if a call needs it."""


class Fault(Exception):
    """A failure that is not an exception of user code; `kind` replaces the exception name."""

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(message)
        self.kind = kind


class ProgramError(Fault):
    """The error with which a program has answered; it counts as an exception of a function."""

    def __init__(self, message: str) -> None:
        super().__init__("command", message)


class Outcome:
    """The result of a call that did not fail.

    `routes` names the plugs that the function chose for it; None for all. `sends` are the calls
    that the function sent (`sends.py`).
    """

    __slots__ = ("body", "content_type", "generator", "routes", "sends")

    def __init__(
        self,
        content_type: str,
        body: bytes,
        generator: bool = False,
        routes: list[str] | None = None,
    ) -> None:
        self.content_type = content_type
        self.body = body
        self.generator = generator
        self.routes = routes
        self.sends: list[Any] | None = None


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not valid JSON")


def _refuse_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    value = dict(pairs)
    if len(value) != len(pairs):
        names = [name for name, _ in pairs]
        twice = next(name for name in names if names.count(name) > 1)
        raise ValueError(f'duplicate key "{twice}"')
    return value


_strict = json.JSONDecoder(object_pairs_hook=_refuse_duplicates, parse_constant=_refuse_constant)
_scan: Any = _strict.scan_once  # type: ignore[attr-defined]
scan: Any = json.JSONDecoder().scan_once  # type: ignore[attr-defined]
"""Returns the value at an offset of a text, and its end."""
encode = json.JSONEncoder(allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode


_CONSTANTS = {None: b"null", True: b"true", False: b"false"}


def parse(text: str) -> Any:
    """Return the value of a JSON text; raises ValueError for what is not strict JSON."""
    try:
        value, end = _scan(text, 0)
    except (StopIteration, json.JSONDecodeError):
        value = None
        end = -1
    return value if end == len(text) else _strict.decode(text)


def read_value(
    content_type: str, body: bytes, call: dict[str, Any], *, keeps_marks: bool = False
) -> Any:
    """Return the value in a body: JSON, text as a string, anything else as bytes."""
    try:
        if content_type == JSON or _is_json(content_type):
            text = body.decode()  # first: `in` takes ten times as long for bytes
            is_plain = '"$flowctl' not in text and "keeps_digits" not in call
            return parse(text) if is_plain else _read_marked(body, call, keeps_marks)
        return body.decode() if content_type.startswith("text/") else body
    except RecursionError as error:
        raise Fault("malformed", "the input is nested too deeply") from error
    except ValueError as error:
        kind = content_type or JSON
        raise Fault("malformed", f"the input is not valid {kind}: {error}") from error


def _read_marked(body: bytes, call: dict[str, Any], keeps_marks: bool) -> Any:
    """Return a value with references or marks, or for a task that needs the digits of numbers."""
    from flowctl.portable.formats.masked_originals import with_originals
    from flowctl.portable.formats.unset_marks import without_marks

    body = with_originals(body)
    if MARK in body:
        return _read_references(body, call, keeps_marks)
    return parse_digits((body if keeps_marks else without_marks(body)).decode())


def _read_references(body: bytes, call: dict[str, Any], keeps_marks: bool) -> Any:
    """Return a value with references; `send_outcome` deletes the files that the function got."""
    from flowctl.portable.formats.references import id_prefix
    from flowctl.portable.formats.value_files import FETCHED, ValueReader

    folder = call.get("values") or None
    if "reader" not in call:
        # By this prefix, the folders that the reader creates are recognized as this call's.
        prefix = id_prefix(call["id"])
        call["reader"] = ValueReader(lambda name: f"{folder}/{name}{FETCHED}", folder, prefix)
    try:
        return call["reader"].load(body, keeps_marks=keeps_marks)
    except (ValueError, LookupError, EOFError, OSError) as error:
        raise Fault("value", f"the input cannot be read: {error}") from error


def parse_digits(text: str) -> Any:
    """Return the same as `parse`; within `with_digits`, note how the numbers are written."""
    from flowctl.portable.formats.written_numbers import fraction_reader

    return json.loads(
        text,
        object_pairs_hook=_refuse_duplicates,
        parse_constant=_refuse_constant,
        parse_float=fraction_reader(),
    )


def dump_digits(value: Any) -> str:
    """Return the same as `encode`, but with the numbers as `parse_digits` has read them."""
    from flowctl.portable.formats.written_numbers import dump_as_written

    return dump_as_written(value, allow_nan=False, ensure_ascii=False, separators=(",", ":"))


def may_have_fractions(body: bytes) -> bool:
    """Return false if JSON has no number with a point or an exponent, and refers to no file."""
    return body[:1] not in b'{["' or MARK in body or _FRACTION.search(body) is not None


def with_digits(call: dict[str, Any], action: Callable[[], T]) -> T:
    """Run an action that reads the input of a call, and needs its numbers as they are written."""
    from flowctl.portable.formats.written_numbers import keeping_digits

    call["keeps_digits"] = True
    with keeping_digits():
        return action()


def read_input(call: dict[str, Any], body: bytes, *, keeps_marks: bool = False) -> Any:
    """Return the input of a call: a value, or the concatenated values of a join."""
    if "parts" not in call:
        return read_value(call.get("content_type", JSON), body, call, keeps_marks=keeps_marks)
    values: dict[str, Any] = {}
    start = 0
    for name, content_type, size in call["parts"]:
        part = body[start : start + size]
        values[name] = read_value(content_type, part, call, keeps_marks=keeps_marks)
        start += size
    return values if call.get("named") else list(values.values())


def read_plain(call: dict[str, Any], body: bytes) -> Any:
    """Return the input of a function without `typed`, with the types that its marks name."""
    if _SIGN not in body:
        return read_input(call, body)

    from flowctl.portable.formats.references import may_have_marks

    if not may_have_marks(body):
        return read_input(call, body)

    from flowctl.portable.converters.plain_values import load_plain  # its imports take time

    return load_plain(read_input(call, body, keeps_marks=True))


def _is_json(content_type: str) -> bool:
    bare = content_type.partition(";")[0].strip().lower()
    return bare in ("", JSON) or bare.endswith("+json")


def write_value(
    value: Any, limit: int, call: dict[str, Any], lenient: bytes = b"", dump: _Dump = encode
) -> tuple[str, bytes]:
    """Return content type and body of a result; see `write_json` for `lenient`."""
    content_type = JSON
    try:
        if type(value) is int:  # `encode` sets up an encoder each time, which takes longer
            body = b"%d" % value
        elif value is None or type(value) is bool:
            body = _CONSTANTS[value]
        elif isinstance(value, (bytes, bytearray, memoryview)) and (
            memoryview(value).nbytes <= LARGE or not call.get("values")
        ):
            content_type = BYTES
            body = bytes(value)
        else:
            body = write_json(value, call, lenient, dump)
    except (TypeError, ValueError, RecursionError, OverflowError) as error:
        raise Fault("result", f"the result cannot be sent as JSON: {error}") from error
    except OSError as error:
        raise Fault("value", f"the result cannot be written on this host: {error}") from error

    if 0 < limit < len(body):
        raise Fault("TooLarge", f"the result has {len(body)} bytes, the limit is {limit}")
    return content_type, body


def write_plain(value: Any, limit: int, call: dict[str, Any]) -> tuple[str, bytes]:
    """Return the same as `write_value` for a value that no converter has seen."""
    if type(value) in _SCALARS or not _plain_json().is_changed_by_json(value):
        return write_value(value, limit, call)

    from flowctl.portable.converters.plain_values import dump_plain  # its imports take time
    from flowctl.portable.formats.written_numbers import keeping_digits

    with keeping_digits():
        try:
            written = dump_plain(value)
        except (TypeError, RecursionError) as error:
            raise Fault("result", f"the result cannot be sent as JSON: {error}") from error
        return write_value(written, limit, call, dump=dump_digits)


@cache
def _plain_json() -> Any:
    from flowctl.portable.formats import plain_json  # not importable earlier

    return plain_json


def has_files(body: bytes) -> bool:
    """Return whether a body from `write_value` refers to a file: an ID in it is not empty."""
    return MARK in body and body.count(MARK) > body.count(MARK + b':""')


def write_json(
    value: Any, call: dict[str, Any], lenient: bytes = b"", dump: _Dump = encode
) -> bytes:
    """Return a value as JSON, with references to files in place of what is large or not JSON.

    `lenient` is the value as Celery has already encoded it (`celery_tasks/results.py`). It is used
    if the value has NaN or half a surrogate pair, which are otherwise an error.
    """
    try:
        body = dump(value).encode()
    except TypeError:
        body = b""  # not JSON, such as an array: `ValueWriter` encodes it
    except ValueError:
        if not lenient:
            raise
        body = lenient
    if body and len(body) <= LARGE:
        return body
    from flowctl.portable.formats.value_files import ValueWriter

    return ValueWriter(call.get("values") or "", call["id"]).dump(value, body)
