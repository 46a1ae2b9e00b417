"""How other threads and the agent reach the worker's main thread: with work, or a wake-up."""

import os
import selectors
from collections import deque
from collections.abc import Callable
from functools import partial
from pathlib import Path

from flowctl.base.daemons.workers import CANCELLATION_SIGN
from flowctl.base.system import wakeup
from flowctl.base.system.loop_lock import LoopLock
from flowctl.base.system.waker import Waker

Work = Callable[[], None]


class Inbox:
    """Runs work in the order of submission, never concurrently with code of the main thread.

    `wake` ends the waiting of the main thread. `proceed` is called after work that ran in another
    thread, and returns the time at which the main thread has something to do.
    """

    def __init__(self, wake: Callable[[], None], proceed: Callable[[], float]) -> None:
        self._wake = wake
        self._proceed = proceed
        self._posted: deque[Work] = deque()
        self._loop_lock = LoopLock(wake)
        self._loop_lock.take()

    def __bool__(self) -> bool:
        """Return whether work waits for the main thread."""
        return bool(self._posted)

    def post(self, work: Work) -> None:
        """Let the main thread run `work` soon."""
        self._posted.append(work)
        self._wake()

    def callback_for[**P](self, work: Callable[P, None]) -> Callable[P, None]:
        """Return a callback for other threads, which posts `work` with its arguments."""
        return lambda *args, **kwargs: self.post(partial(work, *args, **kwargs))

    def run(self, work: Work) -> None:
        """Run `work` in this thread if the main thread waits, which saves a wake-up; else post it.

        It must not start executors: they are killed when the thread that started them ends.
        """
        if self._posted or not self._loop_lock.borrow(partial(self._run_here, work)):
            self.post(work)

    def attempt(self, work: Callable[[], bool]) -> bool:
        """Run `work` in this thread, but only if the main thread waits.

        Return whether it ran and succeeded.
        """
        results: list[bool] = []
        if not self._posted:
            self._loop_lock.borrow(partial(self._run_here, lambda: results.append(work())))
        return any(results)

    def _run_here(self, work: Work) -> None:
        work()
        if self._loop_lock.lasts_beyond(self._proceed()):
            self._wake()

    def wait[T](self, select: Callable[[], T], until: float) -> T:
        """In the main thread: return the result of `select`, which waits until `until`."""
        return self._loop_lock.lend(select, until)

    def run_posted(self) -> None:
        """Run the work that was posted so far; in the main thread."""
        for _ in range(len(self._posted)):
            self._posted.popleft()()


class Wakeup:
    """A `Waker` for threads of this process and a named pipe for the agent."""

    def __init__(
        self, selector: selectors.BaseSelector, pipe: str, on_wakeup: Callable[[bool], None]
    ) -> None:
        """`on_wakeup` gets whether the agent has announced more than cancellations."""
        self._waker = Waker()
        selector.register(self._waker, selectors.EVENT_READ, None)
        self._on_wakeup = on_wakeup
        self._pipe = wakeup.try_open_pipe(Path(pipe)) if pipe else -1
        if self.is_connected:
            selector.register(self._pipe, selectors.EVENT_READ, None)

    @property
    def is_connected(self) -> bool:
        """Whether the agent can wake this worker."""
        return self._pipe >= 0

    def ring(self) -> None:
        """Wake the worker's thread; may be called from any thread and from a signal handler."""
        self._waker.wake()

    def handle_events(self, number: int) -> None:
        """Read pending wake-ups from one of the two."""
        if number == self._pipe:
            self._on_wakeup(bool(wakeup.drain(number).strip(CANCELLATION_SIGN)))
        else:
            self._waker.drain()

    def close(self) -> None:
        """Close both; `ring` does nothing from now on."""
        self._waker.close()
        if self.is_connected:
            os.close(self._pipe)
