"""The digits of JSON numbers that a float does not keep, for those who read them as `Decimal`.

Such a number is still parsed as a plain float, so a parameter of any other type gets what
`json.loads` returns. Its text is noted beside it, by the identity of that float.

    >>> with keeping_digits():
    ...     prices = json.loads("[19.90, 0.5]", parse_float=fraction_reader())
    ...     prices, [digits_of(price) for price in prices]
    ([19.9, 0.5], ['19.90', '0.5'])
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

_Noted = dict[int, tuple[float, str]]
"""The float is kept, so that no other object gets its identity."""
_noted: ContextVar[_Noted | None] = ContextVar("noted digits", default=None)
_DECIMAL_SCHEMA = re.compile(r'"decimal"|"type":"number"[^\]]*"type":"string"')
"""pydantic describes a Decimal as a number or a string."""


class LongNumber(float):
    """A number that its float rounds, with its text; for a result, which outlives any context."""

    text = ""


def as_noted(number: LongNumber) -> float:
    """Return the plain float of a number, whose digits are noted within `keeping_digits`."""
    return (fraction_reader() or float)(number.text)


@contextmanager
def keeping_digits() -> Iterator[None]:
    """Let `fraction_reader` note the digits of numbers until the end of the block."""
    token = _noted.set({})
    try:
        yield
    finally:
        _noted.reset(token)


def may_have_decimals(schema: str) -> bool:
    """Return whether a compact JSON Schema needs `keeping_digits`, which slows parsing down."""
    return _DECIMAL_SCHEMA.search(schema) is not None


def fraction_reader() -> Callable[[str], float] | None:
    """Return the `parse_float` for a JSON decoder; None outside of `keeping_digits`."""
    noted = _noted.get()
    return None if noted is None else partial(_read_fraction, noted)


def _read_fraction(noted: _Noted, text: str) -> float:
    number = float(text)
    if repr(number) != text:
        noted[id(number)] = number, text
    return number


def has_noted_digits() -> bool:
    """Return whether any parsed number was written otherwise than its float."""
    return bool(_noted.get())


def digits_of(number: float) -> str:
    """Return a number as its JSON text had it."""
    noted = (_noted.get() or {}).get(id(number))
    return noted[1] if noted else repr(number)


def is_rounded(text: str) -> bool:
    """Return whether the float of a number is written as another number.

    >>> is_rounded("19.90"), is_rounded("0.1"), is_rounded("1.123456789012345678")
    (False, False, True)
    """
    shortest = repr(float(text))
    if shortest == text:
        return False

    from decimal import Decimal, InvalidOperation  # it takes time to load

    try:
        return Decimal(shortest) != Decimal(text)
    except InvalidOperation:  # an exponent beyond all limits
        return True


def rewrite(body: bytes, **options: Any) -> str:
    """Return a JSON text in the layout that `options` give `json.dumps`, with the same numbers."""
    with keeping_digits():
        return dump_as_written(json.loads(body, parse_float=fraction_reader()), **options)


def dump_as_written(value: Any, /, **options: Any) -> str:
    """Return parsed values as JSON again, with the noted digits; `options` are for `json.dumps`."""
    if not has_noted_digits():
        return json.dumps(value, **options)

    # The encoder writes each float in one way only, so the digits pass it as marked strings.
    mark = os.urandom(16).hex()

    def marked(part: Any) -> Any:
        if type(part) is dict:
            return {key: marked(item) for key, item in part.items()}
        if type(part) is list:
            return [marked(item) for item in part]
        return mark + digits_of(part) if type(part) is float else part

    return re.sub(f'"{mark}([^"]+)"', r"\1", json.dumps(marked(value), **options))
