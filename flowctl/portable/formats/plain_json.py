"""Quick tests for whether a `Flow` or a function without `typed` needs `plain_values.py`."""

from __future__ import annotations

import sys
from itertools import chain
from typing import Any

from flowctl.portable.formats.dictionaries import DICTS
from flowctl.portable.formats.written_numbers import LongNumber

_SCALARS = frozenset({str, int, float, bool, type(None)})
_JSON = _SCALARS | {dict, list}
_TEXT = frozenset({str})
_CHANGED = (*DICTS, list, tuple, LongNumber)


def is_changed_by_json(value: Any) -> bool:
    """Return whether a value has a part that the JSON encoder accepts, and writes as another.

    >>> is_changed_by_json({"at": [52, 13]}), is_changed_by_json({"at": (52, 13)})
    (False, True)
    """
    # Level by level, so that most of the work is done in C; an encoder refuses what is deeper.
    level = [value]
    for _ in range(sys.getrecursionlimit()):
        classes = set(map(type, level))
        if classes <= _SCALARS:
            break
        if not classes <= _JSON and any(issubclass(cls, _CHANGED) for cls in classes - _JSON):
            return True

        dicts = _instances(dict, level) if dict in classes else ()
        lists = _instances(list, level) if list in classes else ()
        if dicts and not _TEXT.issuperset(map(type, set().union(*dicts))):
            return True
        level = list(chain.from_iterable(chain(map(dict.values, dicts), lists)))
    return False


def _instances(cls: type, level: list[Any]) -> Any:
    """Return each instance once; else a value that contains itself would multiply."""
    return {id(part): part for part in level if type(part) is cls}.values()
