"""Numbers in the payloads of a recipe that have more digits than a float keeps."""

import json
from decimal import Decimal
from typing import Any

from flowctl.portable.formats.written_numbers import is_rounded


class LongNumber(float):
    """A float that keeps its text, so that a recipe can be written again with all its digits."""

    text: str


def read_number(text: str) -> float:
    """Return the float of a number in YAML or JSON; a `LongNumber` if it is rounded.

    >>> read_number(".1234567890123456789").text
    '0.1234567890123456789'
    """
    if not is_rounded(text):
        return float(text)
    number = LongNumber(text)
    digits = str(Decimal(text))
    number.text = digits if not digits.lstrip("-").isdigit() else f"{digits}.0"
    return number


def exact_json(value: Any, space: str = "") -> str:
    """Return plain values as JSON, with all digits of each `LongNumber`.

    `space` follows each comma and colon.
    """
    if isinstance(value, dict):
        members = (
            f"{exact_json(str(key))}:{space}{exact_json(item, space)}"
            for key, item in value.items()
        )
        return "{" + f",{space}".join(members) + "}"
    if isinstance(value, list | tuple):
        return "[" + f",{space}".join(exact_json(item, space) for item in value) + "]"
    return value.text if isinstance(value, LongNumber) else json.dumps(value, ensure_ascii=False)
