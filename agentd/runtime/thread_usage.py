"""Measures the tasks of an executor with many calls by the counters of its threads.

The thread of the event loop changes its task with the context of each callback. Greenlets, other
loops than that of asyncio, programs, and threads that a task starts itself are not measured here:
the worker divides their usage by time.
"""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable
from typing import Any

from . import system
from .call_usage import LONG_WORK, READ_INTERVAL, Tally
from .process import faults_of_thread
from .running_call import current
from .wire import Wire

_RUNNING_INTERVAL = 0.3
"""Seconds between two readings of the threads whose calls have not ended."""
_LONG_SHARED = 0.01
"""Like `LONG_WORK`; a short call also waits for the other threads."""


class _ThreadMeter:
    """Measures the thread that has made it."""

    def __init__(self, tally: Tally) -> None:
        self._tally = tally
        self.socket = ""
        self.read_at = 0.0
        self._thread = threading.get_native_id()
        self._clock = time.pthread_getcpuclockid(threading.get_ident())
        self._seconds = 0.0
        self._faults = 0

    def read(self, next_socket: str) -> None:
        """Count what the thread has used, and continue for the task of a socket."""
        self.read_at = time.perf_counter()
        with self._tally.lock:
            used = system.resource.getrusage(system.resource.RUSAGE_THREAD)
            self._add(used.ru_utime + used.ru_stime, used.ru_minflt)
            self.socket = next_socket

    def read_from_outside(self) -> bool:
        """Count the same in another thread; return False if the measured one has ended."""
        with self._tally.lock:
            try:
                seconds = time.clock_gettime(self._clock)
            except OSError:
                return False

            if seconds - self._seconds >= LONG_WORK:
                self._add(seconds, faults_of_thread(self._thread))
        return True

    def _add(self, seconds: float, faults: int) -> None:
        if self.socket:
            used = max(0.0, seconds - self._seconds)
            self._tally.add(self.socket, used, max(0, faults - self._faults))
        self._seconds = max(seconds, self._seconds)
        self._faults = max(faults, self._faults)


class ThreadMeters:
    """The meters of all threads that have run calls."""

    def __init__(self, wire: Wire) -> None:
        self._tally = Tally(wire, is_shared=True)
        self._own = threading.local()
        self._meters: list[_ThreadMeter] = []
        self._running_due = 0.0

    def follow_loop(self, loop: asyncio.AbstractEventLoop) -> None:
        """Count each callback of a loop for the task of its context; call it in its thread."""
        if not isinstance(loop, asyncio.BaseEventLoop):
            return
        meter = self._new_meter()
        run = asyncio.Handle._run  # noqa: SLF001 - asyncio has no hook for it

        def run_for_task(handle: Any) -> None:
            call = handle._context.get(current)  # noqa: SLF001
            if call and call.socket != meter.socket and handle._loop is loop:  # noqa: SLF001
                meter.read(call.socket)
            run(handle)

        asyncio.Handle._run = run_for_task  # type: ignore[method-assign,assignment]  # noqa: SLF001

    def begin(self, socket: str) -> None:
        """Count the present thread for the task of a socket from now on."""
        meter = getattr(self._own, "meter", None) or self._new_meter()
        if socket != meter.socket:
            meter.read(socket)

    def end(self, started: float) -> None:
        """Count the work of the present thread that has ended, unless that can wait."""
        meter = getattr(self._own, "meter", None)
        now = time.perf_counter()
        if meter and (now - started >= _LONG_SHARED or now - meter.read_at >= READ_INTERVAL):
            meter.read(meter.socket)

    def measured(self, function: Callable[..., Any]) -> Callable[..., Any]:
        """Return a function for another thread, which counts for the task of the present call."""
        call = current.get()
        if call is None:
            return function

        def run(*args: Any, **kwargs: Any) -> Any:
            self.begin(call.socket)
            started = time.perf_counter()
            try:
                return function(*args, **kwargs)
            finally:
                self.end(started)

        return run

    def read_running(self) -> None:
        """Count the calls that still run, if that is due; one thread calls this repeatedly."""
        if time.monotonic() < self._running_due:
            return
        self._running_due = time.monotonic() + _RUNNING_INTERVAL

        for meter in self._meters.copy():
            if not meter.read_from_outside():
                self._meters.remove(meter)

    def _new_meter(self) -> _ThreadMeter:
        meter = _ThreadMeter(self._tally)
        self._own.meter = meter
        self._meters.append(meter)
        return meter
