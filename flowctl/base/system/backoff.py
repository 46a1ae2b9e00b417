"""Delays that grow with each attempt or with an outage, up to a cap; callers supply the jitter."""

from math import inf
from typing import NamedTuple

_MAX_EXPONENT = 64
"""Prevents an overflow; every delay has reached its cap by then."""
_OUTAGE_PARTS = 5


class Backoff(NamedTuple):
    """Exponential delays, in seconds."""

    first: float
    cap: float
    factor: float = 2.0

    def delay(self, attempt: int) -> float:
        """Return the delay after an attempt; 1 is the first.

        >>> [Backoff(1.0, 300.0).delay(attempt) for attempt in (1, 2, 3, 50)]
        [1.0, 2.0, 4.0, 300.0]
        """
        return min(self.cap, self.first * self.factor ** min(max(attempt - 1, 0), _MAX_EXPONENT))


class Outage:
    """Spaces the attempts during one outage, so that the wait after its end is a fifth of it.

    The delay depends on the time since the first failure, and not on the number of failures. So
    attempts that fail together count as one.

    >>> outage = Outage(least=1.0, cap=30.0)
    >>> [outage.record_failure(now) for now in (0.0, 0.0, 5.0, 60.0, 3600.0)]
    [1.0, 1.0, 1.0, 12.0, 30.0]
    """

    def __init__(self, *, least: float, cap: float) -> None:
        self._least = least
        self._cap = cap
        self._since: float | None = None
        self.retry_at = -inf
        """When the next attempt is due."""

    @property
    def has_begun(self) -> bool:
        """Whether an attempt has failed since the last `end`."""
        return self._since is not None

    def record_failure(self, now: float, jitter: float = 1.0) -> float:
        """Delay the next attempt, by the share `jitter` of the usual delay; return the seconds."""
        if self._since is None:
            self._since = now
        delay = jitter * min(self._cap, max(self._least, (now - self._since) / _OUTAGE_PARTS))
        self.retry_at = now + delay
        return delay

    def end(self) -> None:
        """Allow the next attempt at once, and forget the failures."""
        self._since = None
        self.retry_at = -inf
