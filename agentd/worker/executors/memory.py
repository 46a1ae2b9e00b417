"""Limits the memory of an executor and all its child processes.

The kernel enforces the limit where it lets the worker create a control group (cgroup v2) for each
executor. For that, the unit of the agent needs `Delegate=` and `DelegateSubgroup=`: then systemd
runs the agent and its workers in a subgroup, and they may create groups beside it.

Elsewhere the worker measures: counted are private memory and the proportional part of shared
memory. Reserved address space and cached files do not count, since the kernel can reclaim them.
"""

from __future__ import annotations

import logging
import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd
from agentd.worker.executors.outcomes import from_crash
from flowctl.clock import Clock
from flowctl.model.calls.messages import Failure
from flowctl.system import procfs
from flowctl.text.formatting import size

_MAX_FILL_RATE = 10 << 30
"""Bytes per second that a process can allocate at most."""
_INTERVALS = 0.02, 0.5
"""The shortest and the longest time between two measurements while a call runs."""
_CPU_SHARE = 0.02
"""Share of one core that measuring may use."""
_REFUSED = 0.05
"""Part of the limit that a call is assumed to have needed beyond it when the kernel ended it."""
log = logging.getLogger(__name__)

_ROOT = "/sys/fs/cgroup"
_PREFIX = "executor-"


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
        self._call: ActiveCall | None = None
        self._has_exceeded = False

    def is_over(self, now: float, call: ActiveCall | None = None) -> bool:
        """Measure; return whether the executor exceeds its limit while it runs `call`."""
        if not self.limit:
            return False
        self._begin(call)
        started = time.thread_time()
        self._used = (
            self._group.used_bytes() if self._group else tree_usage(self._process.pid, self.limit)
        )
        pause = max(
            (self.limit - self._used) / _MAX_FILL_RATE, (time.thread_time() - started) / _CPU_SHARE
        )
        self.due = now + min(max(pause, _INTERVALS[0]), _INTERVALS[1])
        return self._used > self.limit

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
        return outcome


def tree_usage(pid: int, limit: int) -> int:
    """Return the bytes used by a process and its descendants.

    Up to `limit`, shared pages may count for each of them, since the exact share is slow to read.
    """
    family = [pid]
    for member in family:  # grows during the iteration
        family += procfs.children(member)
    used = sum(map(procfs.memory, family))
    if used > limit:
        used = sum(procfs.memory(member, is_proportional=True) for member in family) or used
    return used


class MemoryGroup:
    """The control group of one executor and its descendants."""

    def __init__(self, parent: Path, pid: int, limit: int) -> None:
        """Create the group and move the process into it.

        Raises:
            OSError: the kernel refuses it, or has no memory controller for `parent`.
        """
        remove_unused(parent)
        (parent / "cgroup.subtree_control").write_text("+memory")
        self._parent = parent
        self._folder = parent / f"{_PREFIX}{pid}"
        self._folder.mkdir()
        settings = {
            "memory.max": limit,
            "memory.swap.max": 0,
            "memory.oom.group": 1,
            "cgroup.procs": pid,
        }
        for name, value in settings.items():
            (self._folder / name).write_text(str(value))

    def used_bytes(self) -> int:
        """Return the bytes in use, without cached files."""
        counters = self._read("memory.stat")
        return counters.get("anon", 0) + counters.get("shmem", 0)

    def has_exceeded(self) -> bool:
        """Return whether the kernel ended the processes because they reached the limit.

        `oom_kill` alone also counts those that it ended because the whole host had no memory left.
        """
        counters = self._read("memory.events")
        return bool(counters.get("oom") and counters.get("oom_kill"))

    def remove(self) -> None:
        """Remove the group of an executor that has ended."""
        remove_unused(self._parent)

    def _read(self, file: str) -> dict[str, int]:
        with suppress(OSError):
            lines = (self._folder / file).read_text().splitlines()
            return {name: int(value) for name, value in map(str.split, lines)}
        return {}


def limit_memory(pid: int, limit: int) -> MemoryGroup | None:
    """Limit the memory of a process and its future descendants; None if this process may not."""
    parent = _delegated_group()
    try:
        return MemoryGroup(parent, pid, limit) if parent else None
    except OSError as error:
        log.info("memory is limited without a control group: %s", error)
        return None


def remove_unused(parent: Path) -> None:
    """Remove the groups of executors that have ended, also those left by killed workers."""
    for folder in parent.glob(f"{_PREFIX}*"):
        if not procfs.exists(folder.name.removeprefix(_PREFIX)):
            with suppress(OSError):  # a descendant still runs, or another worker removed it
                folder.rmdir()


def _delegated_group() -> Path | None:
    """Return the group in which systemd lets this process create others."""
    with suppress(OSError):
        parent = Path(_ROOT + procfs.control_groups().get("", "")).parent
        if os.getxattr(parent, "user.delegate") == b"1":
            return parent
    return None
