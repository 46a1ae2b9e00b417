"""Compares a value that is sent with what its receiver would construct.

`sent` is the value of the sender, and `arrived` the result of loading its JSON in the same process.
The converters name a difference that they refuse. `is_table` means a class of SQLModel; the tables
of pandas, polars and Arrow are compared cell by cell.
"""

from __future__ import annotations

# A plain send needs none of these. Python 3.11 ignores the list.
__lazy_modules__ = ["flowctl.portable.converters.table_rows"]

import collections
import dataclasses
import math
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import lru_cache
from importlib import import_module
from operator import attrgetter
from typing import Any, NamedTuple, TypeVar

from flowctl.portable.converters.table_rows import is_table
from flowctl.portable.formats.dictionaries import DICTS

SEQUENCES = (list, tuple, collections.deque)
_ROUNDINGS = 64
"""Float arrays are equal within so many rounding errors of their largest value."""
_SETS = (set, frozenset)
_COLLECTIONS = (*DICTS, *_SETS, *SEQUENCES)
_T = TypeVar("_T")


class Difference(NamedTuple):
    """A part of a value that would not arrive as it is."""

    path: str
    sent: Any
    arrived: Any
    field: Any
    """The declaration of the innermost field of pydantic around it, or None."""
    is_default: bool = False
    """Whether it is in an unset field, whose value no validator may have seen."""
    is_in_table: bool = False
    """Whether it is in a table of SQLModel, whose constructor validates nothing."""

    @property
    def is_unvalidated(self) -> bool:
        """Whether the receiver may be the first to validate it."""
        return self.is_default or self.is_in_table


def cached(function: Callable[[Any], _T]) -> Callable[[Any], _T]:
    """Cache a fact about classes; pydantic is slow to find that an attribute is missing."""
    return lru_cache(maxsize=1024)(function)


@cached
def model_fields(cls: type) -> dict[str, Any]:
    """Return the fields of a model of pydantic 2 or 1 by name; none for other classes."""
    fields = getattr(cls, "__fields__" if hasattr(cls, "__config__") else "model_fields", {})
    return fields if isinstance(fields, dict) else {}


@cached
def field_names(cls: type) -> tuple[str, ...]:
    """Return the names of the fields of a dataclass, or of a model such as one of pydantic."""
    declared = [field.name for field in declared_fields(cls)]
    return (*declared, *getattr(cls, "__struct_fields__", ()), *model_fields(cls))


@cached
def declared_fields(cls: type) -> tuple[Any, ...]:
    """Return the fields of a dataclass or of a class of attrs; each has `name` and `init`."""
    if dataclasses.is_dataclass(cls):
        return dataclasses.fields(cls)
    return tuple(getattr(cls, "__attrs_attrs__", ()))


def fields_set(model: Any) -> set[str]:
    """Return the set in which a model of pydantic 2 or 1 notes the fields that were given."""
    given: set[str] | None = getattr(model, "model_fields_set", None)
    return model.__fields_set__ if given is None else given


def fields_sets(models: list[Any]) -> Iterator[set[str]]:
    """Yield the `fields_set` of models of one class."""
    if len(models) > 1 and hasattr(models[0], "__pydantic_fields_set__"):
        return map(attrgetter("__pydantic_fields_set__"), models)
    return map(fields_set, models)


def differences(sent: Any, arrived: Any, path: str = "", field: Any = None) -> Iterator[Difference]:
    """Yield the innermost parts that differ, and each object of a subclass.

    A tuple equals a list with its items. Fields that a model excludes are not compared.
    """
    if sent is arrived or (is_equal(sent, arrived) and not _may_ignore_fields(sent)):
        return

    sent, arrived = _paired(sent, arrived)
    sent_parts = _parts(sent)
    arrived_parts = _parts(arrived)
    are_sequences = isinstance(sent, SEQUENCES) and isinstance(arrived, SEQUENCES)
    are_alike = are_sequences or isinstance(sent, type(arrived))
    if (
        sent_parts is None
        or arrived_parts is None
        or not are_alike
        or sent_parts.keys() != arrived_parts.keys()
    ):
        yield Difference(path, sent, arrived, field)
        return

    if type(sent) is not type(arrived) and field_names(type(arrived)):
        yield Difference(path, sent, arrived, field)

    fields = model_fields(type(sent))
    for step, part in sent_parts.items():
        name = step[1:]
        for difference in differences(
            part, arrived_parts[step], path + step, fields.get(name, field)
        ):
            if is_table(type(sent)):
                yield difference._replace(is_in_table=True)
            elif name in fields and name not in fields_set(sent):
                yield difference._replace(is_default=True)
            else:
                yield difference


