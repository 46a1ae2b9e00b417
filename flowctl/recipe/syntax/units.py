"""Conversion of durations, sizes and rates to and from text.

`parse_...` returns exactly the number that was given to `..._text`.
"""

import re

from flowctl.model.networks.limits import RATE_UNITS
from flowctl.portable.tasks.durations import seconds_of

LONGEST = 10 * 365 * 86400.0
"""Maximum duration in a recipe: ten years."""

_SIZES = {"": 1, "K": 2**10, "M": 2**20, "G": 2**30, "T": 2**40}
_SIZE = re.compile(r"(\d{1,18}(?:\.\d{1,6})?)\s?([KMGT]?)(?:i?B)?", re.IGNORECASE)
_SHARE = re.compile(r"([0-9]{1,3}(?:\.[0-9]{1,2})?)\s?%")
_RATE = re.compile(r"(\d{1,12}(?:\.\d{1,17})?)\s?/\s?([smhd])")


def parse_duration(text: str) -> float:
    """Convert a duration of a recipe to seconds.

    Raises:
        ValueError: the text is no duration, or longer than ten years.
    """
    if (seconds := seconds_of(text)) > LONGEST:
        raise ValueError("longer than ten years")
    return seconds


def duration_text(seconds: float) -> str:
    """Convert seconds to a duration.

    >>> duration_text(5400.0), duration_text(0.25), duration_text(0.0)
    ('1h30m', '250ms', '0s')
    """
    if seconds == int(seconds):
        return _in_parts(int(seconds))
    thousandths = round(seconds * 1000)
    if seconds < 1 and thousandths / 1000 == seconds:
        return f"{thousandths}ms"
    return repr(seconds)


def _in_parts(seconds: int) -> str:
    minutes, rest = divmod(seconds, 60)
    hours, minutes = divmod(minutes, 60)
    parts = ((hours, "h"), (minutes, "m"), (rest, "s"))
    return "".join(f"{number}{unit}" for number, unit in parts if number) or "0s"


def parse_size(text: str) -> int:
    """Convert a size such as `512M` or `1.5GiB` to bytes; K is 1024.

    Raises:
        ValueError: the text is no size.
    """
    match = _SIZE.fullmatch(text)
    if not match:
        raise ValueError("not a size")
    number, unit = match.groups()
    factor = _SIZES[unit.upper()]
    return int(number) * factor if "." not in number else int(float(number) * factor)


def size_text(size: int) -> str | int:
    """Convert bytes to a size with the largest unit that divides it."""
    for unit in "TGMK":
        if size and size % _SIZES[unit] == 0:
            return f"{size // _SIZES[unit]}{unit}"
    return size


def parse_rate(text: str) -> tuple[float, float]:
    """Convert a rate such as `100/s` to calls and seconds.

    Raises:
        ValueError: the text is no rate above zero.
    """
    match = _RATE.fullmatch(text)
    if not match or float(match[1]) <= 0:
        raise ValueError("not a rate")
    return float(match[1]), RATE_UNITS[match[2]]


def rate_text(calls: float, per: float) -> str:
    """Return the short form of a rate, or an empty text if it has none."""
    for unit, seconds in RATE_UNITS.items():
        text = f"{number_text(calls)}/{unit}"
        if seconds == per and _RATE.fullmatch(text) and parse_rate(text) == (calls, per):
            return text
    return ""


def parse_share(text: str) -> float:
    """Convert the share of a canary, such as `10%`, to percent; 0 means no canary.

    Raises:
        ValueError: the text is no percentage that leaves runs for both versions.
    """
    if text in ("0", "0%"):
        return 0.0
    match = _SHARE.fullmatch(text)
    if not match or not 0.1 <= float(match[1]) <= 99:
        raise ValueError
    return float(match[1])


def number_text(number: float) -> str:
    """Return a number without an unnecessary fraction."""
    return str(int(number)) if number == int(number) else repr(number)
