"""One thread that runs functions at given times: time limits, and sends that are due."""

from __future__ import annotations

import contextvars
import threading
from _thread import allocate_lock, start_new_thread  # bound before gevent can replace them
from collections.abc import Callable
from time import monotonic

from ..interrupts import interrupts


class Alarms:
    """The thread starts with the first alarm; only one that is earlier than expected wakes it."""

    def __init__(self) -> None:
        self._set: dict[object, tuple[float, contextvars.Context, Callable[[], None]]] = {}
        self._changed = threading.Event()
        self._next = float("inf")
        self._start = threading.Lock()

    def set(self, seconds: float, function: Callable[[], None]) -> object:
        """Run a function after some time, in a new thread with the present context.

        Return a key for `cancel`.
        """
        key = object()
        due = _now() + seconds
        self._set[key] = due, contextvars.copy_context(), function
        if due < self._next:
            if self._start.acquire(blocking=False):
                threading.Thread(target=self._run, name="flowctl", daemon=True).start()
            self._changed.set()
        return key

    def cancel(self, key: object) -> None:
        """Remove an alarm, unless it has begun."""
        self._set.pop(key, None)

    def _run(self) -> None:
        while True:
            self._next = float("inf")
            self._changed.clear()
            now = _now()
            later = []
            for key, (due, context, function) in self._set.copy().items():
                if due > now:
                    later.append(due)
                elif self._set.pop(key, None):
                    threading.Thread(target=context.run, args=(function,), daemon=True).start()
            self._next = min(later, default=now + 3600.0)
            self._changed.wait(min(self._next - now, 3600.0))


alarms = Alarms()


def _now() -> float:
    return monotonic() - interrupts.time_at_prompts()


def in_real_thread(seconds: float, function: Callable[[], None]) -> Callable[[], None]:
    """Run a function after some time; return a function that cancels it.

    This also works if greenlets replace threads and none of them waits.
    """
    pending = allocate_lock()
    pending.acquire()

    def wait() -> None:
        if not pending.acquire(timeout=seconds):
            function()

    start_new_thread(wait, ())
    return pending.release
