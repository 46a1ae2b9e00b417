"""Compiles the schemas that the annotations of a task give, for checks without its code."""

import re
from collections.abc import Callable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import cache, lru_cache, partial
from importlib.util import find_spec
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


@cache
def has_validator() -> bool:
    """Return whether the library for schemas is installed; flowctl-client does not require it."""
    return find_spec("jsonschema_rs") is not None


def first_violation(schema: str, value: object, argument: str = "") -> str:
    """Return how a value violates a schema; empty if it does not, or without the validator."""
    violations = contract_of(schema).violations(value, argument) if has_validator() else ()
    return str(violations[0]).removeprefix("/") if violations else ""


def _can_load(load: Callable[[str], object], text: str) -> bool:
    try:
        load(text)
    except Mismatch:
        return False
    return True
