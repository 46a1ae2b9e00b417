"""Cells, names and `attrs` of pandas as JSON that keeps their types.

Another type than those of JSON is an object with its name as the only key, such as
`{"$date": "2030-01-31"}`. Stored tables contain these names: what a name has meant must remain
readable.
"""

from __future__ import annotations

import collections
import datetime as dt
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from importlib import import_module
from typing import Any
from uuid import UUID

from flowctl.portable.formats import subclasses

pd, np = (import_module(name) for name in ("pandas", "numpy"))

_JSON_SCALARS = (type(None), bool, int, float, str)
_FACTORIES = {cls.__name__: cls for cls in (bool, int, float, str, list, set, dict)}


def tag(cell: Any) -> Any:
    """Return a cell as JSON; raises ValueError if it has no form that returns as it is."""
    cls = type(cell)
    if cls in _JSON_SCALARS:
        return cell
    if cls is list:
        return [tag(item) for item in cell]
    if cls is dict and all(type(key) is str and key[:1] != "$" for key in cell):
        return {key: tag(item) for key, item in cell.items()}
    name = _name_of(cell) or "subclass"
    return {f"${name}": tag(_FORMS[name][0](cell))}


def untag(data: Any) -> Any:
    """Return the cell for a result of `tag`."""
    if isinstance(data, list):
        return [untag(item) for item in data]
    if not isinstance(data, dict):
        return data
    key = next(iter(data), "")
    if key[:1] == "$":
        return _FORMS[key[1:]][1](untag(data[key]))
    return {key: untag(item) for key, item in data.items()}


def _name_of(cell: Any) -> str:
    """Return the key in `_FORMS` for a cell; empty if there is none."""
    if isinstance(cell, np.generic):
        return "numpy"
    if isinstance(cell, pd.api.extensions.ExtensionArray):
        return "categorical" if isinstance(cell, pd.Categorical) else "extension"
    if isinstance(cell, (np.dtype, pd.api.extensions.ExtensionDtype)):
        return "dtype"
    return _NAMES.get(type(cell), "")


def _write_subclass(cell: Any) -> list[Any]:
    """Return the class of an instance of a subclass, such as a `StrEnum`, and its plain value."""
    for base in (str, int, float, list, dict):
        if isinstance(cell, base) and (name := subclasses.name_for(cell)):
            convert: Any = str.__str__ if base is str else base  # `str` of an enum is its name
            return [name, convert(cell)]
    raise ValueError(f"a value of the type {type(cell).__name__} would need pickle")


def _read_subclass(parts: list[Any]) -> Any:
    name, plain = parts
    cls = subclasses.find(name)
    if cls and issubclass(cls, type(plain)):
        return subclasses.instance(cls, type(plain), plain)
    if type(plain) in _JSON_SCALARS:
        return plain
    raise ValueError(f"a cell has the class {name}, which is unknown here; import its module")


def _write_defaultdict(cell: Any) -> list[Any]:
    name = getattr(cell.default_factory, "__name__", "")
    if _FACTORIES.get(name) is not cell.default_factory:
        raise ValueError("the factory of a defaultdict would need pickle")
    return [name, dict(cell)]


def _pairs(mapping: Any) -> list[list[Any]]:
    return [list(pair) for pair in mapping.items()]


def _write_array(array: Any) -> list[Any]:
    if array.dtype.kind == "V":
        raise ValueError("an array with fields cannot be a cell")
    if array.dtype.char in "gG":
        raise ValueError(f"{array.dtype} has no portable format")
    plain = array.astype("int64") if array.dtype.kind in "mM" else array
    return [plain.ravel().tolist(), array.dtype.str, list(array.shape)]


def _read_array(parts: list[Any]) -> Any:
    items, dtype, shape = parts
    if np.dtype(dtype).hasobject:
        return np.fromiter(items, object, len(items)).reshape(shape)
    return np.array(items, dtype).reshape(shape)


def _write_dtype(dtype: Any) -> Any:
    """Return the name of a dtype, or an empty array of a categorical one."""
    if isinstance(dtype, pd.CategoricalDtype):
        return pd.Categorical([], dtype=dtype)
    name = f"string[{dtype.storage}]" if str(dtype) == "string" else str(dtype)
    with suppress(TypeError, RuntimeError):  # pandas cannot read the names of all dtypes
        if _read_dtype(name) == dtype:
            return name
    raise ValueError(f"the dtype {dtype} cannot be part of a cell")


def _read_dtype(written: Any) -> Any:
    return pd.api.types.pandas_dtype(written) if isinstance(written, str) else written.dtype


def _write_extension(array: Any) -> list[Any]:
    return [list(array), array.dtype.numpy_dtype if _wraps(array) else array.dtype]


def _wraps(array: Any) -> bool:
    """Return whether an array of pandas only wraps one of numpy."""
    return type(array).__name__ in ("NumpyExtensionArray", "PandasArray")


