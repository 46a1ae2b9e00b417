"""Compiles an annotation into a converter between Python values and plain JSON values.

The annotation decides what a value becomes. Where it allows several classes, a mark beside the JSON
names the one that was sent (`type_marks.py`); a mark never yields a value that the annotation does
not allow. pydantic, msgspec and numpy are used only if the annotation or the value comes from them.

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

# A plain send needs none of these. Python 3.11 ignores the list.
__lazy_modules__ = ["flowctl.portable.converters"]

import re
import reprlib
import types
import typing
from collections import abc
from contextlib import suppress
from functools import partial
from typing import Any

from flowctl.portable.converters import columns, library_types, record_types, unknown_fields
from flowctl.portable.converters.collection_types import LISTS, MAPPINGS, items_of, members_of
from flowctl.portable.converters.collection_types import tuple_of as tuple_of
from flowctl.portable.converters.definitions import defined
from flowctl.portable.converters.exact_comparison import is_same
from flowctl.portable.converters.scalar_types import (
    Converter,
    Mismatch,
    choice,
    expected,
    scalar,
    with_columns,
)
from flowctl.portable.converters.type_aliases import (
    alias_value,
    evaluated,
    has_generic_model,
    is_alias,
)
from flowctl.portable.converters.untyped_values import ANY as ANY
from flowctl.portable.converters.untyped_values import format_of
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.failure_values import FAILURE_MARK, Failure, is_marked
from flowctl.portable.formats.type_marks import (
    NO_MARK,
    UNSET,
    Marked,
    mark_in,
    marked,
)
from flowctl.portable.formats.unset_marks import unmarked

UNIONS = (typing.Union, types.UnionType)
_QUALIFIERS = frozenset({"Required", "NotRequired", "ReadOnly", "Final"})
_EXACT = {bool: "bool", int: "int", float: "float", type(None): "None"}
"""The JSON values that stay what they are in a union that has their type."""
_BINARY = re.compile(r"\bbyte(s|array)\b")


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
            has_default = getattr(hint, "has_default", bool)()  # since Python 3.13
            fallback = hint.__default__ if has_default else hint.__bound__ or Any
            return variables.get(hint) or self.compile(fallback, variables)
        if isinstance(hint, typing.ForwardRef):  # left by the evaluation of a recursive alias
            name = hint.__forward_arg__
            raise Mismatch(f"the alias {name} contains itself; use `type {name} = ...`, or Any")
        if hasattr(hint, "__metadata__"):  # `Annotated`
            constrained = library_types.constrained(hint, converter)
            return constrained or self.compile(hint.__origin__, variables)
        if is_alias(origin) and has_generic_model(origin.__value__):
            # The library needs the arguments themselves, not their converters.
            return self.compile(alias_value(hint), variables)
        # A `NewType` or a qualifier is converted as the type inside it.
        if hasattr(hint, "__supertype__") or getattr(origin, "_name", "") in _QUALIFIERS:
            return self.compile(parts[0] if parts else hint.__supertype__, variables)
        if getattr(origin, "_name", "") == "Literal":
            return self._known.setdefault((repr(parts), parts), _literal(parts))
        return self._once(hint, variables)

    def _once(self, hint: Any, variables: dict[Any, Converter]) -> Converter:
        """Return the one converter of a class with its arguments."""
        origin = typing.get_origin(hint) or hint
        parts = typing.get_args(hint)
        if origin in (abc.Callable, typing.IO) or getattr(origin, "__name__", "") == "ndarray":
            parts = ()  # a function is refused by its name

        is_open = origin is tuple and parts[-1:] == (...,)
        compiled = [self.compile(part, variables) for part in (parts[:1] if is_open else parts)]
        key = (origin, is_open, *compiled)

        if key not in self._known:
            # A type that contains itself finds this stand-in while it is compiled.
            compiled_later: list[Converter] = []
            self._known[key] = _later(getattr(origin, "__name__", ""), compiled_later)
            try:
                compiled_later.append(
                    items_of(tuple, *compiled) if is_open else self._generic(hint, compiled)
                )
            except BaseException:
                del self._known[key]
                raise
            self._known[key] = compiled_later[0]
        return self._known[key]

    def _generic(self, hint: Any, parts: list[Converter]) -> Converter:
        origin = typing.get_origin(hint) or hint
        if origin in UNIONS:
            return union_of(parts)
        if origin is tuple and parts:
            return tuple_of(parts)
        if origin in LISTS:
            return items_of(origin, *(parts or [ANY]))
        if origin in MAPPINGS:
            return members_of(origin, *[*parts, ANY, ANY][:2])  # a `Counter` has one argument
        if origin in (Any, object) or getattr(origin, "_fields", ()) == ("result", "plugs"):
            # The result of a plain `Route` is converted by the other members of its union.
            return parts[0] if parts else ANY
        return self._by_name(type(None) if origin is None else origin, hint, parts)

    def _by_name(self, cls: Any, hint: Any, parts: list[Converter]) -> Converter:
        if isinstance(cls, type) and (of_scalar := scalar(cls)):
            return of_scalar
        if cls is Failure:
            return FAILURE
        if kind := format_of(cls):
            return _unchanged(kind)

        name = getattr(cls, "__name__", repr(cls))
        variables = dict(zip(getattr(cls, "__parameters__", ()), parts, strict=False))
        if is_alias(cls):
            inner = self.compile(evaluated(cls), variables)
        else:
            compile_field = partial(self._field, cls, variables)
            of_library = library_types.model(cls, hint, converter)
            inner = of_library or record_types.record(cls, compile_field)

        title = "_".join([name, *(part.name for part in parts)])
        return inner._replace(name=name, schema=defined(title, inner.schema))

    def _field(self, cls: Any, variables: dict[Any, Converter], name: str, hint: Any) -> Converter:
        """Return the converter of a field, with the type variables of its declaring class."""
        for base in vars(cls).get("__orig_bases__", getattr(cls, "__bases__", ())):
            origin = typing.get_origin(base) or base
            if name and _inherits(cls, origin, name):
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


def _unchanged(kind: str) -> Converter:
    """Return the converter of arrays, tables or open files, which are sent in their own formats."""

    def check(value: Any) -> Any:
        if format_of(type(value)) != kind:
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


def _literal(values: tuple[Any, ...]) -> Converter:
    wire = [(value, converter(type(value)).dump(value)) for value in values]
    return with_columns(choice(" | ".join(map(repr, values)), wire))


def list_of(item: Converter) -> Converter:
    """Return the converter of a list of such items."""
    return items_of(list, item)


def union_of(members: list[Converter]) -> Converter:
    """Return the converter of a union."""
    union = _Union(members)
    single = Converter(union.name, union.dump, union.load, union.schema)
    others = [member for member in members if member.name != "None"]
    if len(members) != 2 or len(others) != 1:
        return single

    return single._replace(
        dump_all=partial(_optional_column, partial(columns.dump_all, others[0])),
        load_all=partial(_optional_column, partial(columns.load_all, others[0])),
    )


def _optional_column(convert: columns.Convert, values: list[Any]) -> list[Any]:
    """Convert the values of a column that are not None."""
    given = [value for value in values if value is not None]
    converted = convert(given)
    if converted is given:
        return values
    if types.NoneType in map(type, converted):  # the other member of the union would read it
        raise columns.Irregular

    rest = iter(converted)
    return [None if value is None else next(rest) for value in values]


class _Union:
    """Converts the values of a union.

    The first member that accepts a JSON value reads it, which need not be the member that wrote it.
    So `dump` also loads what it has written, and marks or refuses what another member would take.
    A `Failure` has a key by which it precedes all members; without that key, it is the last.
    """

    def __init__(self, members: list[Converter]) -> None:
        members = sorted(members, key=lambda member: member is ANY)
        self.name = " | ".join(member.name for member in members)
        self._members = sorted(members, key=lambda member: member is FAILURE)
        self._exact = {
            cls: [member]
            for cls, class_name in _EXACT.items()
            for member in self._members
            if member.name == class_name
        }
        self._others = [one for one in self._members if one.name != "None"] or self._members

        # A value is written by the member for its own class, although a base class or a set would
        # take it.
        self._writers = {
            name: sorted(self._others, key=lambda member: _class_name(member) != name)
            for name in map(_class_name, self._others)
        }

    def load(self, written: Any) -> Any:
        readers = self._readers(written)
        if len(readers) > 1 and unknown_fields.are_ignored():
            readers = _by_fit(readers, written)
        return _first(self.name, readers, "load", written)[1]

    def dump(self, value: Any) -> Any:
        cls = type(value)
        writers = self._exact.get(cls) or self._writers.get(cls.__name__, self._others)
        member, written = _first(self.name, writers, "dump", value)
        readers = self._readers(written)
        if member is readers[0]:
            return written

        taker, taken = _first(self.name, readers, "load", written)
        if taker is member or (type(taken) is cls and is_same(value, taken)):
            return written

        _check_substitute(member, taker, value, written, taken)
        written = marked(written, {"member": member.name})
        if not is_same(member.load(written), self.load(written)):  # two members have one name
            raise Mismatch(f"this {member.name} would arrive as {taker.name}; annotate only one")
        return written

    def schema(self, definitions: dict[str, Any]) -> dict[str, Any]:
        return {"anyOf": [member.schema(definitions) for member in self._members]}

    def _readers(self, written: Any) -> list[Converter]:
        if type(written) is Marked:
            written, mark = written.value, written.mark
        else:
            mark = mark_in(written) if type(written) is dict and UNSET in written else NO_MARK

        others = self._others
        readers = _failure_readers(others, written) or self._exact.get(type(written), others)
        if "member" in mark:
            return [*(member for member in others if member.name == mark["member"]), *readers]
        return readers


def _class_name(member: Converter) -> str:
    return member.name.partition("[")[0]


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

    The same JSON in another class passes, such as a `Path` for `str | Path`; a mark decides then.
    """
    sent = unmarked(sent)
    if isinstance(taken, Failure):
        remedy = f'the key "{FAILURE_MARK}" is reserved for flowctl'
    elif type(sent) is dict and type(value) not in DICTS:
        remedy = 'give each a field such as kind: Literal["..."]'
    elif bool(_BINARY.search(member.name)) != bool(_BINARY.search(taker.name)):
        remedy = "bytes are sent as base64 text, so annotate only one of them"
    elif unmarked(taker.dump(taken)) != sent:
        remedy = f"that changes it to {reprlib.repr(taken)}, so put {member.name} first"
    else:
        return

    raise Mismatch(
        f"this {member.name} would arrive as {taker.name}, whose JSON is the same; {remedy}"
    )


def _dump_failure(value: Any) -> Any:
    if not isinstance(value, Failure):
        raise expected("Failure", value)
    return {FAILURE_MARK: True, **unmarked(ANY.dump(value.description))}


def _load_failure(value: Any) -> Failure:
    """Return the failure in a marked value, or in the description of an error plug."""
    value = unmarked(value)
    is_described = is_marked(value) or (type(value) is dict and "call_id" in value)
    if not (is_described and value.get("type") and _are_texts(value, "type", "message")):
        raise expected("Failure", value)
    failure = Failure(value["type"], value["message"])
    failure.description.update(value)
    failure.description.pop(FAILURE_MARK, None)
    return failure


def _are_texts(value: dict[str, Any], *keys: str) -> bool:
    return all(type(value.get(key)) is str for key in keys)


def _failure_schema(_definitions: dict[str, Any]) -> dict[str, Any]:
    keys = ["type", "message", "call_id"]
    texts = {key: {"type": "string"} for key in keys}
    return {"title": "Failure", "type": "object", "properties": texts, "required": keys}


FAILURE = Converter("Failure", _dump_failure, _load_failure, _failure_schema)
