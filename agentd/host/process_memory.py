"""The memory of processes, as `top`, the limit `memory` and the scheduler count it.

Counted are private memory and the proportional part of shared memory, of a process and all its
descendants. Reserved address space and cached files do not count, since the kernel can reclaim
them. The proportional part is slow to read, in proportion to the size of the process; the upper
bound, in which a shared page counts for each process, is not.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from math import inf

from flowctl.base.system import procfs

_MAX_AGE = 15.0
"""Seconds for which the shared part is assumed to stay; a write to a shared page reduces it."""
_MAX_CHANGE = 0.05
"""The change of the upper bound, as a part of it, after which the shared part is read again."""


def tree_usage(pid: int, limit: int) -> int:
    """Return the bytes used by a process and its descendants; up to `limit`, the upper bound."""
    family = _family(pid)
    upper_bound = sum(map(procfs.memory, family))
    return sum(map(_used_bytes, family)) if upper_bound > limit else upper_bound


class FamilyMeter:
    """Measures the processes of one worker repeatedly."""

    def __init__(self) -> None:
        self._excess: dict[int, int] = {}
        """By process, the bytes by which its upper bound exceeds its usage."""
        self._bounds: dict[int, int] = {}
        self._read_at = -inf
        self._bound_when_read = 0

    def measure(self, pids: Sequence[int], now: float) -> dict[int, int]:
        """Return the bytes used by each process with its descendants; none counts for two."""
        families = {pid: _family(pid, without=pids) for pid in pids}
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


def _family(pid: int, without: Collection[int] = ()) -> list[int]:
    """Return a process and its descendants, except the subtrees of those in `without`."""
    family = [pid]
    for member in family:  # grows during the iteration
        family += [child for child in procfs.children(member) if child not in without]
    return family


def _used_bytes(pid: int) -> int:
    # The kernel hides the proportional part of a process that this one may not trace.
    return procfs.memory(pid, is_proportional=True) or procfs.memory(pid)
