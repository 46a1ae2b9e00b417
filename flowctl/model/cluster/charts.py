"""Charts as data, and the traffic that the scheduler records for them."""

from collections.abc import Iterable, Mapping
from datetime import datetime
from enum import StrEnum
from math import ceil, log

from msgspec import Struct

from flowctl.model.networks.releases import ReleaseMark

Values = tuple[float | None, ...]
"""Values in equal time steps; None is a missing measurement."""

_OF_QUEUE = ("messages", "waiting", "duration", "bytes")
CHARTS: dict[str, tuple[str, ...]] = {
    **dict.fromkeys(("cluster", "network"), ("calls", *_OF_QUEUE[1:], "concurrency")),
    "processor": (*_OF_QUEUE, "concurrency", "versions"),
    "version": ("calls", "duration", "bytes"),
    "socket": (*_OF_QUEUE[:3], "cpu", "memory", "bytes"),
    **dict.fromkeys(("plug", "queue"), _OF_QUEUE),
    "agent": ("usage", "load"),
    "worker": ("cpu", "memory", "executors"),
}
"""The names of the charts of each kind of object, the most important first."""
BY_VERSION = "version"
"""The metric of the traffic of one version of a processor; the value of its samples is the number.
"""

_GROWTH = 1.04
"""The ratio of the bounds of a bucket of durations, so a percentile is exact to 2 %."""
_LOG_GROWTH = log(_GROWTH)
_SHORTEST = 1e-6


def sent_metric(socket_id: str) -> str:
    """Return the metric of a queue for the calls that one socket has sent to it without a plug."""
    return f"from {socket_id}"


class Unit(StrEnum):
    """What the values of a chart measure."""

    NUMBER = "number"
    PER_SECOND = "per second"
    BYTES = "bytes"
    BYTES_PER_SECOND = "bytes per second"
    SECONDS = "seconds"
    PERCENT = "percent"


class Series(Struct, frozen=True):
    """One line of a chart."""

    name: str
    values: Values

    @property
    def last(self) -> float | None:
        """The latest known value."""
        return next((value for value in reversed(self.values) if value is not None), None)


class Chart(Struct, frozen=True, kw_only=True):
    """Series with one unit and one time span. The first is the main one."""

    name: str
    """Such as `messages` or `duration`, or the name of a value of the flow."""
    unit: Unit
    begin: datetime
    end: datetime
    series: tuple[Series, ...]
    is_value: bool = False
    """Whether it shows numbers that calls returned or emitted."""
    releases: tuple[ReleaseMark, ...] = ()
    """Those since `begin`, oldest first; the newest may be later than the last sample."""


class Traffic(Struct, array_like=True):
    """What passed through a queue or a network within `seconds`."""

    seconds: float = 0.0
    taken: int = 0
    """Messages that left the queue: they became a call, or their value waits in a join."""
    growth: int = 0
    """The change of the number of messages in the queue."""
    failed: int = 0
    bytes_in: int = 0
    """The sizes of the inputs of calls; `bytes_out` are those of their results."""
    bytes_out: int = 0
    durations: dict[int, int] = {}
    """The number of ended calls by `bucket_of` their duration."""
    unstarted: int = 0
    """Calls that ended before their function started, and so have no duration."""
    attempts: int = 0
    """Attempts with an outcome, also those that are repeated; see `calls/failing_tasks.py`."""
    failed_attempts: int = 0

    @property
    def calls(self) -> int:
        """The number of ended calls."""
        return sum(self.durations.values()) + self.unstarted

    @property
    def busy_seconds(self) -> float:
        """The sum of the durations of the calls, exact to 2 %."""
        return sum(number * _GROWTH**bucket for bucket, number in self.durations.items())

    @property
    def arrived(self) -> int:
        """The number of messages that entered the queue."""
        return self.taken + self.growth

    def add(self, other: Traffic) -> None:
        """Add the counts of another queue or time."""
        self.taken += other.taken
        self.growth += other.growth
        self.failed += other.failed
        self.bytes_in += other.bytes_in
        self.bytes_out += other.bytes_out
        self.unstarted += other.unstarted
        self.attempts += other.attempts
        self.failed_attempts += other.failed_attempts
        for bucket, number in other.durations.items():
            self.durations[bucket] = self.durations.get(bucket, 0) + number


def bucket_of(seconds: float) -> int:
    """Return the bucket of a duration in a histogram."""
    return round(log(max(seconds, _SHORTEST)) / _LOG_GROWTH)


def percentiles(durations: Mapping[int, int], ranks: Iterable[int]) -> list[float | None]:
    """Return the durations that these percentages of calls did not exceed; None without calls.

    >>> durations = percentiles({bucket_of(0.2): 98, bucket_of(3.0): 2}, (50, 98, 99))
    >>> [round(seconds, 1) for seconds in durations]
    [0.2, 0.2, 3.0]
    """
    buckets = iter(sorted(durations.items()))
    total = sum(durations.values())
    seconds: list[float | None] = []
    bucket = counted = 0
    for rank in ranks:
        while counted < ceil(total * rank / 100):
            bucket, number = next(buckets)
            counted += number
        seconds.append(_GROWTH**bucket if total else None)
    return seconds
