"""The CPU time and memory of a worker's tasks, summed over its executors for the status file."""

from collections import Counter, defaultdict
from collections.abc import Mapping, Set
from dataclasses import dataclass

from agentd.host.process_memory import whole_mebibytes
from flowctl.model.addresses import SocketName
from flowctl.model.cluster.fleet import TaskUsage

PEAK_PERIOD = 20.0
"""Seconds for which a peak is reported at least, so that the scheduler sees it; at most twice."""
KEPT = 120.0
"""Seconds after which a task without calls and without memory is no longer reported."""
_MIB = 1 << 20

Peak = tuple[float, bool]
"""Bytes, and whether they are estimated."""
_NO_PEAK: Peak = (0.0, False)


@dataclass(slots=True)
class _Task:
    cpu_seconds: float = 0.0
    estimated_cpu_seconds: float = 0.0
    peak: Peak = _NO_PEAK
    former_peak: Peak = _NO_PEAK
    """That of the period before."""
    is_used: bool = True
    """Whether it has run since the last report."""
    used_at: float = 0.0


class TaskUsages:
    """What the meters of all executors have measured, by socket."""

    def __init__(self) -> None:
        self._tasks = defaultdict[str, _Task](_Task)
        self._held: dict[object, tuple[Mapping[str, float], bool]] = {}
        """For each executor, the present bytes of its tasks, and whether they are estimated."""
        self._period_ends = 0.0

    def add_cpu(self, socket: str, seconds: float, *, is_estimated: bool = False) -> None:
        """Add CPU time; with 0, record only that the task has run."""
        task = self._tasks[socket]
        task.cpu_seconds += seconds
        task.estimated_cpu_seconds += seconds if is_estimated else 0.0
        task.is_used = True

    def add_doubt(self, sockets: Set[str], seconds: float) -> None:
        """Record CPU time that was counted for one of these tasks, but may be that of any."""
        for socket in sockets & self._tasks.keys():
            self._tasks[socket].estimated_cpu_seconds += seconds

    def add_peak(self, socket: str, size: float, *, is_estimated: bool) -> None:
        """Record the bytes that a task has had in one executor."""
        task = self._tasks[socket]
        task.peak = _higher(task.peak, (size, is_estimated))

    def set_held(self, executor: object, held: Mapping[str, float], *, is_estimated: bool) -> None:
        """Set the bytes that the tasks have in an executor now."""
        self._held[executor] = held, is_estimated
        for socket, size in held.items():
            self.add_peak(socket, size, is_estimated=is_estimated)

    def forget(self, executor: object) -> None:
        """Forget the memory of an executor that has ended."""
        self._held.pop(executor, None)

    def report(self, now: float) -> tuple[TaskUsage, ...]:
        """Return the tasks that have run recently or hold memory, with rounded figures."""
        if now >= self._period_ends:
            self._begin_period(now)

        memory = Counter[str]()
        for held, _ in self._held.values():
            memory.update({socket: int(size) for socket, size in held.items()})

        for socket, task in list(self._tasks.items()):
            if task.is_used or memory[socket] >= _MIB:
                task.is_used = False
                task.used_at = now
            elif now - task.used_at > KEPT:
                del self._tasks[socket]

        return tuple(_usage(name, self._tasks[name], memory[name]) for name in sorted(self._tasks))

    def _begin_period(self, now: float) -> None:
        self._period_ends = now + PEAK_PERIOD
        for task in self._tasks.values():
            task.former_peak = task.peak
            task.peak = _NO_PEAK

        for held, is_estimated in self._held.values():
            for socket in held.keys() & self._tasks.keys():
                self.add_peak(socket, held[socket], is_estimated=is_estimated)


def _higher(one: Peak, other: Peak) -> Peak:
    """Return the higher peak; an estimate may be too low, so either makes the result one."""
    return max(one[0], other[0]), one[1] or other[1]


def _usage(socket: str, task: _Task, memory: int) -> TaskUsage:
    peak, is_estimated = _higher(task.peak, task.former_peak)
    return TaskUsage(
        socket=SocketName(socket),
        cpu_seconds=round(task.cpu_seconds, 3),
        estimated_cpu_seconds=round(task.estimated_cpu_seconds, 3),
        memory=whole_mebibytes(memory),
        peak_memory=whole_mebibytes(peak),
        is_memory_estimated=is_estimated,
    )
