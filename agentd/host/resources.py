"""Resource measurements of this host and of groups of processes."""

import contextlib
import os
from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

import psutil

from agentd.containers.engine import engine_name, find_engine, forbidden_engine
from agentd.host.lasting_folders import networks_with_files
from agentd.host.process_memory import FamilyMeter
from agentd.host.written_copies import NOT_SEARCHED, Search
from flowctl.base.clock import SystemClock
from flowctl.base.daemons import systemd
from flowctl.base.system import procfs
from flowctl.model.cluster.fleet import AGENT_LEVEL, Resources
from flowctl.model.networks.reservations import NO_OFFER, Offer
from flowctl.services.daemons.host_limits import memory_limit

CORES = psutil.cpu_count() or 1
_SHORTEST_PERIOD = 1.5
"""Seconds that a measurement of CPU usage should cover: the kernel counts in ticks."""
_ENGINE_PERIOD = 15.0
"""Seconds for which one search for a container engine holds."""


def usable_memory() -> int:
    """Return the bytes of memory that this process may use; a container may limit them."""
    total = psutil.virtual_memory().total
    limit = memory_limit()
    return total if limit is None else min(total, limit)


def measure_host(
    folder: Path,
    offer: Offer = NO_OFFER,
    copies: Search = NOT_SEARCHED,
    users: Sequence[str] = (),
) -> Resources:
    """Return the resource usage of this host since the last call.

    `folder` is the data folder of the agent, and `users` are those that `app_users` names.
    `copies` names the checkouts into which tasks have written. The memory is that of the whole
    host, also in a container. `runs_projects` and `level` are constant keys of the JSON output.
    """
    memory = psutil.virtual_memory()
    disk = psutil.disk_usage(str(folder))
    engine, forbidden = _engines(SystemClock().monotonic() // _ENGINE_PERIOD)
    return Resources(
        cores=CORES,
        cpu_percent=psutil.cpu_percent(),
        load=os.getloadavg()[0],
        memory_total=memory.total,
        memory_available=memory.available,
        disk_total=disk.total,
        disk_free=disk.free,
        container_engine=engine,
        runs_projects=True,
        level=AGENT_LEVEL,
        forbidden_engine=forbidden,
        offer=offer,
        written_copies=copies.written,
        networks_with_unchanged_copies=copies.unchanged_networks,
        networks_with_files=networks_with_files(folder, users),
        is_service=systemd.is_service(),
    )


@lru_cache(maxsize=1)
def _engines(_period: float) -> tuple[str, str]:
    """Return the usable and the forbidden engine; each search tries all folders of `PATH`."""
    return engine_name(find_engine()), forbidden_engine()


class WorkerUsage(NamedTuple):
    """What a worker and its executors use."""

    cpu_percent: float
    """100 is one core."""
    memory: int
    executor_memory: int
    """`memory` without that of the worker's own process; fork servers count."""
    memory_by_pid: Mapping[int, int]
    """The memory of each executor with its descendants."""


class UsageMeter:
    """Measures a worker and its executors; CPU usage is the difference between two calls."""

    def __init__(self) -> None:
        self._clock = SystemClock()
        self._memory = FamilyMeter()
        self._measured_at: float | None = None
        self._seconds: dict[int, float] = {}
        """The CPU seconds of each process at that time."""
        self.last = WorkerUsage(0.0, 0, 0, {})

    @property
    def is_aged(self) -> bool:
        """Whether another measurement would cover enough time."""
        return self._clock.monotonic() - (self._measured_at or 0.0) >= _SHORTEST_PERIOD

    def measure(self, pids: Sequence[int], starting: Collection[int] = ()) -> WorkerUsage:
        """Return the usage of processes, of which the first is the worker.

        The CPU time of the others includes that of their descendants, and counts once they are not
        `starting`: imports are no reason to add executors.
        """
        now = self._clock.monotonic()
        cpu_percent = self._measure_cpu(pids, starting, now)

        by_pid = self._memory.measure(pids, now)
        memory = sum(by_pid.values())
        own_memory = self._memory.of_process(pids[0]) if pids else 0

        self.last = WorkerUsage(cpu_percent, memory, memory - own_memory, by_pid)
        return self.last

    def _measure_cpu(self, pids: Sequence[int], starting: Collection[int], now: float) -> float:
        seconds = dict[int, float]()
        for pid in pids:
            if pid in starting:
                continue
            if pid != pids[0]:
                seconds[pid] = _cpu_seconds(pid)
                continue
            with contextlib.suppress(psutil.Error):
                # User and system time only: the children of the worker are the other pids.
                seconds[pid] = sum(psutil.Process(pid).cpu_times()[:2])

        before = self._seconds
        elapsed = 0.0 if self._measured_at is None else now - self._measured_at
        self._seconds = seconds
        self._measured_at = now

        used = sum(max(0.0, seconds[pid] - before[pid]) for pid in seconds.keys() & before.keys())
        return round(100 * used / elapsed, 1) if elapsed > 0 else 0.0


def _cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process and its descendants, also of those that have ended."""
    seconds = 0.0
    pending = [pid]
    while pending:
        pid = pending.pop()
        seconds += procfs.cpu_seconds(pid)
        pending += procfs.children(pid)
    return seconds
