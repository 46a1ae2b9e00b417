"""Durations and times as users write them in commands and in the cockpit."""

import re
from datetime import UTC, datetime, timedelta, tzinfo

from flowctl.errors import InvalidInput
from flowctl.portable.tasks.durations import seconds_of

_LONGEST = 36_500 * 86_400.0
"""100 years; longer durations overflow timers and dates."""
_UNIX_TIME = re.compile(r"\d{10,}(\.\d+)?")
"""As a number of seconds ago it would be in the last century."""
_TIMES = "10m, 14:00 or 2026-11-05T14:00"
_LENGTH = re.compile(r"[\d.]+[a-z]+.*|\d+(\.\d+)?")
_REMARK = re.compile(r"\s*\([^)]*\)$")
"""The age that `show` prints after a time."""
_AGO = " ago"
_YESTERDAY = re.compile(r"yesterday[ T]+(?=\d\d:\d\d)")
_OF_DAY = re.compile(r"([01]\d|2[0-3]):\d\d")
"""Not 24:00, which Python reads as the next day: the latest one is the start of today."""
_OF_YEAR = re.compile(r"\d\d-\d\d[ T]")
_PRECISIONS = tuple(
    (re.compile(form), timedelta(**length))
    for form, length in (
        (r":\d\d\.\d{4,}", {"microseconds": 1}),
        (r":\d\d\.\d", {"milliseconds": 1}),
        (r"\d\d:\d\d:\d\d", {"seconds": 1}),
        (r"\d\d:\d\d", {"minutes": 1}),
        ("", {"days": 1}),
    )
)
"""The precision of a time, by its format."""


_PART = re.compile(r"\d+(?:\.\d+)?(?:ms|[smhd])")
_PARTS = re.compile(rf"(?:{_PART.pattern}){{2,}}")


def seconds(text: str) -> float:
    """Convert a duration such as `90`, `30s` or `1m30s` to seconds; an empty one is 0.

    >>> seconds("1m30s"), seconds("30s1m"), seconds("90"), seconds("")
    (90.0, 90.0, 90.0, 0.0)

    Raises:
        InvalidInput: the duration is malformed or too long.
    """
    try:
        # Parts in any order, such as 30s1m.
        parts = _PART.findall(text) if _PARTS.fullmatch(text) else [text]
        total = sum(map(seconds_of, parts)) if text else 0.0
    except ValueError as error:
        raise InvalidInput(f'invalid duration "{text}"', remedy="write 30s, 5m or 1h30m") from error
    if total > _LONGEST:
        raise InvalidInput(f'duration "{text}" exceeds 100 years', remedy="write 30s, 5m or 1h30m")
    return total


def moment(
    text: str, now: datetime, *, is_end: bool = False, zone: tzinfo | None = None
) -> datetime | None:
    """Convert `10m`, `2 h ago`, `yesterday 03:10` or any time that flowctl prints to a datetime.

    A number alone means seconds ago. A time without an offset is in `zone`, by default local. With
    `is_end` the result is the last moment of the given second, minute or day. An empty text returns
    None.

    Raises:
        InvalidInput: the time is malformed.
    """
    text = _REMARK.sub("", text.strip())
    if text.endswith(_AGO):
        text = text.removesuffix(_AGO).replace(" ", "")
    if not text:
        return None

    if _UNIX_TIME.fullmatch(text):
        raise InvalidInput(f"{text} looks like a Unix time", remedy=f"write {_TIMES}")
    if _LENGTH.fullmatch(text):
        return now - timedelta(seconds=seconds(text))

    precision = next(length for form, length in _PRECISIONS if form.search(text))
    try:
        at = _read(text.replace(" UTC", "Z"), now, zone, is_end=is_end)
        if not is_end:
            return at
        after = at + precision
        if precision.days:  # a day with a clock change has 23 or 25 hours
            after = _in_zone(at.astimezone(zone).replace(tzinfo=None) + precision, zone)
    except (ValueError, OverflowError) as error:
        raise InvalidInput(f'invalid time "{text}"', remedy=f"write {_TIMES}") from error
    return after - timedelta(microseconds=1)


def _read(text: str, now: datetime, zone: tzinfo | None, *, is_end: bool) -> datetime:
    """Parse a time; a missing date or year is that of the latest matching moment in the past."""

    def parse(complete: str) -> datetime:
        # If a clock change repeats the time, a range includes both.
        at = datetime.fromisoformat(complete)
        return at if at.tzinfo else _in_zone(at.replace(fold=int(is_end)), zone)

    today = now.astimezone(zone)
    if match := _YESTERDAY.match(text):
        return parse(f"{today - timedelta(days=1):%Y-%m-%d} {text[match.end() :]}")
    if _OF_DAY.match(text):
        at = parse(f"{today:%Y-%m-%d} {text}")
        before = today - timedelta(days=1)
        return at if at <= now else parse(f"{before:%Y-%m-%d} {text}")
    if _OF_YEAR.match(text):
        at = parse(f"{today.year}-{text}")
        return at if at <= now else parse(f"{today.year - 1}-{text}")
    return parse(text)


def _in_zone(wall_time: datetime, zone: tzinfo | None) -> datetime:
    """Return a time without an offset as one with a fixed offset; without a zone it is local."""
    return wall_time.replace(tzinfo=zone).astimezone(UTC) if zone else wall_time.astimezone()
