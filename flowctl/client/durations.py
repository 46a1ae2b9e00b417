"""Durations as callers give them: seconds, text, a `timedelta`, or the `datetime` of the end."""

from __future__ import annotations

from datetime import datetime, timedelta
from typing import overload

from flowctl.errors import InvalidInput
from flowctl.model.calls.messages import SendOptions
from flowctl.portable.tasks.durations import to_delay, to_seconds
from flowctl.portable.tasks.sending import Request

Duration = float | str | timedelta | datetime
"""Text is as in recipes, such as `1h30m`. A `datetime` without a time zone is local time."""
INSTANT = 1e-6


@overload
def timeout_seconds(timeout: Duration) -> float: ...
@overload
def timeout_seconds(timeout: None) -> None: ...
def timeout_seconds(timeout: Duration | None) -> float | None:
    """Return the seconds of a time limit.

    A past time is not 0, which some methods take for no limit.

    >>> timeout_seconds(timedelta(minutes=1)), timeout_seconds(2), timeout_seconds(None)
    (60.0, 2.0, None)

    Raises:
        InvalidInput: it is no duration.
    """
    if timeout is None:
        return None
    try:
        seconds = to_seconds(timeout, "timeout")
    except ValueError as error:
        raise InvalidInput(str(error)) from error
    return max(seconds, INSTANT) if isinstance(timeout, datetime) else seconds


def options_of(request: Request) -> SendOptions:
    """Return the options for the call of a task; raises `InvalidInput`."""
    options = SendOptions(
        key=request.key, delay=delay_seconds(request.delay), is_checked=True, tags=request.tags
    )
    return options.with_urgency(request.priority, request.expires)


def delay_seconds(delay: Duration) -> float:
    """Return the seconds of a delay; 0 for a past time.

    Raises:
        InvalidInput: it is no duration, negative, or longer than 100 years.
    """
    try:
        return to_delay(delay)
    except ValueError as error:
        raise InvalidInput(str(error)) from error
