"""Strict JSON: no repeated key hides a value, and NaN and Infinity are refused."""

from __future__ import annotations

import json
import math
from collections.abc import Callable
from typing import Any, NoReturn

from flowctl.portable.formats.written_numbers import (
    LongNumber,
    dump_as_written,
    has_noted_digits,
    is_rounded,
)

_ALWAYS_EXACT = 15
"""Characters of a number that a float never rounds, unless it has an exponent."""
_LINE: dict[str, Any] = {"ensure_ascii": False, "allow_nan": False}
_encode = json.JSONEncoder(**_LINE).encode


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


def _exact(text: str) -> float:
    number = finite(text)
    is_short = len(text) <= _ALWAYS_EXACT and "e" not in text and "E" not in text
    if is_short or not is_rounded(text):
        return number

    long = LongNumber(number)
    long.text = text
    return long


def parser(fraction: Callable[[str], object]) -> Callable[[str], Any]:
    """Return a function like `parse` that reads numbers other than integers with `fraction`."""
    return json.JSONDecoder(
        parse_float=fraction, parse_constant=refuse_constant, object_pairs_hook=_object
    ).decode


parse = parser(_exact)
"""Returns the value of a text, which keeps all digits as a result; raises ValueError."""


def dump(value: Any) -> str:
    """Return a value as one line, with its noted digits; raises ValueError or TypeError."""
    return dump_as_written(value, **_LINE) if has_noted_digits() else _encode(value)
