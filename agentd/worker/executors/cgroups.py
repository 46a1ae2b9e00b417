"""Memory limits that the kernel enforces: one control group (cgroup v2) for each executor.

The unit of the agent needs `Delegate=` and `DelegateSubgroup=`: then systemd runs the agent and its
workers in a subgroup, and they may create groups beside it.

systemd 258 and newer start the agent in the group of the unit, which the kernel permits only while
no controller is enabled there. So each restart of the agent disables the memory controller, and the
groups of running executors lose their limits and their counts. Only the agent enables it again: a
worker that did so meanwhile would keep the agent from starting.
"""

import logging
import os
from contextlib import suppress
from pathlib import Path

from flowctl.base.system import procfs

log = logging.getLogger(__name__)

_ROOT = "/sys/fs/cgroup"
_PREFIX = "executor-"


class MemoryGroup:
    """The control group of one executor and its descendants."""

    def __init__(self, parent: Path, pid: int, limit: int) -> None:
        """Create the group and move the process into it.

        Raises:
            OSError: the kernel refuses it, or has no memory controller for `parent`.
        """
        remove_unused(parent)
        if "memory" not in (parent / "cgroup.subtree_control").read_text().split():
            raise OSError("the memory controller is not enabled")
        self._parent = parent
        self._folder = parent / f"{_PREFIX}{pid}"
        self._limit = limit
        self._is_count_complete = True
        self._folder.mkdir()
        self._set_limit()
        (self._folder / "cgroup.procs").write_text(str(pid))

    def _set_limit(self) -> None:
        # `memory.max` is last, because it shows that the others are set.
        settings = {"memory.swap.max": 0, "memory.oom.group": 1, "memory.max": self._limit}
        for name, value in settings.items():
            (self._folder / name).write_text(str(value))

    def used_bytes(self) -> int | None:
        """Return the bytes in use, without cached files; None if the kernel has lost the count.

        A lost limit is set again, but the kernel then counts only what is allocated later.
        """
        counters = self._read("memory.stat")
        if not self._has_limit():
            self._is_count_complete = False
            with suppress(OSError):  # the agent has not started yet
                self._set_limit()
        if not self._is_count_complete:
            return None
        return counters.get("anon", 0) + counters.get("shmem", 0)

    def _has_limit(self) -> bool:
        with suppress(OSError):
            return (self._folder / "memory.max").read_text().strip() != "max"
        return False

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


def enable_memory_limits() -> None:
    """Let the workers of this agent limit memory with control groups, if systemd delegates them."""
    if parent := _delegated_group():
        try:
            (parent / "cgroup.subtree_control").write_text("+memory")
        except OSError as error:
            log.info("memory is limited without control groups: %s", error)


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
