"""Compiles an annotation into a converter between Python values and plain JSON values.

JSON carries no type names: the annotation alone decides what a value becomes, so no sender can make
a receiver construct another class. pydantic, msgspec and numpy are used only if the annotation
comes from them.

    >>> from datetime import date
    >>> days = converter(dict[str, set[date]])
    >>> days.dump({"open": {date(2030, 1, 31)}})
    {'open': ['2030-01-31']}
    >>> days.load({"open": [31]})
    Traceback (most recent call last):
        ...
    flowctl.portable.converters.scalar_types.Mismatch: ['open'][0]: \
expected a date such as "2030-01-31", got int 31
"""

from __future__ import annotations

import collections
import enum
import json
import re
import reprlib
import types
import typing
from collections import abc
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from flowctl.portable.converters import library_types, record_types, unknown_fields
from flowctl.portable.converters.definitions import defined
from flowctl.portable.converters.differences import differences
from flowctl.portable.converters.scalar_types import (
    Converter,
    Mismatch,
    choice,
    expected,
    scalar,
)
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.failure_values import FAILURE_MARK, Failure, is_marked
from flowctl.portable.formats.numpy_scalars import is_numpy_number
from flowctl.portable.formats.sender_warnings import warn_sender
from flowctl.portable.formats.unset_marks import UNSET, unmarked