def _paired(sent: Any, arrived: Any) -> tuple[Any, Any]:
    """Return dictionaries with equal keys, or equal sets, so that their parts have equal paths."""
    if isinstance(sent, DICTS) and isinstance(arrived, DICTS) and sent.keys() == arrived.keys():
        return sent, {key: arrived[key] for key in sent}
    if isinstance(sent, _SETS) and isinstance(arrived, _SETS) and sent == arrived:
        members = {item: item for item in arrived}
        return list(sent), [members[item] for item in sent]
    return sent, arrived


def _may_ignore_fields(value: Any) -> bool:
    """Return whether a value contains an object whose `==` need not compare all its fields."""
    if isinstance(value, _COLLECTIONS):
        items = value.values() if isinstance(value, DICTS) else value
    elif _has_own_equality(type(value)):
        return True
    else:
        items = (_parts(value) or {}).values()
    has_parts = any(map(_has_parts, set(map(type, items))))
    return has_parts and any(map(_may_ignore_fields, items))


@cached
def _has_parts(cls: type) -> bool:
    return issubclass(cls, _COLLECTIONS) or bool(field_names(cls))


@cached
def _has_own_equality(cls: type) -> bool:
    """Return whether a class with fields has a custom `==`, or compares only some fields."""
    if not field_names(cls):
        return False
    if not all(field.compare for field in getattr(cls, "__dataclass_fields__", {}).values()):
        return True
    method = cls.__eq__
    # The methods that `dataclass` generates have the file name `<string>`.
    is_written = hasattr(method, "__code__") and method.__code__.co_filename != "<string>"
    return is_written and not method.__module__.startswith("pydantic")


def objects(value: Any) -> Iterator[tuple[str, Any]]:
    """Yield a value and all its parts with their paths; a repeated one is not entered again."""
    waiting = [("", value)]
    visited = set()
    while waiting:
        path, part = waiting.pop()
        yield path, part
        inner = _parts(part)
        if inner is not None and id(part) not in visited:
            visited.add(id(part))
            waiting += [(path + step, item) for step, item in inner.items()]


def is_equal(sent: Any, arrived: Any) -> bool:
    """Return whether values are equal; incomparable ones of one class count as equal."""
    if isinstance(sent, datetime) and isinstance(arrived, datetime) and sent != arrived:
        # In a repeated hour, times of different zones are never equal.
        are_aware = sent.tzinfo is not None and arrived.tzinfo is not None
        return are_aware and sent.astimezone(UTC) == arrived.astimezone(UTC)

    if (
        type(sent) is type(arrived)
        and hasattr(type(sent), "__array__")
        and len(getattr(sent, "shape", ())) > 0
    ):
        return _have_same_cells(sent, arrived)

    try:
        if sent == arrived:
            return True
        is_nan = sent != sent and arrived != arrived
    except (ValueError, TypeError, ArithmeticError):  # arrays have no truth value
        return _are_opaque(sent, arrived)

    has_equality = any("__eq__" in vars(cls) for cls in type(sent).__mro__[:-1])
    return _are_opaque(sent, arrived) and (is_nan or not has_equality)


def _have_same_cells(sent: Any, arrived: Any) -> bool:
    """Return whether arrays or tables are equal apart from rounding, or cannot be compared."""
    try:
        if not hasattr(sent, "equals"):
            return _are_equal_arrays(sent, arrived)
        return bool(sent.equals(arrived)) or _are_rounded(sent, arrived)
    except (AttributeError, ImportError, TypeError, ValueError, RuntimeError):
        return True


