"""Converts the items of a long list together, so that most of the work is done in C.

A *column* is a list of values of one type: the items of a list, one field of many records, or the
items of many lists. `Converter.dump_all` and `load_all` return for a column what `dump` and `load`
return for each of its values. They handle the ordinary cases, and raise `Irregular` for all others,
such as a subclass. The list is then converted item by item, which also finds the place of an error.

    >>> of_lists([[1, 2], [], [3]], lambda numbers: [10 * number for number in numbers])
    [[10, 20], [], [30]]
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import chain, islice, repeat
from typing import Any

from flowctl.portable.converters.scalar_types import Converter, Mismatch
from flowctl.portable.formats.masked_originals import ORIGINAL
from flowctl.portable.formats.references import KEY
from flowctl.portable.formats.type_marks import UNSET, Marked, join_items, join_members, split

Convert = Callable[[list[Any]], list[Any]]
"""Converts a column; returns the same list if no value changes."""
Fields = dict[str, list[Any]]
"""The column of each field of many records."""
_OWN_KEYS = frozenset({UNSET, KEY, ORIGINAL})
_AT_ONCE = 1000
"""Items; the copies for a whole list would cost memory, and time in the garbage collector."""


class Irregular(Exception):
    """The values of a column must be converted one by one."""


def attempt(
    convert: Callable[[Converter, list[Any]], list[Any]], item: Converter, values: Any
) -> Any:
    """Return the items of a collection as `dump_all` or `load_all` converts them, or else None."""
    parts = (list(values[start : start + _AT_ONCE]) for start in range(0, len(values), _AT_ONCE))
    try:
        return list(chain.from_iterable(map(convert, repeat(item), parts)))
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


def of_lists(lists: list[Any], convert: Convert) -> list[Any]:
    """Return copies of lists, whose items are converted together."""
    require(list, lists)
    flat = list(chain.from_iterable(lists))
    converted = convert(flat)
    if converted is flat:
        return list(map(list, lists))

    made = list(map(list, map(islice, repeat(iter(converted)), map(len, lists))))
    return list(map(join_items, made)) if Marked in map(type, converted) else made


def of_dicts(dicts: list[Any], convert: Convert, *, are_written: bool = False) -> list[Any]:
    """Return copies of dictionaries whose keys are text, and whose values are converted together.

    Those that `are_written` may have marks.
    """
    require(dict, dicts)
    keys = list(chain.from_iterable(dicts))
    if len(dicts[0]) < len(dicts) and keys == list(dicts[0]) * len(dicts):
        fields = fields_of(dicts, are_written=are_written)
        converted_fields = {name: convert(column) for name, column in fields.items()}
        return _changed_rows(dicts, fields, converted_fields)

    _require_ordinary(keys)
    flat = list(chain.from_iterable(map(dict.values, dicts)))
    converted = convert(flat)
    if converted is flat:
        return list(map(dict, dicts))

    made = list(map(dict, map(zip, dicts, repeat(iter(converted)))))
    return list(map(join_members, made)) if Marked in map(type, converted) else made


def fields_of(rows: list[Any], *, are_written: bool) -> Fields:
    """Return the columns of dictionaries with the same keys in the same order.

    Those that `are_written` may all have the same marks of members, which the columns then have.
    """
    require(dict, rows)
    names = list(rows[0])
    keys = list(chain.from_iterable(rows))
    if keys != names * len(rows):
        raise Irregular
    require(str, keys)

    flat = list(chain.from_iterable(map(dict.values, rows)))
    fields = {name: flat[place :: len(names)] for place, name in enumerate(names)}
    if are_written and UNSET in fields:
        _return_marks(fields, rows[0])
    _require_ordinary(list(fields))
    return fields


def _require_ordinary(keys: list[Any]) -> None:
    require(str, keys)
    if not _OWN_KEYS.isdisjoint(keys):
        raise Irregular


def _return_marks(fields: Fields, first: dict[str, Any]) -> None:
    """Do for the columns of rows what `split` does for one row."""
    members, own_mark = split(first)
    if own_mark or not members or not _are_equal(fields.pop(UNSET)):
        raise Irregular

    for name, member in members.items():
        if member is not first[name]:
            fields[name] = list(map(Marked, fields[name], repeat(member.mark)))


def _are_equal(values: list[Any]) -> bool:
    return values.count(values[0]) == len(values)


def as_rows(fields: Fields) -> list[Any]:
    """Return a dictionary for each record; reverses `fields_of`."""
    with_marks = [name for name, column in fields.items() if Marked in map(type, column)]
    if not with_marks:
        return _rows(fields)
    if not all(_have_one_mark(fields[name]) for name in with_marks):
        return list(map(join_members, _rows(fields)))

    texts = join_members({name: fields[name][0] for name in with_marks})[UNSET]
    bare = {name: [item.value for item in fields[name]] for name in with_marks}
    count = len(bare[with_marks[0]])
    return _rows({**fields, **bare, UNSET: list(map(list, repeat(texts, count)))})


def _have_one_mark(column: list[Any]) -> bool:
    # As texts, because equal marks may differ, such as those with the values 1 and True.
    are_marked = {Marked}.issuperset(map(type, column))
    return are_marked and _are_equal([repr(item.mark) for item in column])


def _rows(fields: Fields) -> list[Any]:
    return list(map(dict, map(zip, repeat(list(fields)), zip(*fields.values(), strict=True))))


def _changed_rows(rows: list[Any], fields: Fields, converted: Fields) -> list[Any]:
    """Return the same as `as_rows(converted)`; copying a dictionary is faster than building it."""
    changed = {name: column for name, column in converted.items() if column is not fields[name]}
    if UNSET in rows[0] or any(Marked in map(type, column) for column in changed.values()):
        return as_rows(converted)

    copies = list(map(dict, rows))
    for name, column in changed.items():
        for row, value in zip(copies, column, strict=True):
            row[name] = value
    return copies


def by_class(values: list[Any], conversions: dict[type, Convert]) -> list[Any]:
    """Return a mixed column in which the values of each of these classes are converted together."""
    result = values.copy()
    for cls, convert in conversions.items():
        places = [place for place, value in enumerate(values) if type(value) is cls]
        for place, value in zip(places, convert([values[at] for at in places]), strict=True):
            result[place] = value
    return result
