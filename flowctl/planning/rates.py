"""Rates of queues, and the time until a queue is empty or full.

Only departures are recorded, as calls. Arrivals are the departures plus the growth of the queue.
All rates are in messages per second.
"""

from collections.abc import Iterable

from msgspec import Struct

from flowctl.model.calls.call_queries import InputRate
from flowctl.model.states import CallStatus
from flowctl.model.summaries import Trend

WINDOW = 60.0
"""Seconds over which a `DepthHistory` measures growth."""
_STEADY = 0.02
"""A queue is steady if it changes by less than this part of its throughput."""
_DONE = frozenset(
    {CallStatus.FINISHED, CallStatus.FAILED, CallStatus.JOINED, CallStatus.SUPERSEDED}
)


def departure_rate(counts: Iterable[InputRate], seconds: float) -> float:
    """Return the rate of the calls that ended within a period."""
    return sum(count.calls for count in counts if count.status in _DONE) / seconds


def growth_rate(before: float, after: float, seconds: float) -> float:
    """Return the growth between two depths; 0 if they are less than a second apart."""
    return (after - before) / seconds if seconds >= 1 else 0.0


def arrival_rate(departures: float, growth: float) -> float:
    """Return the rate at which messages enter a queue."""
    return max(0.0, departures + growth)


def trend(departures: float, growth: float) -> Trend:
    """Return the direction in which a queue changes, ignoring noise."""
    if abs(growth) <= max(_STEADY * departures, 0.05):
        return Trend.STEADY
    return Trend.GROWING if growth > 0 else Trend.SHRINKING


def seconds_until_empty(depth: int, growth: float) -> float | None:
    """Return the time until a queue is empty; None if it does not shrink.

    >>> seconds_until_empty(100, -10.0), seconds_until_empty(100, 5.0)
    (10.0, None)
    """
    return depth / -growth if depth > 0 and growth < 0 else None


def seconds_until_full(depth: int, growth: float, limit: int) -> float | None:
    """Return the time until a queue is full; None if it does not grow or has no limit.

    >>> seconds_until_full(100, 5.0, 200), seconds_until_full(100, 5.0, 0)
    (20.0, None)
    """
    return max(0.0, (limit - depth) / growth) if limit and growth > 0 else None


class DepthHistory(Struct, frozen=True):
    """The depths of a queue within the last `WINDOW`."""

    samples: tuple[tuple[float, int], ...] = ()
    """Time and depth, the oldest first."""
    growing_since: float | None = None

    def add(self, depth: int, now: float) -> DepthHistory:
        """Return the history with one more sample."""
        samples = (*(past for past in self.samples if now - past[0] <= WINDOW), (now, depth))
        begin, first = samples[0]
        since = begin if self.growing_since is None else self.growing_since
        return DepthHistory(samples, since if depth > first else None)

    @property
    def growth(self) -> float:
        """The growth from the first sample to the last.

        >>> DepthHistory().add(100, 0.0).add(700, 60.0).growth
        10.0
        """
        begin, first = self.samples[0]
        end, last = self.samples[-1]
        return growth_rate(first, last, end - begin)
