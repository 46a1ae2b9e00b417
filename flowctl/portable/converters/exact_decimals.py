"""Gives the `Decimal` fields of models all digits of a JSON number.

pydantic parses each number as a float first, but reads a string exactly. Only the validated value
shows which numbers become a Decimal, so these are passed as strings in a second validation.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from flowctl.portable.converters.scalar_types import Mismatch
from flowctl.portable.formats.unset_marks import unmarked
from flowctl.portable.formats.written_numbers import digits_of, has_noted_digits, is_rounded


def read_exactly(
    written: Any, text: str = "", *, read: Callable[[str], Any], as_python: Callable[[Any], Any]
) -> Any:
    """Return the model for JSON values, whose `text` may be known already.

    `as_python` returns a model as dicts and lists.

    Raises:
        Mismatch: a Decimal of the model would be a rounded number.
    """
    value = read(text or json.dumps(written))
    if not has_noted_digits():
        return value

    written = unmarked(written)
    quoted = _with_quoted_decimals(written, as_python(value))
    if quoted != written:
        again = read(json.dumps(quoted))
        # In a union such as `str | Decimal`, the string would stay a string.
        if _count_decimals(as_python(again)) == _count_decimals(as_python(value)):
            value = again
            written = quoted

    _refuse_rounded(written, as_python(value))
    return value


def with_decimal_numbers(schema: Any) -> Any:
    """Return a JSON Schema of msgspec that also allows the numbers which it reads as `Decimal`."""

    def widened(node: dict[str, Any]) -> dict[str, Any]:
        is_decimal = (node.get("type"), node.get("format")) == ("string", "decimal")
        return {**node, "type": ["string", "number"]} if is_decimal else node

    return json.loads(json.dumps(schema), object_hook=widened)


def _with_quoted_decimals(written: Any, fields: Any) -> Any:
    if type(written) is dict and isinstance(fields, Mapping):
        by_text = {str(key): field for key, field in fields.items()}
        return {key: _with_quoted_decimals(part, by_text.get(key)) for key, part in written.items()}
    if type(written) is list and isinstance(fields, (list, tuple)) and len(fields) == len(written):
        return list(map(_with_quoted_decimals, written, fields))
    return digits_of(written) if type(written) is float and _is_decimal(fields) else written


def _refuse_rounded(written: Any, fields: Any) -> None:
    numbers = (part for part in _leaves(written) if type(part) is float)
    rounded = {number: digits_of(number) for number in numbers if is_rounded(digits_of(number))}
    for decimal in filter(_is_decimal, _leaves(fields)):
        digits = rounded.get(float(decimal)) if decimal.is_finite() else None
        if digits and decimal != type(decimal)(digits):
            raise Mismatch(f'{digits} would arrive as {decimal}; write it as text: "{digits}"')


def _count_decimals(fields: Any) -> int:
    return sum(map(_is_decimal, _leaves(fields)))


def _leaves(value: Any) -> Iterator[Any]:
    if isinstance(value, (Mapping, list, tuple, set, frozenset)):
        for part in value.values() if isinstance(value, Mapping) else value:
            yield from _leaves(part)
    else:
        yield value


def _is_decimal(value: Any) -> bool:
    return (type(value).__module__, type(value).__name__) == ("decimal", "Decimal")
