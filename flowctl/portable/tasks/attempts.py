"""The exceptions by which a function decides about further attempts at its call."""

from __future__ import annotations

from datetime import datetime, timedelta

from flowctl.portable.tasks.durations import to_delay

DEFAULT_RETRIES = 20
"""How often `Retry` repeats a call whose task has no `retry`."""
_INSTANT = 0.001


class Retry(Exception):
    """End this attempt, and run the call again: `raise Retry(after="5m")`.

    `after` takes the forms of a `delay`, and replaces the backoff. The attempt counts towards
    `retry`, or towards 20 retries if that is not set; then the call fails. `retry.on` need not name
    this exception. In a composition with a deadline, an attempt with `after` is a poll: it does
    not count, and resets the count of errors and the backoff.

    >>> Retry(after="2m").retry_after, str(Retry("not paid yet"))
    (120.0, 'not paid yet')
    """

    def __init__(
        self,
        message: str = "the function requested another attempt",
        *,
        after: float | str | timedelta | datetime | None = None,
    ) -> None:
        if isinstance(message, (int, float, timedelta, datetime)):
            raise TypeError(f"the delay is a keyword: Retry(after={message!r})")
        super().__init__(message)
        self.retry_after = 0.0 if after is None else max(to_delay(after), _INSTANT)
        """Seconds until the next attempt; 0 for the backoff."""


class Fail(Exception):
    """Fail the call without further attempts, whatever `retry` allows; subclasses do the same."""
