"""The converter of values without an annotation; their marks name each class that JSON lacks."""

from __future__ import annotations

# A plain send needs none of these. Python 3.11 ignores the list.
__lazy_modules__ = ["flowctl.portable.converters", "flowctl.portable.formats"]

import collections
import enum
import math
import sys
import typing
from functools import lru_cache, partial
from importlib import import_module
from itertools import chain, repeat
from pathlib import Path
from typing import Any

from flowctl.portable.converters import columns
from flowctl.portable.converters.collection_types import items_of, members_of
from flowctl.portable.converters.differences import cached
from flowctl.portable.converters.scalar_types import Converter, Mismatch, as_subclass, scalar
from flowctl.portable.formats import subclasses
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.file_copies import FileCopy, is_file_of_call
from flowctl.portable.formats.numpy_scalars import is_numpy_number
from flowctl.portable.formats.type_marks import ANNOTATED, Marked, marked
from flowctl.portable.formats.unset_marks import has_marks

_UNCHANGED: frozenset[type] = frozenset({str, int, bool, type(None)})
_SCALARS = _UNCHANGED | {float}
_DEEPEST_COLUMN = 8
_TUPLE = {"type": "tuple"}
_TUPLES = {"items": [_TUPLE]}
_ROWS = (_TUPLES, {**_TUPLES, ANNOTATED: True})
_TEXT_CLASSES = {
    **dict.fromkeys(("datetime", "date", "time", "timedelta"), "datetime"),
    **dict.fromkeys(("Path", "PureWindowsPath", "PurePosixPath"), "pathlib"),
    "Decimal": "decimal",
    "UUID": "uuid",
}
"""The classes that need no annotation although their JSON is text, with their modules."""


def format_of(cls: Any) -> str:
    """Return the name of the binary format of a class; empty if it has none."""
    from flowctl.portable.formats.value_formats import type_name  # its imports take time

    return type_name(cls)


def _plain(value: Any) -> Any:
    cls = type(value)
    if cls in _UNCHANGED or (cls is float and math.isfinite(value)):
        return value
    if cls is dict or isinstance(value, DICTS):
        return _OBJECT.dump(value)
    if cls is list and are_flat_rows(value, tuple) and _are_finite(value):
        return Marked(list(map(list, value)), _TUPLES)  # the result of a query, at once
    if isinstance(value, (list, tuple, set, frozenset, collections.deque)):
        return _ARRAY.dump(value)
    return _plain_scalar(value)


def _plain_column(values: list[Any], depth: int = 0) -> list[Any]:
    """Return what `_plain` returns for each value."""
    classes = set(map(type, values))
    if depth > _DEEPEST_COLUMN:
        raise columns.Irregular

    conversions: dict[type, columns.Convert] = {
        cls: partial(_plain_of_class, cls, depth) for cls in classes - _UNCHANGED
    }
    if not conversions:
        return values
    if len(classes) == 1:
        return conversions[classes.pop()](values)
    return columns.by_class(values, conversions)


def _plain_of_class(cls: type, depth: int, values: list[Any]) -> list[Any]:
    if cls is float and all(map(math.isfinite, values)):
        return values
    if cls is tuple and are_flat_rows(values, tuple) and _are_finite(values):
        return list(map(Marked, map(list, values), repeat(_TUPLE)))
    if _text_class_of(cls):
        return list(map(_plain_scalar, values))
    if cls not in (dict, list):
        raise columns.Irregular

    distinct = dict(zip(map(id, values), values, strict=True)).values()
    if len(distinct) < len(values):  # one that contains itself would multiply at each level
        parts = chain.from_iterable(map(dict.values, distinct) if cls is dict else distinct)
        if not _SCALARS.issuperset(map(type, parts)):
            raise columns.Irregular

    convert = partial(_plain_column, depth=depth + 1)
    return columns.of_dicts(values, convert) if cls is dict else columns.of_lists(values, convert)


