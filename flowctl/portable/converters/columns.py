"""Converts the items of a long list together, so that most of the work is done in C.

A *column* is a list of values of one type: the items of a list, one field of many records, or the
items of many lists. `Converter.dump_all` and `load_all` return for a column what `dump` and `load`
return for each of its values. They handle the ordinary cases, and raise `Irregular` for all others,
such as a subclass. The list is then converted item by item, which also finds the place of an error.

    >>> flat = flattened([[1, 2], [], [3]], list)
    >>> flat, as_lists([[1, 2], [], [3]], flat, [10, 20, 30])
    ([1, 2, 3], [[10, 20], [], [30]])
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from itertools import chain, islice, repeat
from typing import Any

from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.formats.masked_originals import ORIGINAL
from flowctl.portable.formats.references import KEY
from flowctl.portable.formats.type_marks import UNSET, Marked, join_items, join_members

Convert = Callable[[list[Any]], list[Any]]
"""Converts a column; returns the same list if no value changes."""
_OWN_KEYS = frozenset({UNSET, KEY, ORIGINAL})


class Irregular(Exception):
    """The values of a column must be converted one by one."""


def attempt(
    convert: Callable[[Converter, list[Any]], list[Any]], item: Converter, values: Any
) -> Any:
    """Return the items of a collection as `dump_all` or `load_all` converts them, or else None."""
    try:
        return convert(item, list(values))
    except (Irregular, Mismatch, RecursionError):
        return None


def dump_all(converter: Converter, values: list[Any]) -> list[Any]:
    """Return the JSON values of a column."""
    return _convert(converter, converter.dump_all, values)


def load_all(converter: Converter, values: list[Any]) -> list[Any]:
    """Return the Python values of a column."""
    return _convert(converter, converter.load_all, values)


def _convert(converter: Converter, convert: Convert | None, values: list[Any]) -> list[Any]:
    if converter.unchanged.issuperset(map(type, values)):
        return values
    if convert is None:
        raise Irregular
    return convert(values)


def require(cls: type, values: Any) -> None:
    """Raise `Irregular` unless all values have exactly this class."""
    if not {cls}.issuperset(map(type, values)):
        raise Irregular


def flattened(collections: list[Any], cls: type) -> list[Any]:
    """Return the items of many lists, or the values of many dictionaries whose keys are text."""
    require(cls, collections)
    if cls is not dict:
        return list(chain.from_iterable(collections))

    keys = list(chain.from_iterable(collections))
    require(str, keys)
    if not _OWN_KEYS.isdisjoint(keys):
        raise Irregular
    return list(chain.from_iterable(map(dict.values, collections)))


def as_lists(lists: list[Any], flat: list[Any], converted: list[Any]) -> list[Any]:
    """Return new lists of the same lengths with the converted items; reverses `flattened`."""
    if converted is flat:
        return list(map(list, lists))
    made = list(map(list, map(islice, repeat(iter(converted)), map(len, lists))))
    return list(map(join_items, made)) if Marked in map(type, converted) else made


def as_dicts(keys: Collection[Any], flat: list[Any], converted: list[Any]) -> list[Any]:
    """Return new dictionaries with the same keys and the converted values; reverses `flattened`."""
    if converted is flat:
        return list(map(dict, keys))
    made = list(map(dict, map(zip, keys, repeat(iter(converted)))))
    return list(map(join_members, made)) if Marked in map(type, converted) else made


def as_rows(columns: dict[str, list[Any]]) -> list[Any]:
    """Return a dictionary for each record, given the column of each field."""
    rows = list(map(dict, map(zip, repeat(list(columns)), zip(*columns.values(), strict=True))))
    has_marked = any(Marked in map(type, column) for column in columns.values())
    return list(map(join_members, rows)) if has_marked else rows


def by_class(values: list[Any], conversions: dict[type, Convert]) -> list[Any]:
    """Return a mixed column in which the values of each of these classes are converted together."""
    result = values.copy()
    for cls, convert in conversions.items():
        places = [place for place, value in enumerate(values) if type(value) is cls]
        for place, value in zip(places, convert([values[at] for at in places]), strict=True):
            result[place] = value
    return result
