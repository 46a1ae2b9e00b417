"""Token bucket for a fast `rate`; `slow_rates.py` has the others. Pure."""

import sys
from math import inf

from flowctl.model.networks.limits import Rate, RateScope


class TokenBucket:
    """Allows `rate.calls` in `rate.per` seconds, with bursts of a tenth of a second's worth.

    With `is_even` there are no bursts, which suits a clock that is never late.
    """

    def __init__(self, rate: Rate | None, workers: int = 1, *, is_even: bool = False) -> None:
        self.limits = rate, workers
        self.per_second = 0.0
        """0 if there is no limit."""
        if rate is not None and rate.calls > 0:
            share = max(1, workers) if rate.scope is RateScope.PROCESSOR else 1
            self.per_second = rate.calls / rate.per / share
        # At least two, or the fraction left at each start would be lost and the rate not reached.
        self._burst = 1.0 if is_even else max(2.0, self.per_second / 10)
        self._tokens = 1.0
        self._reserved = 0
        """Further tokens, which no call can use until they are released."""
        self.refused_at = -inf
        """When it last kept a call from starting."""
        self._at: float | None = None
        self._max_prefetch = 0

    def wait(self, now: float) -> float:
        """Return the seconds until the next call may start; 0 means now."""
        if not self.per_second:
            return 0.0
        self._fill(now)
        return max(0.0, (1.0 - self._tokens) / self.per_second)

    def refuses(self, now: float) -> bool:
        """Return whether the call that is about to start must wait."""
        if not self.wait(now):
            return False
        self.refused_at = now
        return True

    def max_prefetch(self, running: int, seconds: float) -> int:
        """Return how many calls to hold in order not to run out within `seconds`.

        The value is kept while it is at most twice what is needed: brokers change a prefetch
        slowly.
        """
        if not self.per_second:
            return sys.maxsize
        needed = running + 1 + int(self.per_second * seconds)
        if not self._max_prefetch // 2 <= needed <= self._max_prefetch:
            self._max_prefetch = needed
        return self._max_prefetch

    def take(self) -> None:
        """Use the token of one call."""
        self._tokens -= 1.0

    def reserve(self) -> None:
        """Set a token aside, if there is one; half of a burst always remains for other calls."""
        if self.per_second and self._tokens >= 1.0 and self._reserved + 1 <= self._burst / 2:
            self._tokens -= 1.0
            self._reserved += 1

    def release(self) -> bool:
        """Let the next call use a reserved token; return whether there was one."""
        if not self._reserved:
            return False
        self._reserved -= 1
        self._tokens += 1.0
        return True

    def _fill(self, now: float) -> None:
        gone = 0.0 if self._at is None else now - self._at
        self._tokens = min(self._burst - self._reserved, self._tokens + gone * self.per_second)
        self._at = now
