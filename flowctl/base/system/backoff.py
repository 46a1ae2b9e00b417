"""Delays that grow with each attempt, up to a cap; pure, so callers add their own random jitter."""

from typing import NamedTuple

_MAX_EXPONENT = 64
"""Prevents an overflow; every delay has reached its cap by then."""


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
