"""The only module that reads the time, so that tests can replace the clock.

It also holds the deadline of the current operation: code with a timeout runs the operation inside
`within`, and every wait for a server in it ends in time. `during_outage` says how long the
operation waits for a server that has been unreachable for a while.
"""

import sys
import time
from contextvars import ContextVar
from datetime import UTC, datetime
from enum import Enum, auto
from functools import cache, partial
from math import inf
from pathlib import Path
from typing import Protocol

from flowctl.base.real_datetime import DATETIME

LEAST = 1.0
"""Minimum number of seconds for a reply of a server, even if less time is left."""

TOLERANCE = 2.0
"""Seconds by which the clock of a host may differ from that of the database and still be used."""

_DEADLINE: ContextVar[float] = ContextVar("flowctl_deadline", default=inf)

# These count the time in which the machine sleeps; `time.monotonic` does so only on Windows.
if sys.platform == "linux":
    _since_boot = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
elif sys.platform == "win32":
    _since_boot = partial(time.monotonic)
else:
    _since_boot = partial(time.clock_gettime, time.CLOCK_MONOTONIC)


class Clock(Protocol):
    """Source of the time."""

    def now(self) -> datetime:
        """Return the current time, with time zone UTC."""
        ...

    def monotonic(self) -> float:
        """Return the seconds of a clock that never goes backwards, for durations and deadlines."""
        ...


class SystemClock:
    """The clock of this host."""

    def now(self) -> datetime:
        """Return the current time, with time zone UTC."""
        now = datetime.now(UTC)
        return now if type(now) is DATETIME[0] else DATETIME[0].fromisoformat(now.isoformat())

    # No wrapper: a worker reads it thirty times for a call.
    monotonic = staticmethod(time.monotonic)


class ClusterClock(SystemClock):
    """The time of the database server, on which all hosts agree.

    Until that is known, it is the time of this host.

    Between two readings it advances with the time since boot, so a jump of this host's clock has no
    effect.
    """

    def __init__(self) -> None:
        self._booted: float | None = None
        """The cluster's time at the boot of this host."""

    def follow(self, server: float) -> None:
        """Set the clock to a reading of the server's, in seconds since 1970."""
        host = time.time()
        self._booted = (host if abs(host - server) <= TOLERANCE else server) - _since_boot()

    def now(self) -> datetime:
        """Return the current time, with time zone UTC."""
        offset = 0.0 if self._booted is None else self.host_offset()
        return (
            datetime.fromtimestamp(time.time() - offset, UTC) if offset else SystemClock.now(self)
        )

    def host_offset(self) -> float:
        """Return the seconds by which this host's clock is ahead; 0 if it is about right."""
        if self._booted is None:
            return 0.0
        offset = time.time() - _since_boot() - self._booted
        return offset if abs(offset) > TOLERANCE / 2 else 0.0


def host_offset(clock: Clock) -> float:
    """Return the seconds by which this host's clock, and so its files, are ahead of `clock`."""
    return clock.host_offset() if isinstance(clock, ClusterClock) else 0.0


@cache
def boot_id() -> str:
    """Return the ID of the present boot of this host, since which its monotonic clock runs."""
    if sys.platform == "linux":
        identity = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    else:  # the minute of the boot; it changes, too, when the clock is set
        identity = f"{sys.platform}-{(time.time() - _since_boot()) // 60:.0f}"
    return identity


def era() -> int:
    """Return the current time in units of 67 ms, as the sortable prefix of IDs."""
    return time.time_ns() >> 26


class within:  # noqa: N801 - used like a function, as `contextlib.suppress`
    """Limits the time that the code inside the `with` waits for broker and database.

    None sets no limit; of nested limits, the earliest applies. A wait that exceeds it raises its
    own error.
    """

    __slots__ = ("_seconds", "_token")

    def __init__(self, seconds: float | None) -> None:
        self._seconds = seconds

    def __enter__(self) -> None:
        if self._seconds is not None:
            self._token = _DEADLINE.set(min(time.monotonic() + self._seconds, _DEADLINE.get()))

    def __exit__(self, *_error: object) -> None:
        if self._seconds is not None:
            _DEADLINE.reset(self._token)


class OutageWait(Enum):
    """How an operation treats the outage of a server."""

    FULL = auto()
    """Each request waits for its own timeout."""
    SHORT = auto()
    """A request waits only in the first seconds of an outage, which may be a restart or failover.
    """
    NONE = auto()
    """As `SHORT` for the broker; a query fails at once in an outage of the database."""


_OUTAGE_WAIT: ContextVar[OutageWait] = ContextVar("flowctl_outage_wait", default=OutageWait.FULL)
outage_wait = _OUTAGE_WAIT.get
"""Return how the current operation treats an outage."""


class during_outage:  # noqa: N801 - used like a function, as `contextlib.suppress`
    """Sets how the code inside the `with` treats an outage."""

    def __init__(self, chosen: OutageWait) -> None:
        self._chosen = chosen

    def __enter__(self) -> None:
        self._token = _OUTAGE_WAIT.set(self._chosen)

    def __exit__(self, *_error: object) -> None:
        _OUTAGE_WAIT.reset(self._token)


def is_patient() -> bool:
    """Return whether the current operation has `OutageWait.FULL`."""
    return outage_wait() is OutageWait.FULL


def until_deadline() -> float:
    """Return the seconds until the deadline of `within`: infinity without one, 0 after it."""
    return max(0.0, _DEADLINE.get() - time.monotonic())


def time_left(most: float) -> float:
    """Return the seconds that a wait for a server may take: `most`, or less near the deadline.

    >>> time_left(30.0)
    30.0
    >>> with within(0.0):
    ...     time_left(30.0)
    1.0
    """
    deadline = _DEADLINE.get()
    return most if deadline == inf else min(most, max(LEAST, deadline - time.monotonic()))
