"""Token bucket for `rate`. Pure; the caller passes the time."""

from __future__ import annotations

import sys

from flowctl.model.networks.limits import Rate, RateScope


class TokenBucket:
    """Allows `rate.calls` in `rate.per` seconds, with bursts of a tenth of a second's worth."""

    def __init__(self, rate: Rate | None, workers: int = 1) -> None:
        self.limits = rate, workers
        self.per_second = 0.0
        """0 if there is no limit."""
        if rate is not None and rate.calls > 0:
            share = max(1, workers) if rate.scope is RateScope.PROCESSOR else 1
            self.per_second = rate.calls / rate.per / share
        # At least two, or the fraction left at each start would be lost and the rate not reached.
        self._burst = max(2.0, self.per_second / 10)
        self._tokens = 1.0
        self._at: float | None = None
        self._window = 0

    def wait(self, now: float) -> float:
        """Return the seconds until the next call may start; 0 means now."""
        if not self.per_second:
            return 0.0
        self._fill(now)
        return max(0.0, (1.0 - self._tokens) / self.per_second)

    def window(self, running: int, seconds: float) -> int:
        """Return how many calls to hold in order not to run out within `seconds`.

        The value is kept while it is at most twice what is needed: brokers change a prefetch
        slowly.
        """
        if not self.per_second:
            return sys.maxsize
        needed = running + 1 + int(self.per_second * seconds)
        if not self._window // 2 <= needed <= self._window:
            self._window = needed
        return self._window

    def take(self) -> None:
        """Use the token of one call."""
        self._tokens -= 1.0

    def _fill(self, now: float) -> None:
        gone = 0.0 if self._at is None else now - self._at
        self._tokens = min(self._burst, self._tokens + gone * self.per_second)
        self._at = now
