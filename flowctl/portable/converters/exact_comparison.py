"""Decides whether a value has arrived as it was sent, which `==` does not show.

Equal values may differ in a class, a time zone, a private attribute or an ignored field.
"""

from __future__ import annotations

# A plain send needs none of these. Python 3.11 ignores the list.
__lazy_modules__ = [
    "flowctl.portable.converters",
    "flowctl.portable.converters.time_zones",
]

from datetime import datetime, time
from functools import lru_cache
from itertools import chain, repeat
from typing import Any

from flowctl.portable.converters import table_rows
from flowctl.portable.converters.differences import (
    SEQUENCES,
    cached,
    field_names,
    is_equal,
    model_fields,
)
from flowctl.portable.converters.time_zones import zone_mark
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.frozen_time import real_class

MISSING: Any = object()
"""Stands for an attribute that an object lacks."""
_PLAIN = frozenset({str, int, float, bool, type(None)})
_Visited = set[tuple[int, int]]


def is_same(sent: Any, arrived: Any, visited: _Visited | None = None) -> bool:
    """Return whether values and all their parts are equal and of the same classes.

    An integer may have become the equal float. Objects without `==`, such as locks, are the same if
    their classes are.
    """
    cls = type(sent)
    if cls in _PLAIN:
        is_alike = cls is type(arrived) or (cls is int and type(arrived) is float)
        return is_alike and (sent == arrived or is_equal(sent, arrived))
    if cls is not type(arrived) and declared_class(cls) is not declared_class(type(arrived)):
        return False
    if isinstance(sent, (datetime, time)):
        return _is_same_time(sent, arrived)

    pairs = None if sent is arrived else _pairs(sent, arrived)
    if pairs is None:
        return sent is arrived or is_equal(sent, arrived)

    visited = set() if visited is None else visited
    if (id(sent), id(arrived)) in visited:  # an attribute refers back to its owner
        return True
    visited.add((id(sent), id(arrived)))
    return all(is_same(one, other, visited) for one, other in pairs)


def are_same(sent: list[Any], arrived: list[Any]) -> bool:
    """Return whether `is_same` holds for all pairs of two lists, which are compared field by field.

    Unlike `is_same`, this also requires that dictionaries have the same order.
    """
    classes = list(map(type, sent))
    if classes != list(map(type, arrived)):
        return len(sent) == len(arrived) and all(map(is_same, sent, arrived))

    distinct = set(classes)
    if distinct <= _PLAIN and sent == arrived:
        return True
    if len(distinct) > 1:
        return all(are_same(_only(cls, sent), _only(cls, arrived)) for cls in distinct)

    # Values that refer back to their owner would multiply at each level.
    is_shared = len(set(map(id, arrived))) < len(arrived)
    pairs = None if is_shared else _column_pairs(classes[0], sent, arrived)
    if pairs is None:
        return all(map(is_same, sent, arrived))
    return all(are_same(one, other) for one, other in pairs)


def _only(cls: type, values: list[Any]) -> list[Any]:
    return [value for value in values if type(value) is cls]


def _column_pairs(cls: type, *sides: list[Any]) -> Any:
    """Return the parts of values of one class as pairs of columns; None if they are unusual."""
    if cls in (list, tuple, dict):
        pairs = [
            [list(map(len, side)) for side in sides],
            [list(chain.from_iterable(side)) for side in sides],
        ]
        if cls is dict:
            pairs.append([list(chain.from_iterable(map(dict.values, side))) for side in sides])
        return pairs

    if not _have_only_fields(cls, sides[0]):
        return None
    return (
        [list(map(getattr, side, repeat(name), repeat(MISSING))) for side in sides]
        for name in field_names(cls)
    )


def _have_only_fields(cls: Any, values: list[Any]) -> bool:
    """Return whether `state_of` returns nothing but the declared fields for each value."""
    names = field_names(cls)
    is_special = issubclass(cls, (*SEQUENCES, *DICTS, set, frozenset, datetime, time))
    if not names or is_special or table_rows.is_table(cls):
        return False

    if model_fields(cls):
        extras = map(getattr, values, repeat("__pydantic_extra__"), repeat(None))
        if cls.__private_attributes__ or any(extras):
            return False

    attributes = map(getattr, values, repeat("__dict__"), repeat(()))
    return set(names).issuperset(chain.from_iterable(attributes))


@cached
def declared_class(cls: type) -> Any:
    """Return `Page` for the class `Page[int]` of pydantic, and the real class of a frozen time."""
    return vars(cls).get("__pydantic_generic_metadata__", {}).get("origin") or real_class(cls)


def _is_same_time(sent: Any, arrived: Any) -> bool:
    try:
        has_same_zone = zone_mark(sent) == zone_mark(arrived)
    except ValueError:
        has_same_zone = sent.tzinfo == arrived.tzinfo
    return has_same_zone and sent.isoformat() == arrived.isoformat()


def _pairs(sent: Any, arrived: Any) -> list[tuple[Any, Any]] | None:
    """Return the parts of two values of one class, side by side; None if they have no parts."""
    if isinstance(sent, SEQUENCES):
        limits = getattr(sent, "maxlen", None), getattr(arrived, "maxlen", None)
        return [(len(sent), len(arrived)), limits, *zip(sent, arrived, strict=False)]

    if isinstance(sent, (set, frozenset, *DICTS)):
        keys = {key: key for key in arrived}
        pairs = [(len(sent), len(arrived)), *((key, keys.get(key, MISSING)) for key in sent)]
        if isinstance(sent, DICTS):
            pairs += [(item, arrived.get(key, MISSING)) for key, item in sent.items()]
        return pairs

    if not field_names(type(sent)):
        return None
    state = state_of(arrived)
    pairs = [(part, state.get(name, MISSING)) for name, part in state_of(sent).items()]
    if table_rows.is_table(type(sent)):
        pairs.append((table_rows.has_unsent_rows(sent), table_rows.has_unsent_rows(arrived)))
    return pairs


def state_of(value: Any) -> dict[str, Any]:
    """Return the fields and other attributes of an object with fields, without cached ones."""
    cls: Any = type(value)
    names = field_names(cls)
    attributes = getattr(value, "__dict__", {})
    if table_rows.is_table(cls):  # an attribute would query its database
        state = {name: attributes.get(name) for name in names}
    else:
        state = {
            name: part for name in names if (part := getattr(value, name, MISSING)) is not MISSING
        }
        if not attributes.keys() <= state.keys():
            state |= {name: part for name, part in attributes.items() if _is_state(cls, name)}

    if model_fields(cls):
        state |= getattr(value, "__pydantic_extra__", None) or {}
        for name in cls.__private_attributes__:
            if (part := getattr(value, name, MISSING)) is not MISSING:
                state[name] = part
    return state


@lru_cache(maxsize=1024)
def _is_state(cls: Any, name: str) -> bool:
    is_cached = type(getattr(cls, name, None)).__name__ == "cached_property"
    return not (is_cached or name.startswith("__"))
