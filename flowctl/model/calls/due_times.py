"""When a message is due that a plug delays."""

import re
from datetime import UTC, datetime
lazy from email.utils import parsedate_to_datetime
lazy from zoneinfo import ZoneInfo

from flowctl.errors import Malformed
from flowctl.model.calls.messages import Message
from flowctl.model.networks.waits import Delay
from flowctl.portable.tasks.durations import LONGEST_DELAY
lazy from flowctl.model.calls import field_paths

_UNIX_TEXT = re.compile(r"[0-9]{10,13}(\.[0-9]+)?")
_SECONDS, _MILLISECONDS = 1e9, 1e12
"""The smallest Unix times, both in 2001; a smaller number is more likely a duration or a date."""
_ZONED = re.compile(r"\d\d:\d\d(:\d\d)? *$|(?i: (UTC?|GMT|Z|[ECMP][SD]T|[+-]\d{4})( \(.*\))?)$")
"""The ends of a time in the format of e-mail; its parser ignores an unknown zone, and AM or PM."""
_FORMATS = "2027-01-31T06:00:00Z, 2027-01-31 06:00 or a Unix time"


def seconds_left(delay: Delay, message: Message, now: datetime) -> float:
    """Return how long a message waits from now on; 0 if its time has passed.

    Raises:
        Malformed: the field of `until` is missing, is not a time, or is more than 100 years ahead.
    """
    if not delay.until:
        return delay.duration
    field = field_paths.find(delay.until, message, message.argument)
    if field is None:
        raise Malformed(f"the plug delays until {delay.until}, but the value has no time there")
    try:
        left = (read_time(field, delay.timezone) - now).total_seconds()
    except ValueError, OverflowError, OSError:
        raise Malformed(f"invalid time at {delay.until}: expected {_FORMATS}") from None
    if left > LONGEST_DELAY:
        raise Malformed(f"the time at {delay.until} is more than 100 years ahead")
    return max(0.0, left + delay.duration)


def read_time(field: field_paths.Scalar, timezone: str = "UTC") -> datetime:
    """Return the time in a field; one without an offset is in `timezone`.

    >>> read_time("2027-01-31 06:00", "Europe/Berlin") == read_time(1801371600000)
    True

    Raises:
        ValueError: it is not a time.
    """
    if isinstance(field, str) and not _UNIX_TEXT.fullmatch(field := field.strip()):
        moment = _parse(field)
        return moment if moment.tzinfo else moment.replace(tzinfo=ZoneInfo(timezone))
    if (number := float(field)) < _SECONDS:
        raise ValueError(field)
    return datetime.fromtimestamp(number / 1000 if number >= _MILLISECONDS else number, UTC)


def _parse(text: str) -> datetime:
    try:
        return datetime.fromisoformat(
            text.upper().replace(" UTC", "Z").replace(" +", "+").replace(" -", "-")
        )
    except ValueError:
        if not _ZONED.search(text):
            raise

        # It returns no offset for -0000.
        return parsedate_to_datetime(text.replace("-0000", "+0000"))
