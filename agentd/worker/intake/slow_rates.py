"""The rates that workers keep in the database. Pure; the caller passes the time.

A `TokenBucket` ends with its worker, and each worker has one. That is harmless only if a worker
may start several calls each second. For a slower rate, a worker reserves each start in the
database, when a call waits and an executor is free.

A call waits in the worker only if its start is within the `HORIZON`. Otherwise the call returns to
its queue, where a purge or a `ttl` reaches it, and the worker fetches no call until shortly before
the next start.
"""

from collections.abc import Sequence
from datetime import datetime
from math import inf

from msgspec import structs

from flowctl.model.calls.rate_starts import HORIZON, RateRequest, Reservation
from flowctl.model.cluster.placement import Assignment
from flowctl.model.networks.limits import Rate, RateScope

FAST_INTERVAL = 0.2
"""The longest time, in seconds, between two starts in one worker for which a rate is not slow."""
_VALID_FOR = 0.25
"""Seconds for which a reserved start can be used; a fast rate of the same call needs less."""
_FETCH_AHEAD = HORIZON / 2
_PROMPT = 1.0
"""Seconds after the end of a pause within which a start shows that calls were queued."""


def is_slow(rate: Rate, workers: int) -> bool:
    """Return whether the database keeps a rate.

    >>> is_slow(Rate(calls=10), workers=2), is_slow(Rate(calls=10), workers=3)
    (False, True)
    """
    sharing = workers if rate.scope is RateScope.PROCESSOR else 1
    return rate.calls > 0 and rate.per * sharing / rate.calls > FAST_INTERVAL


class SlowRate:
    """What one worker knows of one rate."""

    def __init__(self, request: RateRequest) -> None:
        self.request = request
        self.reserved: datetime | None = None
        """The start that this worker has reserved and not used, by the clock of the database."""
        self.start_at = -inf
        """The time of that start, or else the earliest time of the next one."""
        self.paused_until = -inf
        """Until then, the worker fetches no calls."""
        self.is_requested = False

    def allows(self, now: float) -> bool:
        """Return whether a call may start now."""
        return self.reserved is not None and self.start_at <= now <= self.start_at + _VALID_FOR

    def is_coming(self, now: float) -> bool:
        """Return whether a start will be allowed without a further request."""
        return self.is_requested or (self.reserved is not None and now < self.start_at)

    def is_far(self, now: float) -> bool:
        """Return whether the next start is too far away for a call to wait in the worker."""
        return self.reserved is None and self.start_at - now > HORIZON

    def pause(self) -> None:
        """Fetch no calls until shortly before the next start."""
        self.paused_until = self.start_at - _FETCH_AHEAD

    def take(self, now: float) -> None:
        """Use the reserved start."""
        self.reserved = None
        self.start_at += self.request.interval

        # Otherwise the queue may be empty, and the next value of a join need not wait.
        if self.is_far(now) and now - self.paused_until < _PROMPT:
            self.pause()

    def max_prefetch(self, running: int, now: float) -> int:
        """Return how many calls the worker may hold, including the running ones."""
        if now < self.paused_until:
            return 0
        return running + (2 if self.request.interval <= HORIZON else 1)


class SlowRates:
    """The slow rates of a processor and its sockets."""

    def __init__(self) -> None:
        self.of_processor: SlowRate | None = None
        self.of_sockets: dict[str, SlowRate] = {}
        self.all: list[SlowRate] = []
        self.last_starts: dict[str, float] = {}
        """By socket; the one that has waited longest gets the processor's next start."""
        self.changes_prefetch = False
        """Whether the prefetch must be set again."""

    def assign(self, assignment: Assignment) -> bool:
        """Set the rates, of which unchanged ones keep their state; return whether any changed."""
        before = self.all
        present = {rate.request: rate for rate in before}

        def slow_rate(owner: str, rate: Rate | None) -> SlowRate | None:
            if rate is None or not is_slow(rate, assignment.workers):
                return None
            request = RateRequest(
                network=assignment.deployment.network,
                owner=owner,
                agent=assignment.deployment.agent if rate.scope is RateScope.WORKER else "",
                interval=rate.per / rate.calls,
            )
            return present.get(request) or SlowRate(request)

        self.of_processor = slow_rate(assignment.processor.id, assignment.processor.spec.rate)
        self.of_sockets = {
            socket.name: rate
            for socket in assignment.sockets
            if (rate := slow_rate(socket.scope_of_keys, socket.spec.rate))
        }
        self.all = list(filter(None, (self.of_processor, *self.of_sockets.values())))
        return before != self.all

    def of_call(self, socket: str) -> list[SlowRate]:
        """Return the rates that count a call of a socket, in the order in which they are locked."""
        return list(filter(None, (self.of_processor, self.of_sockets.get(socket))))

    def pause_far(self, rates: Sequence[SlowRate], now: float) -> bool:
        """Pause those rates whose next start is far away; return whether there is one."""
        far = [rate for rate in rates if rate.is_far(now)]
        for rate in far:
            rate.pause()
            self.changes_prefetch = True
        return bool(far)

    def take(self, socket: str, now: float) -> None:
        """Count the start of a call."""
        self.last_starts[socket] = now
        for rate in self.of_call(socket):
            rate.take(now)
            self.changes_prefetch = True

    def next_start(self, after: float) -> float:
        """Return the time of the first reserved start after a time; infinity if there is none."""
        starts = (rate.start_at for rate in self.all if rate.reserved and rate.start_at > after)
        return min(starts, default=inf)

    def pause_end(self, now: float) -> float:
        """Return when the first pause ends; infinity if there is none."""
        return min((rate.paused_until for rate in self.all if rate.paused_until > now), default=inf)


def request_start(rates: Sequence[SlowRate]) -> list[RateRequest]:
    """Return the requests for one start within all these rates, which then await the answer."""
    requests = [structs.replace(rate.request, unused=rate.reserved) for rate in rates]
    for rate in rates:
        rate.reserved = None
        rate.is_requested = True
    return requests


def note_reservation(rates: Sequence[SlowRate], reservation: Reservation, now: float) -> None:
    """Note the answer to `request_start`."""
    for rate, wait in zip(rates, reservation.waits, strict=True):
        rate.is_requested = False
        rate.reserved = reservation.start
        rate.start_at = now + wait
