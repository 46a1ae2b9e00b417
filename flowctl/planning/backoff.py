"""Delay before the next attempt: exponential, capped, with jitter.

The delay is never shorter than configured. Up to a quarter, and at most half a second, is added, so that
calls that failed together are not all retried together. The caller passes the random number, so that this is a
pure function.
"""

from __future__ import annotations

_DOUBLINGS = 64
JITTER, MAX_JITTER = 0.25, 0.5


def retry_delay(first: float, cap: float, attempt: int, fraction: float) -> float:
    """Return the seconds before the attempt after `attempt` (1 is the first).

    `fraction` is a random number from 0 to 1.

    >>> retry_delay(1.0, 300.0, 3, 0.0)
    4.0
    >>> retry_delay(1.0, 300.0, 3, 1.0)
    4.5
    >>> retry_delay(1.0, 300.0, 50, 0.5)
    300.0
    """
    doubled: float = first * 2 ** min(max(attempt - 1, 0), _DOUBLINGS)
    return min(cap, doubled + min(JITTER * doubled, MAX_JITTER) * fraction)
