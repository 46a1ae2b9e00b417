"""Durations as users give them: seconds, text, a `timedelta`, or the `datetime` of their end."""

from __future__ import annotations

import re
import time
from datetime import datetime, timedelta
from typing import Any

LONGEST_DELAY = timedelta(days=36_500).total_seconds()
_UNITS = {"d": 86400.0, "h": 3600.0, "m": 60.0, "s": 1.0, "ms": 0.001}
_DURATION = (
    r"(?:(?P<d>\d{1,12}(?:\.\d{1,9})?)d)?\s?(?:(?P<h>\d{1,9}(?:\.\d{1,9})?)h)?\s?"
    r"(?:(?P<m>\d{1,9}(?:\.\d{1,9})?)m)?\s?(?:(?P<s>\d{1,9}(?:\.\d{1,9})?)s)?\s?"
    r"(?:(?P<ms>\d{1,9}(?:\.\d{1,9})?)ms)?"
)
_NUMBER = r"\d{1,12}(?:\.\d{1,30})?(?:[eE][-+]?\d{1,3})?"


def seconds_of(text: str) -> float:
    """Convert a duration such as `1h30m`, `250ms` or `2.5` to seconds.

    Raises:
        ValueError: the text is no duration.

    >>> seconds_of("1h30m"), seconds_of("250ms"), seconds_of("2.5")
    (5400.0, 0.25, 2.5)
    """
    if re.fullmatch(_NUMBER, text):
        return float(text)
    if not (text and (match := re.fullmatch(_DURATION, text)) and any(match.groups())):
        raise ValueError("not a duration")
    # Milliseconds are divided, not multiplied: 3 / 1000 is the float 0.003, 3 * 0.001 is not.
    given = {unit: float(number) for unit, number in match.groupdict().items() if number}
    fraction = given.pop("ms", 0.0) / 1000
    return sum(number * _UNITS[unit] for unit, number in given.items()) + fraction


def to_seconds(value: Any, name: str) -> float:
    """Return the seconds of a duration in any form; 0 for a past time.

    Raises:
        ValueError: it is no duration; the message calls it `name`.
    """
    try:
        if isinstance(value, timedelta):
            return value.total_seconds()
        if isinstance(value, datetime):
            return max(0.0, value.timestamp() - time.time())
        if isinstance(value, str):
            return seconds_of(value)
        if hasattr(value, "__float__"):
            return float(value)
    except (OverflowError, TypeError, ValueError) as error:
        raise ValueError(f"invalid {name} {value!r}: {error}") from error
    raise ValueError(f"invalid {name} {value!r}: expected seconds, a timedelta or a datetime")


def to_delay(value: Any) -> float:
    """Return the seconds of a delay.

    Raises:
        ValueError: it is no duration, negative, or longer than 100 years.
    """
    seconds = to_seconds(value, "delay")
    if seconds < 0:
        raise ValueError(f"the delay must not be negative, got {seconds:g} s")
    if not seconds <= LONGEST_DELAY:
        raise ValueError(f"the delay must be at most 100 years, got {seconds:g} s")
    return seconds


def to_lifetime(value: Any, delay: float = 0.0) -> float:
    """Return the seconds until a message expires.

    Raises:
        ValueError: it is no duration, longer than 100 years, or over before the `delay` is.
    """
    seconds = to_seconds(value, "expires")
    if not seconds <= LONGEST_DELAY:
        raise ValueError(f"a message must expire within 100 years, got {seconds:g} s")
    if seconds <= delay:
        raise ValueError(f"the message would expire after {seconds:g} s, before it can start")
    return seconds
