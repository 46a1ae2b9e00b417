"""Background threads for everything that may block.

Each thread of the pool has its own `Control`. A `PeriodicReader` reads the same data periodically
and passes each `FeedReading` to the screen. The thread of the screen never uses the database or the
broker, so neither can freeze it.

A `Control` is what services take to reach the database and the broker.
"""

import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from dataclasses import dataclass, field, replace
from datetime import datetime
from enum import StrEnum
from functools import partial
from itertools import count
from queue import SimpleQueue
from typing import Any

from flowctl.errors import Denied, FlowError, NotFound, Unavailable
from flowctl.services.control import Control

Opener = Callable[[], AbstractContextManager[Control]]
Read = Callable[[Control], Any]
next_number = count(1).__next__
"""Returns rising numbers, which show whether a read began after a change of its options."""


class Link(StrEnum):
    """The state of the shown data."""

    WAITING = "connecting"  # no result yet
    CONNECTED = "connected"
    STREAMING = "streaming"  # connected, and events are shown immediately
    STALE = "stale"  # the data is too old, for no known reason
    GONE = "gone"  # the object no longer exists
    FAILED = "cannot be read"  # the last read failed, but a server responded
    LOST = "disconnected"  # no response to the last read

    @property
    def fresh(self) -> bool:
        """Whether the data is current."""
        return self in (Link.CONNECTED, Link.STREAMING)


@dataclass(frozen=True)
class FeedReading:
    """The newest value of a feed, its time, and the error since then."""

    value: Any = None
    at: datetime | None = None
    error: FlowError | None = None
    began: int = field(default=0, compare=False)
    """The `next_number` at which the last periodic read began."""

    def link(self, now: datetime, period: float) -> Link:
        """Return the state at a time; data is stale after about four periods."""
        if self.error is not None:
            return _LINKS.get(type(self.error), Link.LOST if is_outage(self.error) else Link.FAILED)
        if self.at is None:
            return Link.WAITING
        return Link.STALE if self.age(now) > 4 * period + 1 else Link.CONNECTED

    def age(self, now: datetime) -> float:
        """Return the age of the value in seconds."""
        return (now - self.at).total_seconds() if self.at else 0.0


_LINKS: dict[type[FlowError], Link] = {NotFound: Link.GONE}


@dataclass(frozen=True)
class Job:
    """A function to run once in a thread."""

    act: Callable[[Control], object]
    on_error: Callable[[FlowError], object]
    """Called with the error if `act` failed, or the database or the broker could not be opened."""
    done: Callable[[], None]
    """Always called last."""


class PoolThread:
    """A thread with its own `Control` that runs one job after another."""

    def __init__(self, opener: Opener, number: int) -> None:
        self._opener = opener
        self._jobs: SimpleQueue[Job | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._work, name=f"cockpit-{number}", daemon=True)
        self._thread.start()

    def run(self, job: Job) -> None:
        """Queue a job."""
        self._jobs.put(job)

    def stop(self) -> None:
        """End after the present job."""
        self._jobs.put(None)

    @property
    def alive(self) -> bool:
        """Whether the thread runs."""
        return self._thread.is_alive()

    def join(self, timeout: float) -> None:
        """Wait for the end; a blocked thread is a daemon thread and ends with the process."""
        self._thread.join(timeout)

    def _work(self) -> None:
        with ExitStack() as stack:
            control: Control | None = None
            while (job := self._jobs.get()) is not None:
                try:
                    control = control or stack.enter_context(self._opener())
                    job.act(control)
                except FlowError as error:
                    job.on_error(error)
                except Exception as error:  # noqa: BLE001 - a failed job must not end the thread
                    job.on_error(Unexpected(error))
                finally:
                    job.done()
                    # It references a view with all its rows, and the next job may be far off.
                    del job


class ThreadPool:
    """A pool of threads; it grows when none is idle."""

    def __init__(self, opener: Opener) -> None:
        self._opener = opener
        self._lock = threading.Lock()
        self._idle: list[PoolThread] = []
        self._all: list[PoolThread] = []
        self._closed = False

    def submit(
        self,
        job: Callable[[Control], object],
        on_error: Callable[[FlowError], object] = lambda _error: None,
    ) -> None:
        """Run a job immediately; `on_error` is called if it fails."""
        with self._lock:
            if self._closed:
                return
            thread = self._idle.pop() if self._idle else self._add()
        thread.run(Job(job, on_error, partial(self._release, thread)))

    def _add(self) -> PoolThread:
        thread = PoolThread(self._opener, len(self._all) + 1)
        self._all.append(thread)
        return thread

    def _release(self, thread: PoolThread) -> None:
        with self._lock:
            self._idle.append(thread)

    def shutdown(self) -> list[PoolThread]:
        """End all threads without waiting."""
        with self._lock:
            self._closed = True
            threads = list(self._all)
        for thread in threads:
            thread.stop()
        return threads

    def close(self, timeout: float = 2.0) -> None:
        """End all threads; those that do not end in time are abandoned."""
        threads = self.shutdown()
        for thread in threads:
            thread.join(timeout / max(1, len(threads)))


class PeriodicReader:
    """Reads periodically until it is stopped; `deliver` is called in a thread of the pool."""

    def __init__(
        self,
        threads: ThreadPool,
        read: Read,
        period: float,
        deliver: Callable[[FeedReading], object],
    ) -> None:
        self.read = read
        """May be replaced at any time; the next read uses the new one."""
        self.period = period
        self._deliver = deliver
        self._wake = threading.Event()
        self._stopped = False
        self._threads = threads
        threads.submit(self._run, self._retry)

    def refresh(self) -> None:
        """Read again now."""
        self._wake.set()

    def stop(self) -> None:
        """Stop reading and delivering."""
        self._stopped = True
        self._wake.set()

    def _retry(self, error: FlowError) -> None:
        """Deliver the error of opening a `Control`, and try again later; `_run` handles others."""
        if not self._stopped:
            self._wake.clear()
            self._deliver(FeedReading(error=error))
            self._wake.wait(max(self.period, 1.0))
            self._threads.submit(self._run, self._retry)

    def _run(self, control: Control) -> None:
        last = FeedReading()
        while not self._stopped:
            self._wake.clear()
            began = next_number()
            last = replace(read_once(control, self.read, last), began=began)
            if not self._stopped:
                self._deliver(last)
                self._wake.wait(self.period)


def read_once(control: Control, read: Read, last: FeedReading) -> FeedReading:
    """Read once; return the new value, or the old one with the error."""
    try:
        return FeedReading(read(control), control.clock.now())
    except FlowError as error:
        return FeedReading(last.value, last.at, error)
    except Exception as error:  # noqa: BLE001 - a view that cannot be read must not end the cockpit
        return FeedReading(last.value, last.at, Unexpected(error))


class Unexpected(FlowError):
    """An unexpected error, which does not end the cockpit."""

    def __init__(self, error: Exception) -> None:
        super().__init__(f"{type(error).__name__}: {error}", remedy="flowctl doctor")


def is_outage(error: FlowError | None) -> bool:
    """Return whether a server did not respond."""
    return isinstance(error, Unavailable) and not isinstance(error, Denied)