def _are_rounded(sent: Any, arrived: Any) -> bool:
    """Return whether unequal tables or columns differ only by rounding, or by having NaN."""
    if not hasattr(sent, "iloc"):
        return _are_rounded_in_arrow(sent, arrived)
    if not all(a.equals(b) for a, b in zip(sent.axes, arrived.axes, strict=False)):
        return False
    if sent.ndim == 2:
        columns = range(sent.shape[1])
        return all(_have_same_cells(sent.iloc[:, n], arrived.iloc[:, n]) for n in columns)
    if not sent.dtype.kind == arrived.dtype.kind == "f":
        return False
    kind = f"f{sent.dtype.itemsize}"
    return _are_equal_arrays(
        *(column.to_numpy(kind, na_value=math.nan) for column in (sent, arrived))
    )


def _are_rounded_in_arrow(sent: Any, arrived: Any) -> bool:
    """Do the same as `_are_rounded` for Arrow and polars."""
    if sent.shape != arrived.shape:
        return False
    if len(sent.shape) == 1:
        return bool(sent.dtype == arrived.dtype) and _are_close_columns(sent, arrived)
    if sent.schema != arrived.schema:
        return False
    if hasattr(sent, "get_columns"):  # the `columns` of polars are names
        return all(map(_are_close_columns, sent.get_columns(), arrived.get_columns()))
    return all(map(_are_close_columns, sent.columns, arrived.columns))


def _are_close_columns(sent: Any, arrived: Any) -> bool:
    if sent.equals(arrived):
        return True
    if not sent.is_null().equals(arrived.is_null()):
        return False
    is_polars = hasattr(sent, "dtype")
    kind = str(sent.dtype if is_polars else sent.type).lower()
    if kind.startswith(("float", "double", "halffloat")):
        return _are_equal_arrays(sent.__array__(), arrived.__array__())
    if is_polars:
        return not is_changed(sent.to_list(), arrived.to_list())
    return not is_changed(sent.to_pylist(), arrived.to_pylist())


def is_changed(sent: Any, arrived: Any) -> bool:
    """Return whether values differ by more than the rounding of a repeated computation."""
    pairs = ((difference.sent, difference.arrived) for difference in differences(sent, arrived))
    return not all(
        isinstance(one, float)
        and isinstance(other, float)
        and math.isclose(one, other, rel_tol=1e-12)
        for one, other in pairs
    )


def _are_equal_arrays(sent: Any, arrived: Any) -> bool:
    numpy = import_module("numpy")
    if sent.shape != arrived.shape or sent.dtype.names != arrived.dtype.names:
        return False
    if sent.dtype.names:
        return all(_are_equal_arrays(sent[name], arrived[name]) for name in sent.dtype.names)
    if sent.dtype.kind not in "fc":
        return bool(numpy.array_equal(sent, arrived, equal_nan=sent.dtype.kind in "mM"))
    largest = numpy.abs(sent[numpy.isfinite(sent)]).max(initial=0)
    rounding = _ROUNDINGS * numpy.finfo(sent.dtype).eps * largest
    return bool(numpy.allclose(sent, arrived, rtol=0, atol=rounding, equal_nan=True))


def _are_opaque(sent: Any, arrived: Any) -> bool:
    return type(sent) is type(arrived) and _parts(sent) is None


def _parts(value: Any) -> dict[str, Any] | None:
    """Return the items or fields of a value by their step in a path; None if it has no parts."""
    if isinstance(value, (*DICTS, *SEQUENCES)):
        items = value.items() if isinstance(value, DICTS) else enumerate(value)
        return {f"[{key!r}]": item for key, item in items}
    names = field_names(type(value))
    if not names:
        return None
    kept = [name for name in names if is_sent(type(value), name)]
    if is_table(type(value)):  # an attribute would query its database
        return {f".{name}": vars(value).get(name) for name in kept}
    parts = {f".{name}": getattr(value, name, None) for name in kept}
    extra = getattr(value, "__pydantic_extra__", None) or {}
    return {**parts, **{f".{name}": item for name, item in extra.items()}}


def is_sent(cls: type, name: str) -> bool:
    """Return whether a field is in the JSON of its class."""
    if field := model_fields(cls).get(name):
        return not getattr(getattr(field, "field_info", field), "exclude", False)
    return all(field.init for field in declared_fields(cls) if field.name == name)
