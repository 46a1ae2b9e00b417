"""Paths into the input of a call, such as `account`, `order.id` or `items[0].sku`.

Limits, joins, delays and webhooks name a field by such a path. A leading dot is optional; it
distinguishes a field from a keyword (`.run`). A dot alone is the whole value, and `["a.b"]` a name
with other characters. `walk` and `path_text` go the other way, from a value to the paths of its
fields.

A path may lead into a stored value. `unread` names such fields, and `with_fields` notes what was
read of them in the references, where `find` sees it.
"""

import json
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache, lru_cache
from operator import attrgetter
from typing import Any, NamedTuple
lazy import hashlib

import msgspec

from flowctl.base import decoding
from flowctl.base.text.approval_links import hide_links
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.values import JSON, Value
from flowctl.model.networks.flow import Argument
from flowctl.portable.formats.references import (
    KEY,
    MARK,
    Reference,
    inline_json,
    is_reference,
    references_in,
    substitute,
)

MAX_PATH = 200
"""Characters of a path."""
MAX_TEXT = 200
"""Characters of the text of a field; a longer one ends with its digest, so it remains distinct."""

Steps = tuple[str, ...]
FieldLocation = tuple[str | int, ...]
"""The names and list indexes that lead to a field of a decoded value."""
Scalar = str | int | float | bool
_Level = dict[str, msgspec.Raw] | list[msgspec.Raw] | Scalar | None

_STEP = re.compile(r'\.([\w@-]+)|\.?\[(-?[0-9]{1,9})\]|\.?\[("(?:[^"\\]|\\["\\])*")\]')
_INDEX = re.compile(r"-?[0-9]{1,9}")
_NAME = re.compile(r"[\w@-]+")
_UNREADABLE = (msgspec.DecodeError, ValueError, RecursionError)
_NOTE = "field "
"""Begins the name of a field that is noted in a reference."""
_EXAMPLES = "write a path such as account, order.id or items[0].sku"


class StoredField(NamedTuple):
    """A field inside a stored value."""

    value_id: str
    steps: Steps


@lru_cache(maxsize=1024)
def parse(path: str) -> Steps:
    """Return the names and indexes of a path.

    >>> parse("items[0].sku"), parse(".run"), parse('["a.b"]'), parse(".")
    (('items', '0', 'sku'), ('run',), ('a.b',), ())

    Raises:
        ValueError: the text is not a path; the message has the position and the remedy.
    """
    if len(path) > MAX_PATH:
        raise ValueError(f"a path has at most {MAX_PATH} characters, got {len(path):,}")
    if not path or not path.isprintable():
        raise ValueError(f"invalid path {json.dumps(path)}; {_EXAMPLES}")
    text = path if path[0] in ".[" else f".{path}"
    steps: list[str] = []
    offset = 0
    while offset < len(text) and text != ".":
        if not (step := _STEP.match(text, offset)):
            rest = text[max(offset, len(text) - len(path)) :]
            raise ValueError(f'invalid path "{path}" at "{rest}"; {_EXAMPLES}')
        steps.append(step[1] or step[2] or json.loads(step[3]))
        offset = step.end()
    return tuple(steps)


def find(
    path: str, value: Value, argument: str = "", *, parameters: Sequence[Argument] = ()
) -> Scalar | None:
    """Return the text, number or boolean at a path; None for anything else, or without JSON.

    `parameters` are those of the task, and `argument` is the one that receives the value, by
    default the first. The name of a required argument is optional in the path, so that it does not
    matter how a call was sent: for `ship(order, force=False)`, `id` and `order.id` are the same
    field.

    >>> find("id", Value(b'{"id": 7}')), find("order.id", Value(b'{"id": 7}'), "order")
    (7, 7)
    """
    return _search(path, value, argument, parameters, [])


def unread(
    path: str, value: Value, argument: str = "", *, parameters: Sequence[Argument] = ()
) -> list[StoredField]:
    """Return the fields of stored values that must be read before `find` is certain."""
    fields: list[StoredField] = []
    if MARK in value.body:
        _search(path, value, argument, parameters, fields)
    return fields


def text_at(
    path: str, value: Value, argument: str = "", *, parameters: Sequence[Argument] = ()
) -> str:
    """Return the `canonical` text of what `find` returns; empty if the field is missing."""
    field = _search(path, value, argument, parameters, [])
    return "" if field is None else canonical(field)


def read_field(content: bytes, steps: Steps) -> Scalar | StoredField | None:
    """Return a field in the content of a stored value, or its location in a further one."""
    try:
        field = _scalar(msgspec.Raw(content), steps)
    except _UNREADABLE:
        return None
    return canonical(field) if isinstance(field, str) and len(field) > MAX_TEXT else field


