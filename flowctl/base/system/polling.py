"""The loop that repeats a check or an attempt, with pauses in between."""

import os
from collections.abc import Iterator
from math import inf
from threading import Event

from flowctl.base.clock import Clock, SystemClock
from flowctl.base.system.backoff import Backoff

_SYSTEM_CLOCK = SystemClock()


def poll(
    pause: float | Backoff,
    *,
    timeout: float = inf,
    attempts: float = inf,
    jitter: float = 0.0,
    stop: Event | None = None,
    clock: Clock = _SYSTEM_CLOCK,
) -> Iterator[float]:
    """Yield at once, and again after each pause; the value is the seconds since the start.

    The loop ends without a further pause after `attempts`, or when `stop` is set. At the `timeout`,
    it yields a last time. Each pause is shortened by a random share of up to `jitter` (0 to 1).

        for _ in poll(Backoff(0.02, 0.2), timeout=5.0):
            if answer := read():
                return answer
        raise TimedOut(...)
    """
    began = clock.monotonic()
    attempt = 1
    yield 0.0
    stop = stop or Event()
    while attempt < attempts and (left := began + timeout - clock.monotonic()) > 0:
        seconds = pause.delay(attempt) if isinstance(pause, Backoff) else pause
        # Not from `random`, whose state belongs to the program that uses the client.
        saved = jitter and jitter * os.urandom(1)[0] / 256
        if stop.wait(min(left, seconds * (1 - saved))):
            return
        attempt += 1
        yield clock.monotonic() - began
