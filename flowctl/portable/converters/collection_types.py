"""Converters of lists, tuples, sets and dictionaries."""

from __future__ import annotations

# A plain send needs none of these. Python 3.11 ignores the list.
__lazy_modules__ = [
    "flowctl.portable.converters",
    "flowctl.portable.converters.collection_classes",
]

import collections
import json
from collections import abc
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from flowctl.portable.converters import columns
from flowctl.portable.converters.collection_classes import WITH_OPTIONS, class_mark, rebuilt
from flowctl.portable.converters.exact_comparison import is_same
from flowctl.portable.converters.scalar_types import Converter, Mismatch, expected
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.masked_originals import ORIGINAL
from flowctl.portable.formats.references import KEY, is_reference
from flowctl.portable.formats.type_marks import (
    NO_MARK,
    UNSET,
    Marked,
    box,
    escaped_key,
    join_items,
    join_members,
    marked,
    split,
    unbox,
)
from flowctl.portable.formats.unset_marks import unmarked

LISTS: dict[Any, type] = {
    **{cls: cls for cls in (list, tuple, set, frozenset, collections.deque)},
    **dict.fromkeys((abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((abc.Set, abc.MutableSet), set),
}
"""The class that the receiver gets for each annotation of a collection, unless a mark names one."""
MAPPINGS: dict[Any, type] = {
    **{cls: cls for cls in (*DICTS, collections.OrderedDict)},
    **{cls: cls for cls in (collections.Counter, collections.defaultdict)},
    **dict.fromkeys((abc.Mapping, abc.MutableMapping), dict),
}
"""The same for mappings."""
_SETS = (set, frozenset)
_LONG = 16
"""The number of items from which it pays to convert them together."""


def items_of(declared: type, item: Converter) -> Converter:
    """Return the converter of a class of `LISTS`, or of any of them for `object`."""
    items = _Items(declared, item)
    return Converter(
        items.name,
        items.dump,
        items.load,
        lambda defs: {"type": "array", "items": item.schema(defs)},
        dump_all=items.dump_all,
        load_all=items.load_all,
    )


class _Items:
    """Converts collections that are arrays in JSON."""

    def __init__(self, declared: type, item: Converter) -> None:
        self._declared = declared
        self._cls = LISTS.get(declared, list)
        self._item = item
        self.name = f"{self._cls.__name__}[{item.name}]"

    def dump(self, value: Any) -> Any:
        cls = self._cls
        is_default = type(value) is cls and cls not in WITH_OPTIONS
        if not (is_default or type(value) is tuple or _has_items(value)):
            raise expected(self.name, value)

        is_unchanged = self._item.unchanged.issuperset(map(type, value))
        converted = list(value) if is_unchanged else self._dump_items(value)
        if isinstance(value, _SETS) or cls in _SETS:
            converted = _in_order(converted)

        has_marked = not is_unchanged and Marked in map(type, converted)
        written = join_items(converted) if has_marked else converted
        return written if is_default else marked(written, class_mark(value, self._declared, cls))

    def load(self, written: Any) -> Any:
        value, mark = (written, NO_MARK) if type(written) is list else split(written)
        if type(value) is not list:
            raise expected(self.name, value)

        is_unchanged = self._item.unchanged.issuperset(map(type, value))
        converted = list(value) if is_unchanged else self._load_items(value)
        try:
            if mark:
                return rebuilt(converted, mark, self._declared, self._cls)
            return converted if self._cls is list else self._cls(converted)
        except Mismatch:
            raise
        except TypeError as error:
            raise Mismatch(f"expected {self.name}: {error}") from None

    def _dump_items(self, values: Any) -> list[Any]:
        is_long = type(values) in (list, tuple) and len(values) >= _LONG
        together = is_long and columns.attempt(columns.dump_all, self._item, values)
        return together or _items(self._item.dump, values)

    def _load_items(self, values: list[Any]) -> list[Any]:
        together = len(values) >= _LONG and columns.attempt(columns.load_all, self._item, values)
        return together or _items(self._item.load, values)

    def dump_all(self, values: list[Any]) -> list[Any]:
        return self._convert_all(columns.dump_all, values)

    def load_all(self, written: list[Any]) -> list[Any]:
        return self._convert_all(columns.load_all, written)

    def _convert_all(self, convert: Any, lists: list[Any]) -> list[Any]:
        if self._cls is not list:
            raise columns.Irregular
        return columns.of_lists(lists, partial(convert, self._item))


def _items(convert: Callable[[Any], Any], values: Any) -> list[Any]:
    converted: list[Any] = []
    try:
        for value in values:
            converted.append(convert(value))  # noqa: PERF401 - its length is the place of an error
    except Mismatch as error:
        raise error.inside(f"[{len(converted)}]") from None
    return converted


def _in_order(written: list[Any]) -> list[Any]:
    """Sort the items of a set, so that equal sets give equal JSON."""
    with suppress(TypeError):
        return sorted(written)
    with suppress(TypeError):
        return sorted(written, key=unmarked)
    return sorted(written, key=repr)


def _has_items(value: Any) -> bool:
    """Return whether a value consists of what iterating it yields, unlike text, dict or table."""
    is_single = isinstance(value, (str, bytes, bytearray, abc.Mapping)) or hasattr(value, "columns")
    return isinstance(value, abc.Collection) and not is_single


def tuple_of(parts: list[Converter]) -> Converter:
    """Return the converter of a tuple with these items."""
    fixed = _Tuple(parts)
    return Converter(fixed.name, fixed.dump, fixed.load, fixed.schema)


class _Tuple:
    """Converts tuples with one type for each item."""

    def __init__(self, parts: list[Converter]) -> None:
        self._parts = parts
        self._dumps = [part.dump for part in parts]
        self._loads = [part.load for part in parts]
        self.name = f"tuple[{', '.join(part.name for part in parts)}]"

    def dump(self, value: Any) -> Any:
        items = self._convert(self._dumps, value)
        written = join_items(items) if Marked in map(type, items) else items
        return written if type(value) is tuple else marked(written, class_mark(value, tuple, tuple))

    def load(self, written: Any) -> Any:
        if type(written) is list:
            return tuple(self._convert(self._loads, written))
        value, mark = split(written)
        return rebuilt(self._convert(self._loads, value), mark, tuple, tuple)

    def _convert(self, steps: list[Any], value: Any) -> list[Any]:
        if not isinstance(value, (list, tuple)) or len(value) != len(steps):
            raise expected(self.name, value)
        items: list[Any] = []
        try:
            # Not `_items`: the result of a deep composition would need too many frames.
            for step, item in zip(steps, value, strict=False):
                items.append(step(item))
        except Mismatch as error:
            raise error.inside(f"[{len(items)}]") from None
        return items

    def schema(self, definitions: dict[str, Any]) -> dict[str, Any]:
        items = [part.schema(definitions) for part in self._parts]
        size = len(items)
        return {"type": "array", "prefixItems": items, "minItems": size, "maxItems": size}


def members_of(declared: type, keys: Converter, values: Converter) -> Converter:
    """Return the converter of a class of `MAPPINGS`, or of any of them for `object`."""
    members = _Members(declared, keys, values)
    return Converter(
        members.name,
        members.dump,
        members.load,
        lambda defs: {"type": "object", "additionalProperties": values.schema(defs)},
        dump_all=members.dump_all,
        load_all=members.load_all,
    )


class _Members:
    """Converts mappings, which are objects in JSON."""

    def __init__(self, declared: type, keys: Converter, values: Converter) -> None:
        self._declared = declared
        self._cls = MAPPINGS.get(declared, dict)
        self._keys = keys
        self._values = values
        self._has_text_keys = str in keys.unchanged
        kind = "dict" if issubclass(self._cls, dict) else self._cls.__name__
        self.name = f"{kind}[{keys.name}, {values.name}]"

    def dump(self, value: Any) -> Any:
        if type(value) is not dict and not isinstance(value, abc.Mapping):
            raise expected(self.name, value)

        exact_keys: dict[str, Any] = {}
        members, has_marked = self._dump_members(value, exact_keys)
        if UNSET in members or KEY in members or ORIGINAL in members:
            members = _with_escaped_keys(members, exact_keys)
        if len(members) != len(value):
            raise Mismatch("two keys would become the same text; annotate one type for the keys")

        written = join_members(members) if has_marked else members
        if exact_keys:
            written = marked(written, {"keys": exact_keys})
        if type(value) is self._cls and self._cls not in WITH_OPTIONS:
            return written
        _refuse_hidden_values(value)
        return marked(written, class_mark(value, self._declared, self._cls))

    def _dump_members(self, value: Any, exact_keys: dict[str, Any]) -> tuple[dict[str, Any], bool]:
        """Return the members of the JSON object, and whether one of them is marked."""
        dump = self._values.dump
        members = {}
        has_marked = False
        key = None
        try:
            for key, item in value.items():
                is_text = type(key) is str and self._has_text_keys
                text = key if is_text else _dump_key(self._keys, key, exact_keys)
                part = members[text] = dump(item)
                if type(part) is Marked:
                    has_marked = True
        except Mismatch as error:
            raise error.inside(f"[{key!r}]") from None
        return members, has_marked

    def load(self, written: Any) -> Any:
        is_plain = type(written) is dict and UNSET not in written
        value, mark = (written, NO_MARK) if is_plain else split(written)
        if type(value) is not dict and not isinstance(value, abc.Mapping):
            raise expected(self.name, value)

        exact_keys = mark.get("keys", ())
        load = self._values.load
        members = {}
        text = ""
        try:
            for text, item in value.items():
                if text in exact_keys:
                    key = _load_exact_key(self._keys, text, exact_keys[text])
                else:
                    key = text if self._has_text_keys else _load_key(self._keys, text)
                members[key] = load(item)
        except Mismatch as error:
            raise error.inside(f"[{text!r}]") from None

        if self._cls is dict and not mark:
            return members
        return rebuilt(members, mark, self._declared, self._cls)

    def dump_all(self, values: list[Any]) -> list[Any]:
        return self._convert_all(columns.dump_all, values)

    def load_all(self, written: list[Any]) -> list[Any]:
        return self._convert_all(columns.load_all, written)

    def _convert_all(self, convert: Any, dicts: list[Any]) -> list[Any]:
        if self._cls is not dict or not self._has_text_keys:
            raise columns.Irregular
        are_written = convert is columns.load_all
        return columns.of_dicts(dicts, partial(convert, self._values), are_written=are_written)


def _refuse_hidden_values(value: Any) -> None:
    """Refuse a dictionary that holds more than it shows, such as a `QueryDict` of Django."""
    is_overridden = isinstance(value, dict) and type(value).__getitem__ is not dict.__getitem__
    if is_overridden and not is_same(dict(dict.items(value)), dict(value.items())):
        raise Mismatch(f"this {type(value).__name__} would arrive changed; convert it to a dict")


def _with_escaped_keys(members: dict[str, Any], exact_keys: dict[str, Any]) -> dict[str, Any]:
    """Return a user's object without the keys by which it would pass as a mark or a reference."""
    own = {UNSET, ORIGINAL, KEY} if is_reference(unmarked(members)) else {UNSET, ORIGINAL}
    for key in own & members.keys():
        exact_keys[escaped_key(key)] = exact_keys.pop(key, None) or box(key)
    return {escaped_key(key) if key in own else key: item for key, item in members.items()}


def _dump_key(keys: Converter, key: Any, exact_keys: dict[str, Any]) -> str:
    """Return the text of a key; add the key to `exact_keys` if that text does not restore it."""
    written = keys.dump(key)
    if type(written) is str:
        return written

    try:
        plain = unmarked(written)
        text = plain if type(plain) is str else json.dumps(plain)
        if plain is not written or not is_same(key, _load_key(keys, text)):
            exact_keys[text] = box(written)
    except TypeError:  # the content of a file
        raise Mismatch(
            f"the key {key!r} would become text; annotate the type of the keys"
        ) from None
    return text


def _load_exact_key(keys: Converter, text: str, boxed: dict[str, Any]) -> Any:
    try:
        return keys.load(unbox(boxed))
    except Mismatch:  # the sender had another annotation
        return _load_key(keys, text)


def _load_key(keys: Converter, text: str) -> Any:
    try:
        return keys.load(text)
    except Mismatch:
        with suppress(ValueError):
            return keys.load(json.loads(text))
        raise
