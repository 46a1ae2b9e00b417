"""Compiles an annotation into a converter between Python values and plain JSON values.

JSON carries no type names: the annotation alone decides what a value becomes, so no sender can make a receiver
construct another class. pydantic, msgspec and numpy are used only if the annotation comes from them.

    >>> from datetime import date
    >>> days = converter(dict[str, set[date]])
    >>> days.dump({"open": {date(2030, 1, 31)}})
    {'open': ['2030-01-31']}
    >>> days.load({"open": [31]})
    Traceback (most recent call last):
        ...
    flowctl.portable.scalar_types.Mismatch: ['open'][0]: expected a date such as "2030-01-31", got int 31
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
from contextlib import suppress
from functools import partial
from typing import Any, Callable

from flowctl.portable import record_types
from flowctl.portable.scalar_types import Converter, Mismatch, choice, expected, is_numpy, scalar

_LISTS: dict[Any, type] = {
    **{cls: cls for cls in (list, tuple, set, frozenset, collections.deque)},
    **dict.fromkeys((abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((abc.Set, abc.MutableSet), set),
}
"""The class that the receiver gets for each annotation of a collection."""
_MAPPINGS = (dict, abc.Mapping, abc.MutableMapping, collections.OrderedDict)
UNIONS = (typing.Union, getattr(types, "UnionType", typing.Union))
_QUALIFIERS = frozenset({"Required", "NotRequired", "ReadOnly", "Final"})
_EXACT = {bool: "bool", int: "int", float: "float", type(None): "None"}
"""The JSON values that stay what they are in a union that has their type."""
_BINARY = re.compile(r"\bbyte(s|array)\b")
_UNCHANGED = frozenset({str, int, bool, type(None)})


def converter(annotation: Any) -> Converter:
    """Return the converter of an annotation; raises `Mismatch` if JSON cannot carry its values."""
    return _Compiler().compile(annotation, {})


class _Compiler:
    """Compiles one annotation, which may refer to itself."""

    def __init__(self) -> None:
        self._named: dict[Any, list[Converter]] = {}
        """The converters of classes and aliases; the list is empty while one is compiled."""

    def compile(self, hint: Any, variables: dict[Any, Converter]) -> Converter:
        """Return the converter of a type; `variables` has those of its type variables."""
        origin, parts = typing.get_origin(hint) or hint, typing.get_args(hint)
        if isinstance(hint, typing.TypeVar):
            return variables.get(hint) or self.compile(hint.__bound__ or Any, {})
        if isinstance(hint, typing.ForwardRef):  # left by the evaluation of a recursive alias
            name = hint.__forward_arg__
            raise Mismatch(f"the alias {name} contains itself; use `type {name} = ...`, or Any")
        if hasattr(hint, "__metadata__"):
            return record_types.constrained(hint) or self.compile(hint.__origin__, variables)
        if hasattr(hint, "__supertype__") or getattr(origin, "_name", "") in _QUALIFIERS:
            return self.compile(parts[0] if parts else hint.__supertype__, variables)
        if getattr(origin, "_name", "") == "Literal":
            return _literal(parts)
        if origin is tuple and parts[-1:] == (...,):
            return _list(tuple, self.compile(parts[0], variables))
        if origin in (abc.Callable, typing.IO) or getattr(origin, "__name__", "") == "ndarray":
            parts = ()  # a function is refused by its name
        return self._generic(origin, [self.compile(part, variables) for part in parts])

    def _generic(self, origin: Any, parts: list[Converter]) -> Converter:
        if origin in UNIONS:
            return _union(parts)
        if origin is tuple and parts:
            return _tuple(parts)
        if origin in _LISTS:
            return _list(_LISTS[origin], *(parts or [ANY]))
        if origin in _MAPPINGS:
            return _mapping(origin, *(parts or [ANY, ANY]))
        if origin in (Any, object) or getattr(origin, "_fields", ()) == ("result", "plugs"):
            return ANY  # the result of a `Route` is converted by the other members of its union
        return self._by_name(type(None) if origin is None else origin, parts)

    def _by_name(self, cls: Any, parts: list[Converter]) -> Converter:
        if isinstance(cls, type) and (found := scalar(cls)):
            return found
        if kind := _format_of(cls):
            return _unchanged(kind)
        name = getattr(cls, "__name__", repr(cls))
        key = cls, tuple(part.name for part in parts)
        if key in self._named:
            return self._named[key][0] if self._named[key] else _later(name, self._named[key])
        made = self._named[key] = []
        variables = dict(zip(getattr(cls, "__parameters__", ()), parts))
        if type(cls).__name__ == "TypeAliasType":
            inner = self.compile(cls.__value__, variables)
        else:
            inner = record_types.record(cls, lambda hint: self.compile(hint, variables))
        title = "_".join([name, *key[1]])
        made.append(inner._replace(name=name, schema=_defined(title, inner)))
        return made[0]


def _format_of(cls: Any) -> str:
    from flowctl.portable.value_formats import type_name  # its imports take time

    return type_name(cls)


def _unchanged(kind: str) -> Converter:
    """Return the converter of arrays, tables or open files, which are sent in their own formats."""

    def check(value: Any) -> Any:
        if _format_of(type(value)) != kind:
            raise expected(kind, value)
        return value

    return Converter(kind.rpartition(".")[2], check, check, lambda _: {"description": kind})


def _later(name: str, made: list[Converter]) -> Converter:
    return Converter(
        name,
        lambda value: made[0].dump(value),
        lambda value: made[0].load(value),
        lambda definitions: made[0].schema(definitions),
    )


def _defined(name: str, inner: Converter) -> Callable[[dict[str, Any]], dict[str, Any]]:
    """Return a function that puts a schema among the definitions, and refers to it."""
    titles: dict[int, str] = {}

    def schema(definitions: dict[str, Any]) -> dict[str, Any]:
        title = titles.get(id(definitions))
        if title is None:  # else the type contains itself
            title = titles[id(definitions)] = record_types.free_name(name, definitions)
            definitions[title] = {}
            try:
                found = inner.schema(definitions)
            finally:
                del titles[id(definitions)]
            definitions[title] = found
            if title != name and definitions[name] == found:
                del definitions[title]
                title = name
        return {"$ref": f"#/$defs/{title}"}

    return schema


def _plain(value: Any) -> Any:
    """Return a value without an annotation, which must be one that arrives as it is."""
    if type(value) in _UNCHANGED:
        return value
    if isinstance(value, dict):
        return _OBJECT.dump(value)
    if isinstance(value, (list, tuple)):
        return _items(_plain, value)
    for cls in () if isinstance(value, enum.Enum) else (float, str, int):
        if isinstance(value, cls):
            return typing.cast("Converter", scalar(cls)).dump(value)
    if is_numpy(value) and value.dtype.kind in "biuf":
        return _plain(value.item())
    if _format_of(type(value)):
        return value
    raise Mismatch(f"{type(value).__name__} is not JSON, so it needs an annotation with its type")


def _items(convert: Callable[[Any], Any], values: Any) -> list[Any]:
    found: list[Any] = []
    try:
        for value in values:
            found.append(convert(value))  # noqa: PERF401 - its length is the place of an error
    except Mismatch as error:
        raise error.inside(f"[{len(found)}]") from None
    return found


def _list(cls: type, item: Converter) -> Converter:
    name, is_set = f"{cls.__name__}[{item.name}]", cls in (set, frozenset)

    def dump(value: Any) -> list[Any]:
        is_single = isinstance(value, (str, bytes, bytearray, abc.Mapping))
        if type(value) is not cls and (is_single or not isinstance(value, abc.Collection)):
            raise expected(name, value)
        found = _items(item.dump, value)
        if is_set:
            with suppress(TypeError):  # equal sets give equal JSON
                return sorted(found)
        return found

    def load(value: Any) -> Any:
        if type(value) is not list:
            raise expected(name, value)
        found = _items(item.load, value)
        try:
            return found if cls is list else cls(found)
        except TypeError as error:
            raise Mismatch(f"expected {name}: {error}") from None

    return Converter(name, dump, load, lambda defs: {"type": "array", "items": item.schema(defs)})


def _tuple(parts: list[Converter]) -> Converter:
    name, size = f"tuple[{', '.join(part.name for part in parts)}]", len(parts)

    def convert(steps: list[Any], value: Any) -> list[Any]:
        if not isinstance(value, (list, tuple)) or len(value) != size:
            raise expected(name, value)
        return _items(lambda pair: pair[0](pair[1]), zip(steps, value))

    def schema(definitions: dict[str, Any]) -> dict[str, Any]:
        items = [part.schema(definitions) for part in parts]
        return {"type": "array", "prefixItems": items, "minItems": size, "maxItems": size}

    dumps, loads = [part.dump for part in parts], [part.load for part in parts]
    return Converter(name, lambda v: convert(dumps, v), lambda v: tuple(convert(loads, v)), schema)


def _mapping(cls: Any, keys: Converter, values: Converter) -> Converter:
    name = f"dict[{keys.name}, {values.name}]"
    dump_key, load_key = partial(_dump_key, keys), partial(_load_key, keys)

    def convert(value: Any, by_key: Callable[[Any], Any], by_value: Callable[[Any], Any]) -> Any:
        if type(value) is not dict and not isinstance(value, abc.Mapping):
            raise expected(name, value)
        found, key = {}, None
        try:
            for key, item in value.items():
                found[by_key(key)] = by_value(item)
        except Mismatch as error:
            raise error.inside(f"[{key!r}]") from None
        return found

    make = cls if cls is collections.OrderedDict else lambda found: found
    return Converter(
        name,
        lambda value: convert(value, dump_key, values.dump),
        lambda value: make(convert(value, load_key, values.load)),
        lambda defs: {"type": "object", "additionalProperties": values.schema(defs)},
    )


def _dump_key(keys: Converter, key: Any) -> Any:
    text = keys.dump(key)
    if type(text) is not str and _load_key(keys, text := json.dumps(text)) != key:
        raise Mismatch(f"the key {key!r} would become text; annotate the type of the keys")
    return text


def _load_key(keys: Converter, text: str) -> Any:
    try:
        return keys.load(text)
    except Mismatch:
        with suppress(ValueError):
            return keys.load(json.loads(text))
        raise


def _literal(values: tuple[Any, ...]) -> Converter:
    wire = {value: converter(type(value)).dump(value) for value in values}
    return choice(" | ".join(map(repr, values)), wire)


def _union(members: list[Converter]) -> Converter:
    members = sorted(members, key=lambda member: member is ANY)
    name = " | ".join(member.name for member in members)
    exact = {
        cls: member for cls, word in _EXACT.items() for member in members if member.name == word
    }
    others = [member for member in members if member.name != "None"]
    classes = [member.name.partition("[")[0] for member in others]
    # A value is written by the member for its own class, although a base class or a set would take it.
    writers = {
        word: [member for _, member in sorted(zip(classes, others), key=lambda c: c[0] != word)]
        for word in classes
    }

    def first(direction: str, value: Any, order: list[Converter] = others) -> tuple[Converter, Any]:
        errors = []
        for member in (exact[type(value)],) if type(value) in exact else order:
            try:
                return member, getattr(member, direction)(value)
            except Mismatch as error:
                errors.append(error)
        deepest = max(errors, key=lambda error: len(error.path))
        raise deepest if deepest.path or len(errors) == 1 else expected(name, value)

    def dump(value: Any) -> Any:
        member, found = first("dump", value, writers.get(type(value).__name__, others))
        if member is not others[0] and type(found) in (dict, list, str) and type(value) is not dict:
            taker, taken = first("load", found)
            if taker is not member and taken != value:
                _check_substitute(member, taker, found, taken)
        return found

    def schema(definitions: dict[str, Any]) -> dict[str, Any]:
        return {"anyOf": [member.schema(definitions) for member in members]}

    return Converter(name, dump, lambda value: first("load", value)[1], schema)


def _check_substitute(member: Converter, taker: Converter, sent: Any, taken: Any) -> None:
    """Refuse a value that an earlier member of its union would read as something else.

    The same text in another class passes, such as a `Path` for `str | Path`.
    """
    if type(sent) is dict:
        remedy = 'give each a field such as kind: Literal["..."]'
    elif bool(_BINARY.search(member.name)) != bool(_BINARY.search(taker.name)):
        remedy = "bytes are sent as base64 text, so annotate only one of them"
    elif taker.dump(taken) != sent:
        remedy = f"that changes it to {reprlib.repr(taken)}, so put {member.name} first"
    else:
        return
    raise Mismatch(
        f"this {member.name} would arrive as {taker.name}, whose JSON is the same; {remedy}"
    )


ANY = Converter("Any", _plain, lambda value: value, lambda _: {})
_OBJECT = _mapping(dict, ANY, ANY)
