"""The values of a `Flow` and of functions without `typed`: JSON values, tuples and any keys.

Their senders mark only collections, and leave all else to the writer, which refuses what JSON
lacks. Their receivers get each type that a mark names.

    >>> load_plain(dump_plain({7: (52, 13)}))
    {7: (52, 13)}
"""

from __future__ import annotations

from typing import Any

from flowctl.portable.converters.collection_classes import class_mark
from flowctl.portable.converters.collection_types import items_of, members_of
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.converters.untyped_values import ANY, are_flat_rows
from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.type_marks import ANNOTATED, UNSET, Marked, mark_in
from flowctl.portable.formats.unset_marks import unmarked
from flowctl.portable.formats.written_numbers import LongNumber, as_noted

_SCALARS: frozenset[type] = frozenset({str, int, float, bool, type(None)})


def dump_plain(value: Any) -> Any:
    """Return a value with marks for its collections; raises `Mismatch` if it would lose a part."""
    if type(value) in _SCALARS:
        return value
    if isinstance(value, DICTS):
        return _OBJECT.dump(value if _is_carried(value, dict) else dict(value.items()))
    if type(value) is list and are_flat_rows(value, tuple):
        return ANY.dump(value)  # the same, but faster
    if isinstance(value, (list, tuple)):
        base = tuple if isinstance(value, tuple) else list
        return _ARRAY.dump(value if _is_carried(value, base) else base(value))
    return as_noted(value) if type(value) is LongNumber else value


def _is_carried(value: Any, base: type) -> bool:
    """Return false for a collection with attributes, as many libraries return their JSON."""
    try:
        return type(value) is base or class_mark(value, object, base) is not None
    except Mismatch:
        return False


def load_plain(written: Any) -> Any:
    """Return a value that was read with its marks; its JSON if this process lacks its class."""
    try:
        return ANY.load(_without_annotated(written))
    except Mismatch:
        return unmarked(written)


def _without_annotated(written: Any) -> Any:
    """Return a value in which the results of annotated functions have no marks.

    These have marks only in some apps, and a reader must not depend on that.
    """
    if type(written) is Marked:
        if ANNOTATED in written.mark:
            return unmarked(written)
        return Marked(_without_annotated(written.value), written.mark)
    if type(written) is list:
        return [item if type(item) in _SCALARS else _without_annotated(item) for item in written]
    if type(written) is not dict:
        return written
    if UNSET in written and ANNOTATED in mark_in(written):
        return unmarked(written)
    return {key: _without_annotated(item) for key, item in written.items()}


_PART = ANY._replace(dump=dump_plain, dump_all=None, unchanged=_SCALARS)
_OBJECT = members_of(object, ANY, _PART)
_ARRAY = items_of(object, _PART)
