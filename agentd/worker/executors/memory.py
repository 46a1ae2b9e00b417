"""Memory usage of an executor and all its child processes.

The kernel limits it where it lets the worker create control groups. Elsewhere the worker measures;
`agentd/host/process_memory.py` says what counts.
"""

import logging
import time
from typing import Protocol

from agentd.host.process_memory import tree_usage
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.executors.cgroups import limit_memory
from agentd.worker.executors.outcomes import from_crash
from flowctl.base.clock import Clock
from flowctl.base.text.formatting import size
from flowctl.model.calls.messages import Failure

log = logging.getLogger(__name__)

_MAX_FILL_RATE = 10 << 30
"""Bytes per second that a process can allocate at most."""
_INTERVALS = 0.02, 0.5
"""The shortest and the longest time between two measurements while a call runs."""
_CPU_SHARE = 0.02
"""Share of one core that measuring may use."""
_REFUSED = 0.05
"""Part of the limit that a call is assumed to have needed beyond it when the kernel ended it."""


class Process(Protocol):
    """An executor."""

    @property
    def pid(self) -> int:
        """The process id; 0 while a container starts."""
        ...


class MemoryMonitor:
    """Compares the memory of one executor with its limit; 0 means no limit."""

    def __init__(self, process: Process, limit: int) -> None:
        self._process = process
        self.limit = limit
        self.due = 0.0
        """Time of the next measurement."""
        # A container has a control group already, and no process yet.
        self._group = limit_memory(process.pid, limit) if limit and process.pid else None
        self._used = self._loaded = self._before = self._refused = 0
        """Bytes: last measured, after loading, before the present call, and assumed as refused."""
        self._call: ActiveCall | None = None
        self._has_exceeded = False
        self.repeated_calls = 0
        """The calls that the limit has killed, and that run again although they have not failed."""

    def is_over(self, now: float, call: ActiveCall | None = None) -> bool:
        """Measure; return whether the executor exceeds its limit while it runs `call`."""
        if not (self.limit and self._process.pid):
            return False
        self._begin(call)
        started = time.thread_time()
        counted = self._group.used_bytes() if self._group else None
        self._used = tree_usage(self._process.pid, self.limit, now) if counted is None else counted
        pause = max(
            (self.limit - self._used) / _MAX_FILL_RATE, (time.thread_time() - started) / _CPU_SHARE
        )
        self.due = now + min(max(pause, _INTERVALS[0]), _INTERVALS[1])
        return self._used > self.limit

    @property
    def is_near_limit(self) -> bool:
        """Whether the last measurement was more than half of a limit."""
        return 0 < self.limit < 2 * self._used

    def was_enforced(self, call: ActiveCall | None) -> bool:
        """Return whether the kernel ended the executor during `call` because of its limit.

        Call it after `close`.
        """
        if not self._has_exceeded:
            return False
        self._begin(call)
        self._used = self.limit
        self._refused = int(self.limit * _REFUSED)
        return True

    def enforced_limit(self) -> int:
        """Return the limit if the kernel has ended the executor for it, else 0; before `close`."""
        return self.limit if self._group and self._group.has_exceeded() else 0

    def close(self) -> None:
        """Remove the control group of the executor, which has ended."""
        if self._group:
            self._has_exceeded = self._group.has_exceeded()
            self._group.remove()

    def _begin(self, call: ActiveCall | None) -> None:
        if call is not self._call:  # the last measurement is what earlier calls left
            self._call = call
            self._before = self._used

    def mark_loaded(self) -> None:
        """Record the last measurement as the memory of the loaded code."""
        self._loaded = self._used

    def reason(self) -> str:
        """Return usage and limit as a message."""
        return f"{size(self._used)} of memory in use, the limit (`memory`) is {size(self.limit)}"

    def outcome(self, call: ActiveCall, clock: Clock) -> CallEnd:
        """Return the outcome of the call that was running when the limit was exceeded.

        If it would have fitted without the memory left by earlier calls, it is retried like a
        call whose executor crashed.
        """
        outcome = from_crash(call, 0, clock)
        left = self._before - self._loaded
        if self._used + self._refused - max(0, left) > self.limit:
            outcome.failure = Failure(type="MemoryError", message=self.reason())
        else:
            message = f"{self.reason()}; earlier calls had left {size(left)}"
            outcome.failure = Failure(type="memory", message=message)
            if not call.starts_once:
                log.warning("call %s is killed and repeated: %s", call.message.id, message)
                self.repeated_calls = 1
        return outcome
