"""Parameters and rows of DB-API drivers as JSON values.

The library entries for SQL queries (`flowctl/recipe/library/`) call this.
"""

from __future__ import annotations

import base64
import json
import math
from collections.abc import Callable
from typing import Any

from flowctl.portable.formats import tables

_LARGEST = 16 << 20
"""Bytes of a result that every broker accepts."""


def fetch(cursor: Any) -> list[dict[str, Any]]:
    """Return the rows of a cursor as objects.

    Call it before the commit, so that a failure changes nothing.

    Columns of the same name are numbered. Bytes become Base64, NaN and infinities text.

    Raises:
        ValueError: the rows are too large for a result.
    """
    if cursor.description is None:
        return []
    names = tables.unique([column[0] for column in cursor.description])
    rows = [dict(zip(names, map(_value, row), strict=False)) for row in cursor]
    size = len(json.dumps(rows, ensure_ascii=False, separators=(",", ":")).encode())
    if size > _LARGEST:
        raise ValueError(
            f"the {len(rows):,} rows have {size:,} bytes, the limit is {_LARGEST:,}; "
            "select fewer rows or columns"
        )
    return rows


def parameters(given: Any, adapt: Callable[[Any], Any]) -> Any:
    """Return a list or an object of parameters with `adapt` applied to each.

    Raises:
        ValueError: it is neither; drivers would take each character of a text for a parameter.
    """
    if isinstance(given, dict):
        return {name: adapt(value) for name, value in given.items()}
    if isinstance(given, list):
        return [adapt(value) for value in given]
    if given is not None:
        raise ValueError(f"parameters: expected a list or an object, got {given!r:.100}")
    return None


def _value(value: Any) -> Any:
    if isinstance(value, (bytes, memoryview)):
        return base64.b64encode(value).decode()
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)
    return [_value(item) for item in value] if isinstance(value, list) else value
