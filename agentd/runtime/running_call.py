"""The state of one of several calls in an executor.

Code finds that of its own call by a context variable.
"""

from __future__ import annotations

import time
from contextvars import ContextVar
from typing import Any


class RunningCall:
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
    has_ended = False
    waits_for_threads = False
    """Whether it must not end after that request while one of its `abandoned` jobs runs."""
    abandoned: tuple[Any, ...] = ()
    """The futures of its threads of `asyncio.to_thread` for which nothing waits any more."""

    def __init__(self, head: dict[str, Any], body: bytes, capture: Any) -> None:
        self.head = head
        self.body = body
        self.capture = capture
        self.started = time.perf_counter()


current: ContextVar[RunningCall | None] = ContextVar("flowctl_call", default=None)


def own_call() -> RunningCall | None:
    """Return the call whose context this code has; None after its end or in a serial executor."""
    call = current.get()
    return None if call is None or call.has_ended else call
