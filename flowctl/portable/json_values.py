"""Strict JSON: no repeated key hides a value, and NaN and Infinity are refused."""

from __future__ import annotations

import json
from typing import Any, NoReturn


class RepeatedKey(ValueError):
    """An object has a key twice."""


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for key, value in pairs:
        if key in found:
            raise RepeatedKey(f'duplicate key "{key}"')
        found[key] = value
    return found


def _refuse_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not valid JSON")


parse = json.JSONDecoder(parse_constant=_refuse_constant, object_pairs_hook=_object).decode
"""Returns the value of a text; raises ValueError."""
dump = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode
"""Returns a value as one line; raises ValueError or TypeError."""
