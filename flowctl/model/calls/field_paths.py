"""Paths into the input of a call, such as `account`, `order.id` or `items[0].sku`.

Limits, joins, delays and webhooks name a field by such a path. A leading dot is optional; it distinguishes a
field from a keyword (`.run`). A dot alone is the whole value, and `["a.b"]` a name with other characters.
`walk` and `path_text` go the other way, from a value to the paths of its fields.
"""

from __future__ import annotations

import hashlib
import json
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import cache, lru_cache
from operator import attrgetter
from typing import Any

import msgspec

from flowctl import decoding
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.values import JSON, Value
from flowctl.portable.references import KEY
from flowctl.regex import lazy_compile

MAX_PATH = 200
"""Characters of a path."""
MAX_TEXT = 200
"""Characters of the text of a field; a longer one ends with its digest, so it remains distinct."""

Steps = tuple[str, ...]
FieldPlace = tuple[str | int, ...]
"""The names and list indexes that lead to a field of a decoded value."""
Scalar = str | int | float | bool
_Level = dict[str, msgspec.Raw] | list[msgspec.Raw] | Scalar | None

_STEP = lazy_compile(r'\.([\w@-]+)|\.?\[(-?[0-9]{1,9})\]|\.?\[("(?:[^"\\]|\\["\\])*")\]')
_INDEX = lazy_compile(r"-?[0-9]{1,9}")
_NAME = lazy_compile(r"[\w@-]+")
_EXAMPLES = "write a path such as account, order.id or items[0].sku"


@lru_cache(maxsize=1024)
def parse(path: str) -> Steps:
    """Return the names and indexes of a path.

    >>> parse("items[0].sku"), parse(".run"), parse('["a.b"]'), parse(".")
    (('items', '0', 'sku'), ('run',), ('a.b',), ())

    Raises:
        ValueError: the text is not a path; the message has the place and the remedy.
    """
    if len(path) > MAX_PATH:
        raise ValueError(f"a path has at most {MAX_PATH} characters, got {len(path):,}")
    if not path or not path.isprintable():
        raise ValueError(f"invalid path {json.dumps(path)}; {_EXAMPLES}")
    text = path if path[0] in ".[" else f".{path}"
    steps: list[str] = []
    place = 0
    while place < len(text) and text != ".":
        if not (step := _STEP.match(text, place)):
            rest = text[max(place, len(text) - len(path)) :]
            raise ValueError(f'invalid path "{path}" at "{rest}"; {_EXAMPLES}')
        steps.append(step[1] or step[2] or json.loads(step[3]))
        place = step.end()
    return tuple(steps)


def find(path: str, value: Value, argument: str = "", *, named: bool = False) -> Scalar | None:
    """Return the text, number or boolean at a path; None for anything else, or if the value is not JSON.

    `argument` is the parameter that receives the value; `named` means that the value is an object of
    arguments, like one of the type `ARGUMENTS`. The name of a single argument is optional in the path, so that
    it does not matter how a call was sent: for `ship(order)`, `id` and `order.id` are the same field.

    >>> find("id", Value(b'{"id": 7}')), find("order.id", Value(b'{"id": 7}'), "order")
    (7, 7)
    """
    if value.content_type not in (JSON, ARGUMENTS):
        return None
    steps, body = parse(path), msgspec.Raw(value.body)
    try:
        if named or value.content_type == ARGUMENTS:
            arguments = _level_decoder()(body)
            if isinstance(arguments, dict) and len(arguments) == 2:  # `$celery` is no argument
                arguments = {name: item for name, item in arguments.items() if name[:1] != "$"}
            if not isinstance(arguments, dict) or len(arguments) != 1:
                return _scalar(body, steps)
            ((argument, body),) = arguments.items()
        found = _scalar(body, steps)
        if found is None and argument and steps[:1] == (argument,):
            return _scalar(body, steps[1:])
    except (msgspec.DecodeError, UnicodeError, RecursionError):
        return None
    return found


def text_at(path: str, value: Value, argument: str = "", *, named: bool = False) -> str:
    """Return the `canonical` text of what `find` returns; empty if the field is missing."""
    found = find(path, value, argument, named=named)
    return "" if found is None else canonical(found)


