"""Durations as callers give them: seconds, text, a `timedelta`, or the `datetime` at which they end."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import SupportsFloat, cast, overload

from flowctl.clock import SystemClock
from flowctl.errors import InvalidInput

Duration = float | str | timedelta | datetime
"""Text is as in recipes, such as `1h30m`. A `datetime` without a time zone is local time."""
LONGEST_DELAY = timedelta(days=36_500).total_seconds()
_INSTANT = 1e-6


@overload
def timeout_seconds(timeout: Duration) -> float: ...
@overload
def timeout_seconds(timeout: None) -> None: ...
def timeout_seconds(timeout: Duration | None) -> float | None:
    """Return the seconds of a time limit; a past time is not 0, which some methods take for no limit.

    >>> timeout_seconds(timedelta(minutes=1)), timeout_seconds(2), timeout_seconds(None)
    (60.0, 2.0, None)

    Raises:
        InvalidInput: it is no duration.
    """
    if timeout is None:
        return None
    seconds = _seconds(timeout, "timeout")
    return max(seconds, _INSTANT) if isinstance(timeout, datetime) else seconds


def delay_seconds(delay: Duration) -> float:
    """Return the seconds of a delay; 0 for a past time.

    Raises:
        InvalidInput: it is no duration, negative, or longer than 100 years.
    """
    seconds = _seconds(delay, "delay")
    if seconds < 0:
        raise InvalidInput(f"the delay must not be negative, got {seconds:g} s")
    if not seconds <= LONGEST_DELAY:
        raise InvalidInput(f"the delay must be at most 100 years, got {seconds:g} s")
    return seconds


def _seconds(value: object, name: str) -> float:
    try:
        if isinstance(value, timedelta):
            return value.total_seconds()
        if isinstance(value, datetime):
            return max(0.0, value.timestamp() - SystemClock().now().timestamp())
        if isinstance(value, str):
            from flowctl.recipe.syntax.units import seconds_of

            return seconds_of(value)
        if hasattr(value, "__float__"):
            return float(cast("SupportsFloat", value))
    except (OverflowError, TypeError, ValueError) as error:
        raise InvalidInput(f"invalid {name} {value!r}: {error}") from error
    raise InvalidInput(
        f"invalid {name} {value!r}", remedy="give a number of seconds, a timedelta or a datetime"
    )