def _plain_scalar(value: Any) -> Any:
    cls = type(value)
    if is_numpy_number(value):
        return marked(_plain(value.item()), {"class": subclasses.name_of(cls)})

    for base in (float, str, int):
        if isinstance(value, base):
            written = typing.cast("Converter", scalar(base)).dump(value)
            if type(written) is not Marked:
                raise Mismatch(
                    f"this {cls.__name__} would arrive as {base.__name__}, because it has "
                    "attributes, or its class is not at the top level of a module; convert it"
                )
            return written

    is_file = isinstance(value, FileCopy) or (isinstance(value, Path) and is_file_of_call(value))
    if name := "" if is_file or isinstance(value, enum.Enum) else _text_class_of(cls):
        return marked(_text_converter(name).dump(value), {"type": name})
    if format_of(cls):
        return Marked(value, {"type": "bytearray"}) if cls is bytearray else value
    raise Mismatch(f"{cls.__name__} is not JSON, so it needs an annotation with its type")


@cached
def _text_class_of(cls: type) -> str:
    """Return the key in `_TEXT_CLASSES` for the values of a class; empty if there is none."""
    for name, module in _TEXT_CLASSES.items():
        base = getattr(sys.modules.get(module), name, ())
        # Only the converters of times keep a subclass; each `Path` has a class of its system.
        is_kept = module == "datetime" or cls.__module__.startswith(module)
        if cls is base or (is_kept and issubclass(cls, base)):
            return name
    return ""


@lru_cache
def _text_converter(name: str) -> Converter:
    return typing.cast("Converter", scalar(getattr(import_module(_TEXT_CLASSES[name]), name)))


def _load_plain(written: Any) -> Any:
    return _restored(written) if has_marks(written) else written


def _load_plain_column(written: list[Any]) -> list[Any]:
    return list(map(_load_plain, written)) if has_marks(written) else written


def _restored(written: Any) -> Any:
    """Return a value without an annotation, with the classes that its marks name."""
    value = written.value if type(written) is Marked else written
    if type(value) is dict:
        return _MARKED_OBJECT.load(written)
    if type(value) is list:
        if value is not written and written.mark in _ROWS and are_flat_rows(value, list):
            return list(map(tuple, value))  # the result of a query; this is ten times as fast
        return _MARKED_ARRAY.load(written)
    return value if value is written else _restored_scalar(written)


def are_flat_rows(rows: list[Any], cls: type) -> bool:
    """Return whether a list has only rows of one class, and these have only JSON scalars."""
    are_rows = bool(rows) and type(rows[0]) is cls and {cls}.issuperset(map(type, rows))
    return are_rows and _SCALARS.issuperset(map(type, chain.from_iterable(rows)))


def _are_finite(rows: list[Any]) -> bool:
    floats = (cell for cell in chain.from_iterable(rows) if type(cell) is float)
    return all(map(math.isfinite, floats))


def _restored_scalar(written: Marked) -> Any:
    value = written.value
    name = written.mark.get("type")
    if name in _TEXT_CLASSES:
        return _text_converter(name).load(written)
    if name == "bytearray":
        return bytearray(value) if type(value) is bytes else value

    cls = subclasses.find(written.mark.get("class", ""))
    if cls and cls.__module__ == "numpy" and (of_numpy := scalar(cls)):
        return of_numpy.load(value)
    return as_subclass(value, written.mark)


ANY = Converter(
    "Any", _plain, _load_plain, lambda _: {}, _UNCHANGED, _plain_column, _load_plain_column
)
_OBJECT = members_of(object, ANY, ANY)
_ARRAY = items_of(object, ANY)
_MARKED = ANY._replace(load=_restored, load_all=None)
"""For the parts of a value in which `_load_plain` has found a mark."""
_MARKED_OBJECT = members_of(object, _MARKED, _MARKED)
_MARKED_ARRAY = items_of(object, _MARKED)
