"""How many calls a worker holds, from the measured duration of its calls. Pure.

For long calls there are as many deliveries as executors, so that no worker holds calls that another
could run; for shorter ones there is one more. Calls of milliseconds get enough in flight to fill
the pipe and the group commit, which is still only a fraction of a second of work.
"""

from __future__ import annotations

from dataclasses import dataclass

HELD_SECONDS = 0.1
"""Seconds of work per executor that may wait in the worker; see `_seconds_to_hold`."""
SHARED_HELD = 0.6
"""The same for executors with many calls."""
AHEAD_SECONDS = 0.01
"""Seconds of work that may be queued in one executor behind the running call."""
LONG = 0.3
"""Duration from which the time to fetch the next call afterwards does not matter."""
COMMIT_BATCH = 16
"""Number of outcomes to collect before a commit, if no sender waits for them."""
MAX_LINGER = 0.04
"""Maximum seconds that an outcome waits for others."""
LAST_BATCH = 256
LAST_SHARE = 0.7
"""For outcomes that send nothing: their number, and the share of the held work for which they wait.
The rest of the held calls run during the commit."""
SHORT = 0.0001
"""Duration below which a call costs less than waking another process."""
MAX_PREFETCH = 1024
MAX_AHEAD = 64
_OVERHEAD = 0.00005
"""Seconds that a worker needs for a call, however short its function is."""
_MEASURED = 8
"""Number of calls before the mean is used."""
_WEIGHT = 0.05
_TOLERATED = 10
"""A prefetch is kept until the desired one differs by more than this fraction of it."""


@dataclass(slots=True)
class MeanDuration:
    """Moving mean of the duration of calls, in seconds."""

    mean: float = 0.0
    seen: int = 0

    def observe(self, duration: float) -> None:
        """Add a duration; a long one counts fully at once."""
        self.seen += 1
        if self.seen == 1 or duration > 10 * self.mean:
            self.mean = duration
        else:
            self.mean += _WEIGHT * (duration - self.mean)

    @property
    def known(self) -> bool:
        """Whether enough calls were measured."""
        return self.seen >= _MEASURED


def serial_prefetch(pace: MeanDuration, executors: int, *, stuck: bool = False) -> int:
    """Return the prefetch; `stuck` means that every executor is in a long call.

    >>> serial_prefetch(MeanDuration(mean=2.0, seen=50), executors=4)
    4
    >>> serial_prefetch(MeanDuration(mean=0.2, seen=50), executors=4)
    5
    >>> serial_prefetch(MeanDuration(mean=0.001, seen=50), executors=1)
    196
    """
    if executors <= 0:
        return 0
    if stuck or pace.mean >= LONG:
        return executors
    return min(
        MAX_PREFETCH, executors + max(1, executors * _calls_within(pace, _seconds_to_hold(pace)))
    )


def concurrent_prefetch(pace: MeanDuration, concurrency: int) -> int:
    """Return the prefetch for executors with many calls.

    Their calls often end together. The next ones are held already, or they would wait for a commit
    and the broker.

    >>> means = 0.001, 0.5, 3.0, 600.0
    >>> [concurrent_prefetch(MeanDuration(mean=mean, seen=50), 500) for mean in means]
    [1024, 1000, 600, 500]
    >>> concurrent_prefetch(MeanDuration(), 500)
    501
    """
    share = min(1.0, SHARED_HELD / max(pace.mean, _OVERHEAD)) if pace.known else 0.0
    return max(
        concurrency + round(concurrency * share),
        min(serial_prefetch(pace, concurrency), MAX_PREFETCH),
    )


def ahead(pace: MeanDuration) -> int:
    """Return how many calls one executor may be given, including the running one.

    >>> ahead(MeanDuration(mean=2.0, seen=50))
    1
    """
    return min(MAX_AHEAD, 1 + _calls_within(pace, AHEAD_SECONDS))


def is_packed(pace: MeanDuration) -> bool:
    """Return whether calls are better given to one executor than distributed.

    >>> [is_packed(MeanDuration(mean=mean, seen=50)) for mean in (0.00002, 0.001)]
    [True, False]
    """
    return pace.mean < SHORT and pace.known


def linger(pace: MeanDuration, executors: int, *, sends: bool = True) -> float:
    """Return how long outcomes may wait for others while all executors are busy.

    Unless one of them `sends` a message, no other call waits for their commit.

    >>> linger(MeanDuration(mean=0.001, seen=50), executors=2)
    0.008
    >>> linger(MeanDuration(mean=2.0, seen=50), executors=2)
    0.04
    >>> linger(MeanDuration(mean=0.0005, seen=50), executors=2, sends=False)
    0.064
    >>> linger(MeanDuration(mean=0.000005, seen=50), executors=1, sends=False)
    0.0128
    """
    batch, longest = (
        (COMMIT_BATCH, MAX_LINGER) if sends else (LAST_BATCH, LAST_SHARE * _seconds_to_hold(pace))
    )
    return (
        min(longest, batch * max(pace.mean / max(1, executors), _OVERHEAD)) if pace.known else 0.0
    )


def steady(present: int, desired: int) -> int:
    """Return the prefetch to use: each change makes RabbitMQ start or cancel a consumer.

    >>> steady(40, 38), steady(40, 44), steady(40, 30), steady(5, 4), steady(5, 0)
    (40, 40, 30, 4, 0)
    """
    return present if abs(desired - present) <= present // _TOLERATED else desired


def _seconds_to_hold(pace: MeanDuration) -> float:
    """Return the seconds of work to hold per executor.

    Calls under 20 ms get up to twice as much: a commit costs as much cpu time as one of them.

    >>> [round(_seconds_to_hold(MeanDuration(mean=mean)), 3) for mean in (0.0, 0.005, 0.02, 0.2)]
    [0.2, 0.175, 0.1, 0.1]
    """
    return max(HELD_SECONDS, 2 * HELD_SECONDS - 5 * pace.mean)


def _calls_within(pace: MeanDuration, seconds: float) -> int:
    return int(seconds / max(pace.mean, _OVERHEAD)) if pace.known else 0