_LISTS: dict[Any, type] = {
    **{cls: cls for cls in (list, tuple, set, frozenset, collections.deque)},
    **dict.fromkeys((abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((abc.Set, abc.MutableSet), set),
}
"""The class that the receiver gets for each annotation of a collection."""
_MAPPINGS: dict[Any, type] = {
    **{cls: cls for cls in (*DICTS, collections.OrderedDict)},
    **dict.fromkeys((abc.Mapping, abc.MutableMapping), dict),
}
"""The same for mappings."""
UNIONS = (typing.Union, types.UnionType)
_QUALIFIERS = frozenset({"Required", "NotRequired", "ReadOnly", "Final"})
_EXACT = {bool: "bool", int: "int", float: "float", type(None): "None"}
"""The JSON values that stay what they are in a union that has their type."""
_BINARY = re.compile(r"\bbyte(s|array)\b")
_UNCHANGED = frozenset({str, int, bool, type(None)})


def converter(annotation: Any) -> Converter:
    """Return the converter of an annotation; raises `Mismatch` if JSON cannot carry its values."""
    try:
        return _Compiler().compile(annotation, {})
    except Mismatch:
        raise
    except Exception as error:  # libraries have their own errors for types that they do not know
        reason = str(error).partition("\n")[0]
        raise Mismatch(f"cannot use the annotation: {type(error).__name__}: {reason}") from error


class _Compiler:
    """Compiles one annotation, which may refer to itself."""

    def __init__(self) -> None:
        self._known: dict[Any, Converter] = {}
        """By the class and the converters of its arguments, so that a type has one converter."""

    def compile(self, hint: Any, variables: dict[Any, Converter]) -> Converter:
        """Return the converter of a type; `variables` has those of its type variables."""
        origin = typing.get_origin(hint) or hint
        parts = typing.get_args(hint)

        if isinstance(hint, typing.TypeVar):
            return variables.get(hint) or self.compile(hint.__bound__ or Any, {})
        if isinstance(hint, typing.ForwardRef):  # left by the evaluation of a recursive alias
            name = hint.__forward_arg__
            raise Mismatch(f"the alias {name} contains itself; use `type {name} = ...`, or Any")
        if hasattr(hint, "__metadata__"):  # `Annotated`
            return library_types.constrained(hint) or self.compile(hint.__origin__, variables)
        # A `NewType` or a qualifier is converted as the type inside it.
        if hasattr(hint, "__supertype__") or getattr(origin, "_name", "") in _QUALIFIERS:
            return self.compile(parts[0] if parts else hint.__supertype__, variables)
        if getattr(origin, "_name", "") == "Literal":
            return self._known.setdefault((repr(parts), parts), _literal(parts))
        if origin in (abc.Callable, typing.IO) or getattr(origin, "__name__", "") == "ndarray":
            parts = ()  # a function is refused by its name

        is_open = origin is tuple and parts[-1:] == (...,)
        compiled = [self.compile(part, variables) for part in (parts[:1] if is_open else parts)]
        key = (origin, is_open, *compiled)

        if key not in self._known:
            # A type that contains itself finds this stand-in while it is compiled.
            compiled_later: list[Converter] = []
            self._known[key] = _later(getattr(origin, "__name__", ""), compiled_later)
            compiled_later.append(
                _list(tuple, *compiled) if is_open else self._generic(hint, compiled)
            )
            self._known[key] = compiled_later[0]
        return self._known[key]

    def _generic(self, hint: Any, parts: list[Converter]) -> Converter:
        origin = typing.get_origin(hint) or hint
        if origin in UNIONS:
            return union_of(parts)
        if origin is tuple and parts:
            return tuple_of(parts)
        if origin in _LISTS:
            return _list(_LISTS[origin], *(parts or [ANY]))
        if origin in _MAPPINGS:
            return _mapping(_MAPPINGS[origin], *(parts or [ANY, ANY]))
        if origin in (Any, object) or getattr(origin, "_fields", ()) == ("result", "plugs"):
            # The result of a plain `Route` is converted by the other members of its union.
            return parts[0] if parts else ANY
        return self._by_name(type(None) if origin is None else origin, hint, parts)

    def _by_name(self, cls: Any, hint: Any, parts: list[Converter]) -> Converter:
        if isinstance(cls, type) and (of_scalar := scalar(cls)):
            return of_scalar
        if cls is Failure:
            return FAILURE
        if kind := _format_of(cls):
            return _unchanged(kind)

        name = getattr(cls, "__name__", repr(cls))
        variables = dict(zip(getattr(cls, "__parameters__", ()), parts, strict=False))
        if type(cls).__name__ == "TypeAliasType":
            inner = self.compile(cls.__value__, variables)
        else:
            compile_field = partial(self._field, cls, variables)
            inner = library_types.model(cls, hint) or record_types.record(cls, compile_field)

        title = "_".join([name, *(part.name for part in parts)])
        return inner._replace(name=name, schema=defined(title, inner.schema))

    def _field(self, cls: Any, variables: dict[Any, Converter], name: str, hint: Any) -> Converter:
        """Return the converter of a field, with the type variables of its declaring class."""
        for base in vars(cls).get("__orig_bases__", getattr(cls, "__bases__", ())):
            origin = typing.get_origin(base) or base
            if _inherits(cls, origin, name):
                parts = [self.compile(part, variables) for part in typing.get_args(base)]
                inherited = dict(zip(getattr(origin, "__parameters__", ()), parts, strict=False))
                return self._field(origin, inherited, name, hint)
        return self.compile(hint, variables)


def _inherits(cls: Any, base: Any, name: str) -> bool:
    """Return whether a class has a field of its base unchanged."""
    if hasattr(cls, "__total__"):  # a TypedDict copies the annotations of its bases
        return getattr(base, "__annotations__", {}).get(name) is cls.__annotations__[name]
    field = getattr(base, "__dataclass_fields__", {}).get(name)
    return field is not None and field is cls.__dataclass_fields__[name]


def _format_of(cls: Any) -> str:
    from flowctl.portable.formats.value_formats import type_name  # its imports take time

    return type_name(cls)


def _unchanged(kind: str) -> Converter:
    """Return the converter of arrays, tables or open files, which are sent in their own formats."""

    def check(value: Any) -> Any:
        if _format_of(type(value)) != kind:
            raise expected(kind, value)
        return value

    return Converter(kind.rpartition(".")[2], check, check, lambda _: {"description": kind})


def _later(name: str, compiled_later: list[Converter]) -> Converter:
    """Return a converter that delegates to the one which is added to the list later."""
    return Converter(
        name,
        lambda value: compiled_later[0].dump(value),
        lambda value: compiled_later[0].load(value),
        lambda definitions: compiled_later[0].schema(definitions),
    )


def _plain(value: Any) -> Any:
    """Return a value without an annotation, which must be one that arrives as it is."""
    if type(value) in _UNCHANGED:
        return value
    if isinstance(value, DICTS):
        return _OBJECT.dump(value)
    if isinstance(value, (list, tuple)):
        return _items(_plain, value)
    for cls in (float, str, int):
        if isinstance(value, cls) and not isinstance(value, enum.Enum):
            return typing.cast("Converter", scalar(cls)).dump(value)
    if is_numpy_number(value):
        return _plain(value.item())
    if _format_of(type(value)):
        return value
    raise Mismatch(f"{type(value).__name__} is not JSON, so it needs an annotation with its type")


def _items(convert: Callable[[Any], Any], values: Any) -> list[Any]:
    converted: list[Any] = []
    try:
        for value in values:
            converted.append(convert(value))  # noqa: PERF401 - its length is the place of an error
    except Mismatch as error:
        raise error.inside(f"[{len(converted)}]") from None
    return converted


def _list(cls: type, item: Converter) -> Converter:
    name = f"{cls.__name__}[{item.name}]"
    is_set = cls in (set, frozenset)

    def dump(value: Any) -> list[Any]:
        if type(value) is not cls and not _has_items(value):
            raise expected(name, value)
        converted = _items(item.dump, value)
        if is_set:
            with suppress(TypeError):  # equal sets give equal JSON
                return sorted(converted)
        return converted

    def load(value: Any) -> Any:
        if type(value) is not list:
            raise expected(name, value)
        converted = _items(item.load, value)
        try:
            return converted if cls is list else cls(converted)
        except TypeError as error:
            raise Mismatch(f"expected {name}: {error}") from None

    return Converter(name, dump, load, lambda defs: {"type": "array", "items": item.schema(defs)})


def list_of(item: Converter) -> Converter:
    """Return the converter of a list of such items."""
    return _list(list, item)


def _has_items(value: Any) -> bool:
    """Return whether a value consists of what iterating it yields, unlike text, dict or table."""
    is_single = isinstance(value, (str, bytes, bytearray, abc.Mapping)) or hasattr(value, "columns")
    return isinstance(value, abc.Collection) and not is_single


def tuple_of(parts: list[Converter]) -> Converter:
    """Return the converter of a tuple with these items."""
    name = f"tuple[{', '.join(part.name for part in parts)}]"
    size = len(parts)

    def convert(steps: list[Any], value: Any) -> list[Any]:
        if not isinstance(value, (list, tuple)) or len(value) != size:
            raise expected(name, value)
        items: list[Any] = []
        try:
            # Not `_items`: the result of a deep composition would need too many frames.
            for step, item in zip(steps, value, strict=False):
                items.append(step(item))
        except Mismatch as error:
            raise error.inside(f"[{len(items)}]") from None
        return items

    def schema(definitions: dict[str, Any]) -> dict[str, Any]:
        items = [part.schema(definitions) for part in parts]
        return {"type": "array", "prefixItems": items, "minItems": size, "maxItems": size}

    dumps = [part.dump for part in parts]
    loads = [part.load for part in parts]
    return Converter(name, lambda v: convert(dumps, v), lambda v: tuple(convert(loads, v)), schema)


def _mapping(arriving: type, keys: Converter, values: Converter) -> Converter:
    kind = "dict" if issubclass(arriving, dict) else arriving.__name__
    name = f"{kind}[{keys.name}, {values.name}]"
    dump_key = partial(_dump_key, keys)
    load_key = partial(_load_key, keys)

    def dump(value: Any) -> Any:
        written = _members(name, value, dump_key, values.dump)
        if len(written) != len(value):
            raise Mismatch("two keys would become the same text; annotate one type for the keys")
        if UNSET in written:
            raise Mismatch(f'the key "{UNSET}" is reserved for flowctl, and would not arrive')
        if type(value) not in (dict, arriving) and isinstance(value, dict):
            warn_sender(
                f"this {type(value).__name__} arrives as {arriving.__name__}; "
                "convert it before you send it"
            )
        return written

    def load(value: Any) -> Any:
        if type(value) is dict and UNSET in value:
            value = {key: item for key, item in value.items() if key != UNSET}
        loaded = _members(name, value, load_key, values.load)
        return loaded if arriving is dict else arriving(loaded)

    return Converter(
        name,
        dump,
        load,
        lambda defs: {"type": "object", "additionalProperties": values.schema(defs)},
    )


def _members(
    name: str, value: Any, by_key: Callable[[Any], Any], by_value: Callable[[Any], Any]
) -> dict[Any, Any]:
    if type(value) is not dict and not isinstance(value, abc.Mapping):
        raise expected(name, value)
    converted = {}
    key = None
    try:
        for key, item in value.items():
            converted[by_key(key)] = by_value(item)
    except Mismatch as error:
        raise error.inside(f"[{key!r}]") from None
    return converted


def _dump_key(keys: Converter, key: Any) -> Any:
    text = keys.dump(key)
    if type(text) is str:
        return text
    with suppress(TypeError):  # the content of a file
        text = json.dumps(text)
        if _load_key(keys, text) == key:
            return text
    raise Mismatch(f"the key {key!r} would become text; annotate the type of the keys")


def _load_key(keys: Converter, text: str) -> Any:
    try:
        return keys.load(text)
    except Mismatch:
        with suppress(ValueError):
            return keys.load(json.loads(text))
        raise


def _literal(values: tuple[Any, ...]) -> Converter:
    wire = [(value, converter(type(value)).dump(value)) for value in values]
    return choice(" | ".join(map(repr, values)), wire)


def union_of(members: list[Converter]) -> Converter:
    """Return the converter of a union.

    The first member that accepts a JSON value reads it, which need not be the member that wrote it.
    So `dump` also loads what it has written, and checks a value that another member would take.
    A `Failure` has a mark, by which it precedes all members; without that, it is the last.
    """
    members = sorted(members, key=lambda member: member is ANY)
    name = " | ".join(member.name for member in members)
    members.sort(key=lambda member: member is FAILURE)
    exact = {
        cls: [member]
        for cls, class_name in _EXACT.items()
        for member in members
        if member.name == class_name
    }
    others = [member for member in members if member.name != "None"] or members
    classes = [member.name.partition("[")[0] for member in others]
    # A value is written by the member for its own class, although a base class or a set would take
    # it.
    writers = {
        class_name: [
            member
            for _, member in sorted(
                zip(classes, others, strict=False), key=lambda c: c[0] != class_name
            )
        ]
        for class_name in classes
    }

    def load(value: Any) -> Any:
        candidates = _failure_readers(others, value) or exact.get(type(value), others)
        if len(candidates) > 1 and unknown_fields.are_ignored():
            candidates = _by_fit(candidates, value)
        return _first(name, candidates, "load", value)[1]

    def dump(value: Any) -> Any:
        candidates = exact.get(type(value)) or writers.get(type(value).__name__, others)
        member, written = _first(name, candidates, "dump", value)
        readers = _failure_readers(others, written) or exact.get(type(written), others)
        if member is not readers[0]:
            taker, taken = _first(name, readers, "load", written)
            if taker is not member:
                _check_substitute(member, taker, value, written, taken)
        return written

    def schema(definitions: dict[str, Any]) -> dict[str, Any]:
        return {"anyOf": [member.schema(definitions) for member in members]}

    return Converter(name, dump, load, schema)


def _failure_readers(members: list[Converter], value: Any) -> list[Converter]:
    """Return the member of a union that reads a marked value as a `Failure`, if there is one."""
    if not is_marked(value):
        return []
    for member in reversed(members):
        with suppress(Mismatch):
            if isinstance(member.load(value), Failure):
                return [member]
    return []


def _first(
    name: str, members: list[Converter], direction: str, value: Any
) -> tuple[Converter, Any]:
    """Return the first member of a union that converts a value, and its result."""
    errors = []
    for member in members:
        try:
            return member, getattr(member, direction)(value)
        except Mismatch as error:
            errors.append(error)
    deepest = max(errors, key=lambda error: len(error.path))
    raise deepest if deepest.path or len(errors) == 1 else expected(name, value)


def _by_fit(members: list[Converter], value: Any) -> list[Converter]:
    """Return the member of a union that ignores the least of a value; all if none reads it."""
    losses = {}
    for member in members:
        with unknown_fields.ignoring() as sizes, suppress(Mismatch):
            member.load(value)
            losses[member] = sum(sizes)
    return [min(losses, key=losses.__getitem__)] if losses else members


def _check_substitute(
    member: Converter, taker: Converter, value: Any, sent: Any, taken: Any
) -> None:
    """Refuse a value that an earlier member of its union would read as something else.

    The same JSON in another class passes with a warning, such as a `Path` for `str | Path`.
    """
    if type(taken) is type(value) and not any(differences(value, taken)):
        return

    if isinstance(taken, Failure):
        remedy = f'the key "{FAILURE_MARK}" is reserved for flowctl'
    elif type(sent) is dict and type(value) not in DICTS:
        remedy = 'give each a field such as kind: Literal["..."]'
    elif bool(_BINARY.search(member.name)) != bool(_BINARY.search(taker.name)):
        remedy = "bytes are sent as base64 text, so annotate only one of them"
    elif taker.dump(taken) != sent:
        remedy = f"that changes it to {reprlib.repr(taken)}, so put {member.name} first"
    else:
        warn_sender(
            f"this {member.name} arrives as {taker.name}, whose JSON is the same; "
            "annotate only one of them"
        )
        return

    raise Mismatch(
        f"this {member.name} would arrive as {taker.name}, whose JSON is the same; {remedy}"
    )


def _dump_failure(value: Any) -> Any:
    if not isinstance(value, Failure):
        raise expected("Failure", value)
    return {FAILURE_MARK: True, **_plain(value.description)}


def _load_failure(value: Any) -> Failure:
    """Return the failure in a marked value, or in the description of an error plug."""
    is_described = is_marked(value) or (type(value) is dict and "call_id" in value)
    if not (is_described and value.get("type") and _are_texts(value, "type", "message")):
        raise expected("Failure", value)
    failure = Failure(value["type"], value["message"])
    failure.description.update(unmarked(value))
    failure.description.pop(FAILURE_MARK, None)
    return failure


def _are_texts(value: dict[str, Any], *keys: str) -> bool:
    return all(type(value.get(key)) is str for key in keys)


def _failure_schema(_definitions: dict[str, Any]) -> dict[str, Any]:
    keys = ["type", "message", "call_id"]
    texts = {key: {"type": "string"} for key in keys}
    return {"title": "Failure", "type": "object", "properties": texts, "required": keys}


ANY = Converter("Any", _plain, unmarked, lambda _: {})
FAILURE = Converter("Failure", _dump_failure, _load_failure, _failure_schema)
_OBJECT = _mapping(dict, ANY, ANY)
