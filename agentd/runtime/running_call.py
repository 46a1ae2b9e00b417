"""The state of one of several calls in an executor.

Code finds that of its own call by a context variable.
"""

from __future__ import annotations

import threading
import time
import weakref
from concurrent.futures import Future
from contextvars import ContextVar
from typing import Any

from .origins import Origin

OWN_THREAD = "flowctl"
"""The name of the threads that serve the executor, and no call."""


class RunningCall(Origin):
    """A call from its CALL frame to its outcome."""

    task: Any = None
    """The task that runs it, or that its thread waits for."""
    thread = 0
    """The identifier of its thread, while that runs the function."""
    error: BaseException | None = None
    """The timeout or cancellation that the worker requested."""
    grace_ends = float("inf")
    """When it must have ended after that request, in monotonic seconds."""
    time_limit = 0.0
    """Seconds that it may run by a limit that only this process knows."""
    waits_for_threads = False
    """Whether it must not end after that request while one of its threads or jobs runs."""
    mark = ""
    """What its programs get in their environment; empty until the next one starts."""

    def __init__(self, head: dict[str, Any], body: bytes, capture: Any) -> None:
        super().__init__(head["id"])
        self.head = head
        self.socket: str = head.get("context", {}).get("socket", "")
        self.body = body
        self.capture = capture
        self.started = time.perf_counter()
        self.programs: set[object] = set()
        """The marks and the processes of what it has started: see `call_programs.py`."""
        self.jobs: set[Future[Any]] = set()
        """Its unfinished jobs in pools, such as those of `asyncio.to_thread`."""
        self._threads: set[weakref.ref[threading.Thread]] = set()
        self._pool_results: set[weakref.ref[Any]] = set()

    def programs_so_far(self) -> set[object]:
        """Return `programs`; those that it starts later, as to clean up, get another mark."""
        self.mark = ""
        return self.programs.copy()

    def add_thread(self, thread: threading.Thread) -> None:
        """Note a thread that the call starts."""
        if thread.name != OWN_THREAD:
            self._threads.add(weakref.ref(thread, self._threads.discard))

    def add_job(self, job: Future[Any]) -> None:
        """Note a job that the call has given to a pool."""
        self.jobs.add(job)
        job.add_done_callback(self.jobs.discard)

    def add_pool_result(self, result: Any) -> None:
        """Note a job that the call has given to a pool of `multiprocessing`."""
        self._pool_results.add(weakref.ref(result, self._pool_results.discard))

    def has_background_work(self) -> bool:
        """Return whether a thread or a job that it has started still runs."""
        if any(_is_pending(result()) for result in self._pool_results.copy()):
            return True

        # Not `is_alive`: it is False for a running thread after an exception in `join`.
        living = {id(thread) for thread in threading.enumerate()}
        return bool(self.jobs) or any(id(thread()) in living for thread in self._threads.copy())


def _is_pending(result: Any) -> bool:
    """Return whether a pool of `multiprocessing` still works on a result; `imap` has no `ready`."""
    pool = getattr(result, "_pool", None)
    if pool is None:
        return False
    return pool._state != "TERMINATE" and result._job in pool._cache  # noqa: SLF001


current: ContextVar[RunningCall | None] = ContextVar("flowctl_call", default=None)


def own_call() -> RunningCall | None:
    """Return the call whose context this code has; None after its end or in a serial executor."""
    call = current.get()
    return None if call is None or call.has_ended else call
