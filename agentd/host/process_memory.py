"""The memory of processes, as `top`, the limit `memory` and the scheduler count it.

Counted are private memory and the proportional part of shared memory, of a process and all its
descendants, also of those that have lost their parent. Reserved address space and cached files do
not count, since the kernel can reclaim them. The proportional part is slow to read, in proportion
to the size of the process; the upper bound, in which a shared page counts for each process, is not.
"""

import os
import re
from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache
from math import inf

from agentd.runtime.process import TOKEN_VARIABLE
from flowctl.base.system import procfs

_MAX_AGE = 15.0
"""Seconds for which the shared part is assumed to stay; a write to a shared page reduces it."""
_MAX_CHANGE = 0.05
"""The change of the upper bound, as a part of it, after which the shared part is read again."""
_ORPHANS_INTERVAL = 0.25
"""Seconds for which one search for orphans serves all executors of a worker."""
_TOKEN = re.compile(rf"\0{TOKEN_VARIABLE}=([^\0.]+)".encode())
"""In a shared executor, a dot and the mark of a call follow."""


def tree_usage(pid: int, limit: int, now: float) -> int:
    """Return the bytes used by an executor of this process; up to `limit`, the upper bound."""
    family = _family(pid, _recent_orphans(now // _ORPHANS_INTERVAL))
    upper_bound = sum(map(procfs.memory, family))
    if upper_bound <= limit:
        return upper_bound

    # Search again: for a moment after its fork, an executor looks like an orphan of its server.
    return sum(map(_used_bytes, _family(pid, _orphans(os.getpid()))))


def descendant_usage(pid: int, now: float) -> dict[int, int]:
    """Return the bytes used by each descendant of an executor of this process."""
    orphans = _recent_orphans(now // _ORPHANS_INTERVAL)
    if pid in orphans.values():  # see `tree_usage`
        orphans = _orphans(os.getpid())
    return {member: _used_bytes(member) for member in _family(pid, orphans)[1:]}


def whole_mebibytes(size: float) -> int:
    """Return rounded bytes for a report: the scheduler plans again after each change of one."""
    return round(size / (1 << 20)) << 20


class FamilyMeter:
    """Measures the processes of one worker repeatedly."""

    def __init__(self) -> None:
        self._excess: dict[int, int] = {}
        """By process, the bytes by which its upper bound exceeds its usage."""
        self._bounds: dict[int, int] = {}
        self._read_at = -inf
        self._bound_when_read = 0

    def measure(self, pids: Sequence[int], now: float) -> dict[int, int]:
        """Return the bytes used by each process with its descendants; none counts for two.

        The first process is the worker.
        """
        owners = _orphans(pids[0]) if pids else {}
        orphans = {pid: owner for pid, owner in owners.items() if owner in pids and pid not in pids}
        families = {pid: _family(pid, orphans, without={*pids, *orphans}) for pid in pids}
        bounds = {pid: procfs.memory(pid) for family in families.values() for pid in family}

        total = sum(bounds.values())
        has_changed = abs(total - self._bound_when_read) > _MAX_CHANGE * total
        if has_changed or now - self._read_at >= _MAX_AGE:
            self._excess = {}
            self._read_at = now
            self._bound_when_read = total

        self._bounds = bounds
        self._excess = {
            pid: self._excess[pid] if pid in self._excess else max(0, bound - _used_bytes(pid))
            for pid, bound in bounds.items()
        }
        return {pid: sum(map(self.of_process, family)) for pid, family in families.items()}

    def of_process(self, pid: int) -> int:
        """Return the bytes of one process of the last measurement, without its descendants."""
        return max(0, self._bounds[pid] - self._excess[pid])


def _orphans(worker: int) -> dict[int, int]:
    """Return the executor of each process that has lost its parent; the worker adopts these.

    An executor leads a session, and is the oldest child of the worker that has its token.
    """
    children = filter(None, map(procfs.stat, procfs.children(worker)))
    by_pid: dict[int, int] = {}
    by_token: dict[bytes, int] = {}

    for child in sorted(children, key=lambda child: (child.started, child.pid)):
        token = _TOKEN.search(procfs.environment(child.pid))
        owner = by_token.setdefault(token[1], child.pid) if token else child.pid
        by_pid[child.pid] = by_pid.get(child.session, owner)
    return {pid: owner for pid, owner in by_pid.items() if pid != owner}


@lru_cache(maxsize=1)
def _recent_orphans(_period: float) -> dict[int, int]:
    return _orphans(os.getpid())


def _family(pid: int, orphans: Mapping[int, int], without: Collection[int] = ()) -> list[int]:
    """Return a process and its descendants, except the subtrees of those in `without`."""
    family = [pid, *(orphan for orphan, owner in orphans.items() if owner == pid)]
    for member in family:  # grows during the iteration
        family += [child for child in procfs.children(member) if child not in without]
    return family


def _used_bytes(pid: int) -> int:
    # The kernel hides the proportional part of a process that this one may not trace.
    return procfs.memory(pid, is_proportional=True) or procfs.memory(pid)