def with_fields(body: bytes, fields: Mapping[StoredField, Scalar | None]) -> bytes:
    """Return a body whose references contain these fields; the rest of its text is unchanged."""
    for field, scalar in fields.items():
        note = json.dumps({_note_name(field.steps): scalar}, separators=(",", ":"))[1:-1].encode()
        head = re.escape(MARK) + rb'\s*:\s*"%b"' % field.value_id.encode()
        parts = re.split(b"(%b)" % head, body)
        parts[1::2] = [part + b"," + note for part in parts[1::2]]
        body = b"".join(parts)
    return body


def without_fields(body: bytes) -> bytes:
    """Return a body whose references contain no fields, which only `with_fields` may note."""
    if not any(name.startswith(_NOTE) for reference in references_in(body) for name in reference):
        return body

    def bare(reference: Reference) -> Reference:
        return {name: part for name, part in reference.items() if not name.startswith(_NOTE)}

    return json.dumps(substitute(body, bare)).encode()


def canonical(field: Scalar) -> str:
    """Return the text by which fields are compared: `7`, `7.0` and `"7"` are equal, `"07"` is not.

    It is printable, has at most `MAX_TEXT` characters, and no link of an approval. Letter case and
    blanks count.

    >>> canonical(7), canonical(7.0), canonical("7"), canonical(True)
    ('7', '7', '7', 'true')
    """
    if type(field) is int:  # ten times as fast as JSON
        field = str(field)
    elif not isinstance(field, str):
        is_whole = isinstance(field, float) and field.is_integer()
        field = json.dumps(int(field) if is_whole else field)
    shown = hide_links(field)
    if len(field) <= MAX_TEXT and field.isprintable() and shown == field:
        return field

    digest = hashlib.sha256(field.encode(errors="surrogatepass")).hexdigest()[:32]
    start = "".join(letter if letter.isprintable() else "?" for letter in shown[:64])
    return f"{start}#{digest}"


def children(field: Any) -> Iterable[tuple[str | int, Any]]:
    """Return the names or indexes in a decoded value, with their values.

    A reference to a large value has none.
    """
    if isinstance(field, dict):
        return () if KEY in field else field.items()
    return enumerate(field) if isinstance(field, list) else ()


def walk(value: Any) -> Iterator[tuple[FieldLocation, Any]]:
    """Yield a decoded value and all its fields, level by level.

    A caller that stops early has therefore seen the outer ones.

    >>> [location for location, _ in walk({"items": [{"sku": "a"}], "id": 7})]
    [(), ('items',), ('id',), ('items', 0), ('items', 0, 'sku')]
    """
    yield (), value
    pending = deque[tuple[FieldLocation, Any]]([((), value)])
    while pending:
        location, parent = pending.popleft()
        for step, field in children(parent):
            yield (field_location := (*location, step), field)
            if isinstance(field, dict | list):
                pending.append((field_location, field))


def path_text(location: FieldLocation, *, any_index: bool = False) -> str:
    """Return the printable path of a field; with `any_index`, all items of a list share one.

    >>> path_text(("items", 0, "sku")), path_text(("items", 0, "a.b"), any_index=True)
    ('items[0].sku', 'items[]["a.b"]')
    >>> path_text(())
    '.'
    """
    parts = []
    for step in location:
        if isinstance(step, int):
            parts.append("[]" if any_index else f"[{step}]")
        elif _NAME.fullmatch(step):
            parts.append(f".{step}")
        else:
            parts.append(f"[{json.dumps(step, ensure_ascii=not step.isprintable())}]")
    return "".join(parts).removeprefix(".") or "."


def _search(
    path: str,
    value: Value,
    argument: str,
    parameters: Sequence[Argument],
    stored: list[StoredField],
) -> Scalar | None:
    """Return the first field that a path can mean; add the unread ones before it to `stored`."""
    steps = parse(path)
    body = msgspec.Raw(value.body)

    try:
        if value.content_type == ARGUMENTS:
            candidates = _in_arguments(body, steps, parameters)
        elif value.content_type == JSON:
            candidates = _in_value(body, steps, argument, parameters)
        else:
            return None
        for part, rest in candidates:
            field = _scalar(part, rest)
            if isinstance(field, StoredField):
                stored.append(field)
            elif field is not None:
                return field
    except _UNREADABLE:
        return None
    return None