def _read_extension(parts: list[Any]) -> Any:
    items, dtype = parts
    return pd.array(np.fromiter(items, object, len(items)), dtype=dtype)


def _write_categorical(array: Any) -> list[Any]:
    return [array.codes.tolist(), array.categories.array, bool(array.ordered)]


def _read_categorical(parts: list[Any]) -> Any:
    codes, categories, is_ordered = parts
    dtype = categories.dtype.numpy_dtype if _wraps(categories) else categories.dtype
    labels = pd.Index(categories, dtype=dtype, tupleize_cols=False)
    return pd.Categorical.from_codes(codes, labels, is_ordered)


def _zone_name(value: Any) -> str:
    """Return the name of a zone of `zoneinfo` or pytz; other zones arrive as their offset."""
    return getattr(value.tzinfo, "key", None) or getattr(value.tzinfo, "zone", None) or ""


def _write_moment(value: Any) -> list[Any]:
    """Return a `datetime` or a `time`."""
    zone = getattr(value.tzinfo, "key", None) or ""
    return [(value.replace(tzinfo=None) if zone else value).isoformat(), zone, value.fold]


def _read_moment(cls: Any, parts: list[Any]) -> Any:
    text, zone, fold = parts
    value = cls.fromisoformat(text).replace(fold=fold)
    return value.replace(tzinfo=import_module("zoneinfo").ZoneInfo(zone)) if zone else value


def _write_timestamp(value: Any) -> list[Any]:
    offset = value.utcoffset()
    zone = _zone_name(value) or (None if offset is None else offset.total_seconds())
    return [value.to_datetime64(), zone]


def _read_timestamp(parts: list[Any]) -> Any:
    instant, zone = parts
    if zone is None:
        return pd.Timestamp(instant)
    target = zone if isinstance(zone, str) else dt.timezone(dt.timedelta(seconds=zone))
    return pd.Timestamp(instant).tz_localize("UTC").tz_convert(target)


_NAMES: dict[type, str] = {
    **{cls: cls.__name__ for cls in (tuple, set, frozenset, dict, bytes, complex, Decimal, UUID)},
    **{cls: cls.__name__ for cls in (dt.date, dt.timedelta, pd.Period, pd.Interval)},
    **{cls: cls.__name__ for cls in (type(pd.NA), type(pd.NaT), collections.OrderedDict)},
    collections.defaultdict: "defaultdict",
    dt.datetime: "zoned datetime",
    dt.time: "zoned time",
    pd.Timestamp: "zoned Timestamp",
    pd.Timedelta: "Timedelta with unit",
    np.ndarray: "shaped ndarray",
}
"""The form in which each class is written."""
_FORMS: dict[str, tuple[Callable[[Any], Any], Callable[[Any], Any]]] = {
    **{cls.__name__: (list, cls) for cls in (tuple, set, frozenset)},
    **{cls.__name__: (_pairs, cls) for cls in (dict, collections.OrderedDict)},
    **{cls.__name__: (str, cls) for cls in (Decimal, UUID, complex, pd.Timestamp, pd.Timedelta)},
    **{cls.__name__: (str, cls.fromisoformat) for cls in (dt.date, dt.datetime, dt.time)},
    "timedelta": (lambda d: [d.days, d.seconds, d.microseconds], lambda d: dt.timedelta(*d)),
    "bytes": (bytes.hex, bytes.fromhex),
    "ndarray": (lambda a: [a.tolist(), a.dtype.str], lambda parts: np.array(*parts)),
    "Period": (lambda p: [str(p), p.freqstr], lambda parts: pd.Period(*parts)),
    "Interval": (lambda i: [i.left, i.right, i.closed], lambda parts: pd.Interval(*parts)),
    "NAType": (str, lambda _: pd.NA),
    "NaTType": (str, lambda _: pd.NaT),
    "zoned datetime": (_write_moment, lambda parts: _read_moment(dt.datetime, parts)),
    "zoned time": (_write_moment, lambda parts: _read_moment(dt.time, parts)),
    "zoned Timestamp": (_write_timestamp, _read_timestamp),
    "Timedelta with unit": (lambda d: d.to_timedelta64(), pd.Timedelta),
    "shaped ndarray": (_write_array, _read_array),
    "numpy": (lambda n: _write_array(np.asarray(n)), lambda parts: _read_array(parts)[()]),
    "subclass": (_write_subclass, _read_subclass),
    "defaultdict": (
        _write_defaultdict,
        lambda parts: collections.defaultdict(_FACTORIES.get(parts[0]), parts[1]),
    ),
    "dtype": (_write_dtype, _read_dtype),
    "extension": (_write_extension, _read_extension),
    "categorical": (_write_categorical, _read_categorical),
}
"""By name: how a value is written, and how it is read. Those that `_name_of` never returns are only
read.
"""
