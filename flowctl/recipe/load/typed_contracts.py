"""Compiles the schemas that the annotations of a task give, for checks without its code."""

from __future__ import annotations

import re
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import lru_cache, partial
from uuid import UUID

from flowctl.portable.converters.conversion import converter
from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.recipe.syntax.json_schema import Contract

_FORMATS = {
    "date-time": datetime,
    "date": date,
    "time": time,
    "duration": timedelta,
    "uuid": UUID,
    "decimal": Decimal,
}


@lru_cache(maxsize=1000)
def contract_of(schema: str) -> Contract:
    """Return a schema whose formats accept what the task does.

    The formats of libraries are left to the task.
    """
    formats: dict[str, Callable[[str], bool]] = {
        name: partial(_can_load, converter(_FORMATS.get(name, str)).load)
        for name in re.findall(r'"format":"([^"]+)"', schema)
    }
    return Contract(schema, formats)


def _can_load(load: Callable[[str], object], text: str) -> bool:
    try:
        load(text)
    except Mismatch:
        return False
    return True
