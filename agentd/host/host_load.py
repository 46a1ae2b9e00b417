"""What all workers of this agent use together, without short bursts."""

from collections import deque
from collections.abc import Collection
from math import inf

from msgspec.structs import replace

from agentd.host.resources import WorkerUsage
from flowctl.model.cluster.fleet import Resources
from flowctl.services.daemons.host_limits import core_limit

MEMORY_HOLD = 10.0
CPU_HOLD = 30.0
"""Seconds for which a usage must last to be reported; a busy worker is measured every ten."""
_CORES_INTERVAL = 30.0
"""Seconds between two readings of the limit on cores, which takes many files."""


class SustainedLevel:
    """The highest level that a value has reached for `hold` seconds within twice that time."""

    def __init__(self, hold: float) -> None:
        self._hold = hold
        self._samples: deque[tuple[float, float, float]] = deque()
        """The value, start and end of each period between two samples, oldest first."""

    def add(self, value: float, now: float) -> float:
        """Record the value since the last sample, and return the level."""
        start = self._samples[-1][2] if self._samples else now
        self._samples.append((value, start, now))
        while self._samples[0][2] <= now - 2 * self._hold:
            self._samples.popleft()

        seconds = 0.0
        for level, start, end in sorted(self._samples, reverse=True):
            seconds += end - start
            if seconds >= self._hold:
                return level
        return 0.0


class HostLoad:
    """Adds the usage of the workers to each heartbeat of the agent."""

    def __init__(self) -> None:
        self._memory = SustainedLevel(MEMORY_HOLD)
        self._cpu = SustainedLevel(CPU_HOLD)
        self._cores = 0.0
        self._cores_read_at = -inf

    def add_to(self, host: Resources, workers: Collection[WorkerUsage], now: float) -> Resources:
        """Return the measurements of the host with those of its workers."""
        if now - self._cores_read_at >= _CORES_INTERVAL:
            self._cores = round(core_limit(), 2)
            self._cores_read_at = now

        memory = sum(worker.executor_memory for worker in workers)
        cores = sum(worker.cpu_percent for worker in workers) / 100
        return replace(
            host,
            memory_used=int(self._memory.add(memory, now)),
            cores_used=round(self._cpu.add(cores, now), 2),
            usable_cores=self._cores,
        )
