"""Resource measurements of this host and of groups of processes."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable
from pathlib import Path

import psutil

from agentd.containers.engine import engine_name, find_engine, forbidden_engine
from flowctl.model.cluster.fleet import AGENT_LEVEL, Resources
from flowctl.model.networks.reservations import NO_OFFER, Offer
from flowctl.services.hosts.host_limits import memory_limit

CORES = psutil.cpu_count() or 1


def usable_memory() -> int:
    """Return the bytes of memory that this process may use, in a container fewer than the host has."""
    total = psutil.virtual_memory().total
    limit = memory_limit()
    return total if limit is None else min(total, limit)


def measure_host(folder: Path, offer: Offer = NO_OFFER) -> Resources:
    """Return the resource usage of this host since the last call; disk usage is that of `folder`."""
    memory = psutil.virtual_memory()
    disk = psutil.disk_usage(str(folder))
    return Resources(
        cores=CORES,
        cpu_percent=psutil.cpu_percent(),
        load=os.getloadavg()[0],
        memory_total=memory.total,
        memory_available=memory.available,
        disk_total=disk.total,
        disk_free=disk.free,
        container_engine=engine_name(find_engine()),
        runs_projects=True,
        level=AGENT_LEVEL,
        forbidden_engine=forbidden_engine(),
        offer=offer,
    )


class UsageMeter:
    """Measures groups of processes; CPU usage is the difference between two calls."""

    def __init__(self) -> None:
        self._known: dict[str, dict[int, psutil.Process]] = {}

    def measure(self, group: str, pids: Iterable[int]) -> tuple[float, int]:
        """Return CPU percent (100 is one core) since the last call, and resident bytes, summed."""
        before, known = self._known.get(group, {}), dict[int, psutil.Process]()
        cpu, memory = 0.0, 0
        for pid in pids:
            with contextlib.suppress(psutil.Error):
                process = before.get(pid) or psutil.Process(pid)
                with process.oneshot():
                    cpu += process.cpu_percent()
                    memory += process.memory_info().rss
                known[pid] = process
        self._known[group] = known
        return cpu, memory

    def forget(self, group: str) -> None:
        """Drop the state of a group that has ended."""
        self._known.pop(group, None)