def _in_value(
    body: msgspec.Raw, steps: Steps, argument: str, parameters: Sequence[Argument]
) -> Iterator[tuple[msgspec.Raw, Steps]]:
    """Yield the fields that a path can mean in the value of one argument, or in a whole input."""
    yield body, steps
    if not steps:
        return
    if steps[0] == (argument or (parameters[0].name if parameters else None)):
        yield body, steps[1:]
    required = [] if argument else _required(parameters)
    if len(required) > 1:  # the input has the arguments by name, or by position after `wait: all`
        if steps[0] in required:
            yield body, (str(required.index(steps[0])), *steps[1:])
        for name in required:
            yield body, (name, *steps)


def _in_arguments(
    body: msgspec.Raw, steps: Steps, parameters: Sequence[Argument]
) -> Iterator[tuple[msgspec.Raw, Steps]]:
    """Yield the fields that a path can mean in an object of arguments."""
    members = _level_decoder()(body)
    if not isinstance(members, dict):
        yield body, steps
        return

    is_stored = KEY in members
    sent = [] if is_stored else [name for name in members if name[:1] != "$"]  # not `$celery`
    if len(sent) == 1:
        yield from _in_value(members[sent[0]], steps, sent[0], ())
        return

    names = [parameter.name for parameter in parameters if is_stored or parameter.name in members]
    main = [name for name in _required(parameters) if name in names] or names
    if len(main) == 1 and steps[:1] == (main[0],):  # as if it were sent alone
        yield body, (main[0], *steps)
    yield body, steps
    if steps or len(main) == 1:
        for name in main:
            yield body, (name, *steps)


def _required(parameters: Sequence[Argument]) -> list[str]:
    return [parameter.name for parameter in parameters if not parameter.has_default]


def _scalar(body: msgspec.Raw | None, steps: Steps) -> Scalar | StoredField | None:
    """Follow the steps; only the levels on the way are decoded."""
    if body is not None and (read := _field_reader(steps)):
        try:
            return read(body)
        except AttributeError:  # an object on the way is missing
            return None
        except msgspec.ValidationError:  # the value has another shape
            pass
    return _follow(body, steps)


def _follow(body: msgspec.Raw | None, steps: Steps) -> Scalar | StoredField | None:
    decode = _level_decoder()
    for done in range(len(steps) + 1):
        if body is None:
            return None

        level = decode(body)
        if isinstance(level, dict) and KEY in level:
            return _in_reference(json.loads(bytes(body)), steps[done:])
        if done == len(steps):
            # A union would be made at each call.
            return None if isinstance(level, (list, dict)) else level

        if isinstance(level, list):
            index = _index(steps[done], len(level))
            body = None if index is None else level[index]
        else:
            body = level.get(steps[done]) if isinstance(level, dict) else None
    return None


def _index(step: str, length: int) -> int | None:
    """Return the position that a step names in a list; None if there is none."""
    is_inside = _INDEX.fullmatch(step) and -length <= int(step) < length
    return int(step) % length if is_inside else None


def _in_reference(reference: dict[str, Any], steps: Steps) -> Scalar | StoredField | None:
    """Return a field that a reference contains, or its location if the stored value may have it."""
    if not is_reference(reference):
        return None
    if not reference[KEY]:
        content = inline_json(reference)
        return _follow(msgspec.Raw(content), steps) if content else None
    if reference["type"] not in (("dict", "list") if steps else ("str",)):
        return None
    if reference["type"] == "list" and not _INDEX.fullmatch(steps[0]):
        return None
    match reference.get("items"):
        case [int(start), int(end)] if steps:  # a chunk of the stored list
            if (index := _index(steps[0], end - start)) is None:
                return None
            steps = (str(start + index), *steps[1:])
    field = reference.get(_note_name(steps), StoredField(reference[KEY], steps))
    return field if isinstance(field, (str, int, float, StoredField)) else None


def _note_name(steps: Steps) -> str:
    return _NOTE + path_text(steps)


class _Absent:
    """The type of a field that no JSON value fits."""


@lru_cache(maxsize=1024)
def _field_reader(steps: Steps) -> Callable[[msgspec.Raw], Scalar | None] | None:
    """Return a function that reads one nested field and skips all others.

    Return None if a step may be an index.
    """
    if not steps or not all(_NAME.fullmatch(step) and not _INDEX.fullmatch(step) for step in steps):
        return None
    kind: Any = Scalar | None
    for step in reversed(steps):
        fields = [("field", kind, None), ("reference", _Absent, None)]
        kind = msgspec.defstruct("Level", fields, rename={"field": step, "reference": KEY})
    decode = decoding.json_decoder(kind).decode
    pick = attrgetter(".".join(["field"] * len(steps)))
    return lambda body: pick(decode(body))


@cache
def _level_decoder() -> Callable[[msgspec.Raw], _Level]:
    """Return the decoder; to look it up by the hash of a union takes longer than decoding."""
    return decoding.json_decoder(_Level).decode  # type: ignore[arg-type]