def canonical(field: Scalar) -> str:
    """Return the text by which fields are compared: `7`, `7.0` and `"7"` are equal, `"07"` is not.

    It is printable and has at most `MAX_TEXT` characters. Letter case and blanks count.

    >>> canonical(7), canonical(7.0), canonical("7"), canonical(True)
    ('7', '7', '7', 'true')
    """
    if type(field) is int:  # ten times as fast as JSON
        field = str(field)
    elif not isinstance(field, str):
        is_whole = isinstance(field, float) and field.is_integer()
        field = json.dumps(int(field) if is_whole else field)
    if len(field) <= MAX_TEXT and field.isprintable():
        return field
    digest = hashlib.sha256(field.encode(errors="surrogatepass")).hexdigest()[:32]
    start = "".join(letter if letter.isprintable() else "?" for letter in field[:64])
    return f"{start}#{digest}"


def children(field: Any) -> Iterable[tuple[str | int, Any]]:
    """Return the names or indexes in a decoded value, with their values; a reference to a large value has none."""
    if isinstance(field, dict):
        return () if KEY in field else field.items()
    return enumerate(field) if isinstance(field, list) else ()


def walk(value: Any) -> Iterator[tuple[FieldPlace, Any]]:
    """Yield a decoded value and all its fields, level by level: a caller that stops early has seen the outer ones.

    >>> [place for place, _ in walk({"items": [{"sku": "a"}], "id": 7})]
    [(), ('items',), ('id',), ('items', 0), ('items', 0, 'sku')]
    """
    yield (), value
    pending = deque[tuple[FieldPlace, Any]]([((), value)])
    while pending:
        place, parent = pending.popleft()
        for step, field in children(parent):
            yield (found := (*place, step), field)
            if isinstance(field, dict | list):
                pending.append((found, field))


def path_text(place: FieldPlace, *, any_index: bool = False) -> str:
    """Return the printable path of a field; with `any_index`, all items of a list have the same one.

    >>> path_text(("items", 0, "sku")), path_text(("items", 0, "a.b"), any_index=True), path_text(())
    ('items[0].sku', 'items[]["a.b"]', '.')
    """
    parts = []
    for step in place:
        if isinstance(step, int):
            parts.append("[]" if any_index else f"[{step}]")
        elif _NAME.fullmatch(step):
            parts.append(f".{step}")
        else:
            parts.append(f"[{json.dumps(step, ensure_ascii=not step.isprintable())}]")
    return "".join(parts).removeprefix(".") or "."


def _scalar(body: msgspec.Raw | None, steps: Steps) -> Scalar | None:
    """Follow the steps; only the levels on the way are decoded."""
    if body is not None and (read := _field_reader(steps)):
        try:
            return read(body)
        except AttributeError:  # an object on the way is missing
            return None
        except msgspec.ValidationError:  # the value has another shape
            pass
    decode = _level_decoder()
    for step in steps:
        if body is None:
            return None
        level = decode(body)
        if isinstance(level, list):
            is_inside = _INDEX.fullmatch(step) and -len(level) <= int(step) < len(level)
            body = level[int(step)] if is_inside else None
        else:
            body = level.get(step) if isinstance(level, dict) and KEY not in level else None
    found = None if body is None else decode(body)
    return None if isinstance(found, (list, dict)) else found  # a union would be made at each call


class _Absent:
    """The type of a field that no JSON value fits."""


@lru_cache(maxsize=1024)
def _field_reader(steps: Steps) -> Callable[[msgspec.Raw], Scalar | None] | None:
    """Return a function that skips all other fields of nested objects; None if a step may be an index."""
    if not steps or not all(_NAME.fullmatch(step) and not _INDEX.fullmatch(step) for step in steps):
        return None
    kind: Any = Scalar | None
    for step in reversed(steps):
        fields = [("field", kind, None), ("reference", _Absent, None)]
        kind = msgspec.defstruct("Level", fields, rename={"field": step, "reference": KEY})
    decode, pick = decoding.json_decoder(kind).decode, attrgetter(".".join(["field"] * len(steps)))
    return lambda body: pick(decode(body))


@cache
def _level_decoder() -> Callable[[msgspec.Raw], _Level]:
    """Return the decoder; to look it up by the hash of a union takes longer than decoding."""
    return decoding.json_decoder(_Level).decode  # type: ignore[arg-type]
