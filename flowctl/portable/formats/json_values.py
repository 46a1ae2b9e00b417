"""Strict JSON: no repeated key hides a value, and NaN and Infinity are refused."""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from typing import Any, NoReturn


class RepeatedKey(ValueError):
    """An object has a key twice."""


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members: dict[str, Any] = {}
    for key, value in pairs:
        if key in members:
            raise RepeatedKey(f'duplicate key "{key}"')
        members[key] = value
    return members


def refuse_constant(name: str) -> NoReturn:
    """Raise ValueError for NaN and Infinity, as `parse_constant` of a decoder."""
    raise ValueError(f"{name} is not valid JSON")


def refuse_half_characters(value: Any, text: str) -> None:
    """Raise ValueError if the value of a JSON text has half a surrogate pair."""
    if "\\ud" in text or "\\uD" in text:
        json.dumps(value, ensure_ascii=False).encode()


def finite(text: str) -> float:
    """Return the float of a JSON number; raises ValueError if that is infinite."""
    number = float(text)
    if math.isinf(number):
        raise ValueError(f"the number {text:.100} is out of range")
    return number


def parser(fraction: Callable[[str], object]) -> Callable[[str], Any]:
    """Return a function like `parse` that reads numbers other than integers with `fraction`."""
    return json.JSONDecoder(
        parse_float=fraction, parse_constant=refuse_constant, object_pairs_hook=_object
    ).decode


parse = parser(finite)
"""Returns the value of a text; raises ValueError."""
dump = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode
"""Returns a value as one line; raises ValueError or TypeError."""
