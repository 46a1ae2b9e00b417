"""The threads of several processes as steps of one thread, in a drawn order and on a simulated clock."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import count
from math import inf
from random import Random
from threading import Event

from flowctl.base.system.backoff import Backoff
from tests.simulation.workers.pausable import PausableStep

_START = datetime(2030, 1, 1, tzinfo=UTC)
_READING = timedelta(microseconds=1)
_STEP = 2e-4
"""Seconds that a step takes."""
_LAG = 0.03
"""Seconds that a step takes now and then, as on a busy host."""
_SPEEDS = (1, 5, 25)


class Killed(BaseException):
    """Unwinds the step in which a process crashes."""


class Clock:
    """The time of all processes. Unlike that of a local run, no part of it is real."""

    def __init__(self) -> None:
        self.seconds = 1000.0
        self._last = _START

    def now(self) -> datetime:
        """Return a later time at each reading. The threads do not notice that, so a law may read it."""
        self._last = max(self._last + _READING, _START + timedelta(seconds=self.seconds))
        return self._last

    def monotonic(self) -> float:
        return self.seconds

    def era(self) -> int:
        """Replace `flowctl.base.clock.era`."""
        return int((_START.timestamp() + self.seconds) * 1e9) >> 26


class Process:
    """The threads that crash together."""

    can_crash = False

    def enter(self) -> None:
        """Set what is global in a real process."""

    def crash(self) -> None:
        """Do what others notice of its end."""


@dataclass(eq=False)
class Thread:
    process: Process
    step: Callable[[], float | None]
    """Works until the thread would wait; returns when it continues by itself, or None if it has ended."""
    speed: int
    """Its weight among the threads that can run."""
    is_punctual: bool
    """Whether time stops for it. The others poll, and may be late while nothing happens."""
    due: float = 0.0
    can_pause: bool = False
    """Whether it uses `Threads.poll`."""
    unfinished: PausableStep | None = None

    def wake(self, at: float = 0.0) -> None:
        self.due = min(self.due, at)


class Threads:
    """Runs steps. At a failpoint, the present process may crash, or others may overtake it."""

    def __init__(self, random: Random, idle: Process) -> None:
        """`idle` is the process that is present between steps."""
        self.clock = Clock()
        self.random = random
        self.moved_at = self.clock.seconds
        """When work last moved; polling does not count."""
        self.moves = 0
        self.crashes: list[int] = []
        """The numbers of the moves after which the process that made them crashes."""
        self.may_pause: Callable[[], bool] = lambda: False
        """Returns whether a step that begins now may have to wait for a server."""
        self.is_atomic = False
        self._is_outside = False
        self._threads: list[Thread] = []
        self._running: list[Thread] = []
        """Those in a step, the outermost first."""
        self._idle = idle
        self._lag_share = random.choice((0.0, 0.05, 0.3))
        self._overtaking_share = random.choice((0.0, 0.3))

    @property
    def process(self) -> Process:
        return self._running[-1].process if self._running else self._idle

    @property
    def is_in_daemon(self) -> bool:
        return self.process.can_crash and not self._is_outside

    @contextmanager
    def outside_daemons(self) -> Iterator[None]:
        """In a step of a daemon: do the work of the driver or of a law, which meets no outage."""
        before = self._is_outside
        self._is_outside = True
        try:
            yield
        finally:
            self._is_outside = before

    def start(
        self, process: Process, step: Callable[[], float | None], *, is_punctual: bool = False
    ) -> Thread:
        thread = Thread(process, step, self.random.choice(_SPEEDS), is_punctual)
        self._threads.append(thread)
        return thread

    def later(self, delay: float, act: Callable[[], None]) -> None:
        """Let the present process do something once, as `threading.Timer` does."""
        self.start(self.process, act).due = self.clock.seconds + delay

    def poll(self, pauses: Backoff, *, stop: Event) -> Iterator[None]:
        """Replace `flowctl.base.system.polling.poll`; other threads run in its pauses."""
        for attempt in count(1):
            yield
            step = self._running[-1].unfinished
            assert step, "a thread waits although both servers answer"

            end = self.clock.seconds + pauses.delay(attempt)
            step.pause(end)
            while self.clock.seconds < end and not self.is_atomic:
                step.pause(end)
            if stop.is_set():
                return

    def is_pausing(self, process: Process) -> bool:
        return any(thread.unfinished for thread in self._threads if thread.process is process)

    def next_due(self, *, only_punctual: bool = False) -> float:
        chosen = (thread for thread in self._threads if thread.is_punctual or not only_punctual)
        return min((thread.due for thread in chosen), default=inf)

    def note_move(self) -> None:
        self.moved_at = self.clock.seconds
        self.moves += 1

    def step(self) -> bool:
        """Run a step of any thread that is due; return False if there is none."""
        return self._step_one_of(self._threads)

    def run_alone(self, is_done: Callable[[], bool]) -> None:
        """In a step: run the other threads of its process that poll or wait for events, without a crash."""
        present = self._running[-1]
        for thread in self._threads:
            if thread.process is present.process and thread.unfinished:
                thread.wake()

        with self._atomic():
            while not is_done():
                own = [thread for thread in self._threads if thread.process is present.process]
                if not self._step_one_of([thread for thread in own if not thread.is_punctual]):
                    raise TimeoutError("a process waits for itself")

    @contextmanager
    def _atomic(self) -> Iterator[None]:
        self.is_atomic = True
        try:
            yield
        finally:
            self.is_atomic = False

    def reach(self, _failpoint: str) -> None:
        """Replace `flowctl.base.failpoints.reach`."""
        self.moves += 1
        if self.is_atomic or not self._running:
            return
        self._crash_if_due()
        while self.random.random() < self._overtaking_share:
            busy = [thread.process for thread in self._running]
            self._step_one_of([thread for thread in self._threads if thread.process not in busy])

    def _step_one_of(self, threads: Sequence[Thread]) -> bool:
        now = self.clock.seconds
        ready = [thread for thread in threads if thread.due <= now and thread not in self._running]
        if not ready:
            return False
        (thread,) = self.random.choices(ready, [thread.speed for thread in ready])
        self._running.append(thread)
        thread.process.enter()
        try:
            self._run(thread)
        except Killed:
            self._kill(thread.process)
        finally:
            self._running.pop()
            self.process.enter()
        return True

    def kill_all(self) -> None:
        """Let all daemons crash, except those that are in the middle of a step."""
        busy = [thread.process for thread in self._running]
        for process in dict.fromkeys(thread.process for thread in self._threads):
            if process.can_crash and process not in busy:
                process.enter()
                self._kill(process)
        self.process.enter()

    def close(self) -> None:
        self._unwind(self._threads)

    def _kill(self, process: Process) -> None:
        self._unwind([thread for thread in self._threads if thread.process is process])
        self._threads = [thread for thread in self._threads if thread.process is not process]
        with self.outside_daemons():
            process.crash()

    def _unwind(self, threads: Sequence[Thread]) -> None:
        """End the steps that pause."""
        for thread in threads:
            if thread.unfinished:
                with suppress(Killed):
                    thread.unfinished.resume(Killed())

    def _continue(self, thread: Thread) -> float | None:
        if thread.can_pause and not thread.unfinished and self.may_pause():
            thread.unfinished = PausableStep(thread.step)
        if not (step := thread.unfinished):
            return thread.step()

        try:
            return step.resume()
        except BaseException:
            thread.unfinished = None
            raise
        finally:
            if step.has_ended:
                thread.unfinished = None

    def _run(self, thread: Thread) -> None:
        moves = self.moves
        thread.due = inf
        due = self._continue(thread)
        if due is None:
            self._threads.remove(thread)
        else:
            thread.wake(due)
        self.clock.seconds += _STEP
        if self.moves > moves and not self.is_atomic:
            if self.random.random() < self._lag_share:
                self.clock.seconds += _LAG
            self._crash_if_due()

    def _crash_if_due(self) -> None:
        if self.crashes and self.moves >= self.crashes[0] and self.process.can_crash:
            del self.crashes[0]
            raise Killed
