"""Work that other threads hand to the worker's main thread."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import ParamSpec, TypeVar

from flowctl.process.turns import Turn

P = ParamSpec("P")
T = TypeVar("T")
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
        self._turn = Turn(wake)
        self._turn.take()

    def __bool__(self) -> bool:
        """Return whether work waits for the main thread."""
        return bool(self._posted)

    def post(self, work: Work) -> None:
        """Let the main thread run `work` soon."""
        self._posted.append(work)
        self._wake()

    def callback_for(self, work: Callable[P, None]) -> Callable[P, None]:
        """Return a callback for other threads, which posts `work` with its arguments."""
        return lambda *args, **kwargs: self.post(partial(work, *args, **kwargs))

    def run(self, work: Work) -> None:
        """Run `work` in this thread if the main thread waits, which saves a wake-up; else post it.

        It must not start executors: they are killed when the thread that started them ends.
        """
        if self._posted or not self._turn.borrow(partial(self._run_here, work)):
            self.post(work)

    def attempt(self, work: Callable[[], bool]) -> bool:
        """Run `work` in this thread, but only if the main thread waits.

        Return whether it ran and succeeded.
        """
        results: list[bool] = []
        if not self._posted:
            self._turn.borrow(partial(self._run_here, lambda: results.append(work())))
        return any(results)

    def _run_here(self, work: Work) -> None:
        work()
        if self._turn.lasts_beyond(self._proceed()):
            self._wake()

    def wait(self, select: Callable[[], T], until: float) -> T:
        """In the main thread: return the result of `select`, which waits until `until`."""
        return self._turn.lend(select, until)

    def run_posted(self) -> None:
        """Run the work that was posted so far; in the main thread."""
        for _ in range(len(self._posted)):
            self._posted.popleft()()
