"""The measured duration of calls, and how it groups calls in executors and commits. Pure."""

from collections import deque
from dataclasses import dataclass

RECENT = 0.4
"""Seconds for which `RecentEnds` counts a call."""
LONGEST_COUNTED = 1.2
"""Seconds; the end of one long call among many short ones must not look like a change of pace."""
AHEAD_SECONDS = 0.01
"""Seconds of work that may be queued in one executor behind the running call."""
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
MAX_AHEAD = 64
OVERHEAD = 0.00005
"""Seconds that a worker needs for a call, however short its function is."""
MEASURED = 8
"""Number of calls from which their mean is used."""
_WEIGHT = 0.05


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
        return self.seen >= MEASURED


class RecentEnds:
    """The calls that have ended in the last `RECENT` seconds."""

    def __init__(self) -> None:
        self.count = 0
        self.seconds = 0.0
        """How long they ran, on average up to `LONGEST_COUNTED`."""
        self._groups: deque[tuple[float, int, float]] = deque()

    def add(self, durations: list[float], now: float) -> None:
        """Count calls that have just ended."""
        seconds = min(sum(durations), LONGEST_COUNTED * len(durations))
        self._groups.append((now, len(durations), seconds))
        self.count += len(durations)
        self.seconds += seconds
        self.forget_old(now)

    def forget_old(self, now: float) -> None:
        """Stop counting the calls that are not recent at `now`."""
        while self._groups and self._groups[0][0] < now - RECENT:
            _, count, seconds = self._groups.popleft()
            self.count -= count
            self.seconds -= seconds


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
        (COMMIT_BATCH, MAX_LINGER)
        if sends
        else (LAST_BATCH, LAST_SHARE * seconds_to_hold(pace.mean))
    )
    return min(longest, batch * max(pace.mean / max(1, executors), OVERHEAD)) if pace.known else 0.0


def seconds_to_hold(mean: float) -> float:
    """Return the seconds of work per executor that may wait in a worker, for a mean duration.

    That is enough to fetch the next call meanwhile. Calls of milliseconds get more, so that they
    share their commits: a commit costs as much cpu time as one of them.

    >>> [round(seconds_to_hold(mean), 3) for mean in (0.0, 0.005, 0.02, 0.2)]
    [0.2, 0.175, 0.1, 0.05]
    """
    return max(0.05, 0.2 - 5 * mean)


def _calls_within(pace: MeanDuration, seconds: float) -> int:
    return int(seconds / max(pace.mean, OVERHEAD)) if pace.known else 0
