"""Steady load: a program sends one call at a time while the workers run."""

import json
import statistics
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

import psutil

from tests.bench.race.marks import Marks, rate

STARTS = 3
WARM, PACED, TAIL = 50, 300, 30
"""Calls at the steady rate: before, while and after CPU time is counted."""
LOOPED = 800
_CPU_CLOCK = 2
"""The kind of clock that `clock_getcpuclockid` returns."""


@dataclass(frozen=True, slots=True)
class SteadyLoad:
    """A system whose workers run."""

    drive: Callable[[str, str], str]
    """Runs its sending program with a verb and a count, and returns the output."""
    marks: Marks
    serving: Callable[[], Sequence[psutil.Process]]
    """Returns its daemons, workers and their children."""
    servers: Sequence[str]
    """The names of the programs of the servers that it uses."""

    def measure(self) -> dict[str, float]:
        """Return the time to the first send, the CPU time per call, and the rate of a loop."""
        self.marks.clear()
        first = statistics.median(self._time_first_send() for _ in range(STARTS))
        self.marks.await_(STARTS)
        return {"first send": first, **self._cpu_per_call(), "loop": self._loop_rate()}

    def _time_first_send(self) -> float:
        began = time.time_ns()
        sent: int = json.loads(self.drive("paced", "1"))
        return (sent - began) / 1e6

    def _cpu_per_call(self) -> dict[str, float]:
        self.marks.clear()
        with ThreadPoolExecutor(1) as pool:
            sender = pool.submit(self.drive, "paced", str(WARM + PACED + TAIL))
            self.marks.await_(WARM, timeout=60)
            groups = {"cpu": self.serving()}
            if self.servers:
                groups["cpu of servers"] = descendants_named(self.servers)
            first = self.marks.count()
            before = {name: cpu_times(group) for name, group in groups.items()}
            self.marks.await_(WARM + PACED, timeout=60)
            calls = self.marks.count() - first
            after = {name: cpu_times(group) for name, group in groups.items()}
            sender.result()
        self.marks.await_(WARM + PACED + TAIL)
        return {name: 1000 * cpu_used(before[name], after[name]) / calls for name in groups}

    def _loop_rate(self) -> float:
        self.marks.clear()
        self.drive("send", str(LOOPED))
        self.marks.await_(LOOPED)
        return rate(self.marks.moments())


def cpu_times(processes: Iterable[psutil.Process]) -> dict[int, float]:
    """Return the CPU seconds of living processes by pid; /proc rounds them to 10 ms."""
    found = {}
    for process in processes:
        with suppress(OSError):
            found[process.pid] = time.clock_gettime(~process.pid << 3 | _CPU_CLOCK)
    return found


def cpu_used(before: dict[int, float], after: dict[int, float]) -> float:
    """Return the CPU seconds between two results of `cpu_times`."""
    return sum(after[pid] - before[pid] for pid in before.keys() & after.keys())


def descendants_named(names: Sequence[str]) -> list[psutil.Process]:
    """Return the descendants of this process that run one of these programs."""
    found = []
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if process.name() in names:
                found.append(process)
    return found
