"""The threads of plain functions, and those of `asyncio.to_thread`."""

from __future__ import annotations

import threading
import weakref
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from types import FrameType
from typing import Any

from . import greenlets
from .thread_frames import innermost_frames


class Threads:
    """Starts threads as needed and keeps them, with their connections in `threading.local`.

    Those of `concurrent.futures` would keep the process from exiting while a call is stuck.
    """

    def __init__(self) -> None:
        self._idle: list[SimpleQueue[Callable[[], None]]] = []
        self.are_greenlets = bool(greenlets.library())

    def run(self, job: Callable[[], None]) -> None:
        """Run a job in the thread that was idle last, or in a new one.

        Only one thread may call this.
        """
        if self.are_greenlets:  # they are cheap, and a wait for the next job would block all
            threading.Thread(target=job, daemon=True).start()
            return
        if self._idle:
            jobs = self._idle.pop()
        else:
            jobs = SimpleQueue()
            threading.Thread(target=self._work, args=(jobs,), daemon=True).start()
        jobs.put(job)

    def _work(self, jobs: SimpleQueue[Callable[[], None]]) -> None:
        while True:
            jobs.get()()
            self._idle.append(jobs)


class LoopThreads(ThreadPoolExecutor):
    """The default pool of a loop; `on_abandon` gets each job that is cancelled while it runs."""

    def __init__(self, size: int, on_abandon: Callable[[Future[Any]], None]) -> None:
        super().__init__(size)
        self._on_abandon = on_abandon
        self.wrap: Callable[[Callable[..., Any]], Callable[..., Any]] = lambda function: function
        """Returns what a thread runs for a function."""

    def submit(self, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        """Start a job; asyncio calls its `cancel` when the wait for it is cancelled."""
        job = super().submit(self.wrap(function), *args, **kwargs)
        # A cycle would keep the result until the next garbage collection.
        job.cancel = partial(self._cancel, weakref.ref(job))  # type: ignore[method-assign]
        return job

    def _cancel(self, reference: Callable[[], Any]) -> bool:
        job = reference()
        if job.running():
            self._on_abandon(job)
        return Future.cancel(job)


def own_thread() -> int:
    """Return the identifier of the present thread or greenlet, for `frame_of` and `raise_in`."""
    thread = threading.get_ident()
    if greenlets.library():
        greenlets.register(thread)
    return thread


def frame_of(thread: int) -> FrameType | None:
    """Return the innermost frame of a thread."""
    if (greenlet := greenlets.find(thread)) is not None:
        return greenlet.gr_frame  # type: ignore[no-any-return]
    return innermost_frames().get(thread)


def raise_in(thread: int, error: type[BaseException]) -> None:
    """Raise an exception in a thread when it next runs Python code.

    A system call is not interrupted.
    """
    if (greenlet := greenlets.find(thread)) is not None:
        greenlets.throw(greenlet, error)
        return
    with suppress(ImportError, AttributeError):
        import ctypes

        ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(error))
