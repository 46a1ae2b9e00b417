"""Assigns the CPU time and the memory of one executor to its tasks.

The executor reports what it measures itself (`runtime/call_usage.py`). Samples from outside add the
rest: calls that still run or are killed, and programs. What a sample finds counts for the tasks
that have run since the previous one, in proportion to their time; with several, it is an estimate.
So samples are rare, except for long calls, programs, and an executor near its memory limit.

Memory counts for the task during which it was added, until it is freed. So a leak stays with its
task, and the loaded code counts for none.
"""

import logging
import time
from collections import defaultdict, deque
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from agentd.host.process_memory import descendant_usage
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.executors.executor import EndedCall, Executor
from agentd.worker.executors.task_usage import TaskUsages
from flowctl.base import decoding
from flowctl.base.system import procfs

log = logging.getLogger(__name__)

_LONG = 0.1
"""Seconds after which no other call is queued behind a call, so a sample shows that call alone."""
_QUIET_INTERVAL = 30.0
"""Seconds between samples while the reports of an executor should be complete."""
_LONG_INTERVAL = 2.0
"""Seconds after which a running call is sampled, and between its samples."""
_CPU_SHARE = 0.005
"""Share of one core that the samples of an executor may use."""
_REPORT_DELAY = 1.0
"""Seconds in which an executor with many calls reports what its running calls have used."""
_CPU_ERROR = 0.1
"""Seconds by which reports may exceed samples: the kernel rounds these to ticks."""
_MOST = 0.95
"""The share of the time from which a task counts as having run alone."""
_NOTABLE = 1 << 20
"""Bytes from which a division makes the memory of an executor's tasks an estimate."""

Shares = Mapping[str, float]
"""Parts by socket, whose sum is 1."""


class Holdings:
    """The bytes that tasks have added to one process."""

    def __init__(self, size: float = 0.0) -> None:
        self.size = size
        self.by_socket = defaultdict[str, float](float)

    def resize(self, size: float, shares: Shares) -> None:
        """Assign a change; what tasks free beyond their own bytes is taken from all others."""
        growth = size - self.size
        self.size = size
        held = self.by_socket

        freed = 0.0 if shares else max(0.0, -growth)
        for socket, share in shares.items():
            freed += max(0.0, -growth * share - held[socket])
            held[socket] = max(0.0, held[socket] + growth * share)

        if freed and (total := sum(held.values())):
            for socket in held:
                held[socket] *= max(0.0, 1 - freed / total)


class _Sample(NamedTuple):
    at: float
    cpu_seconds: float
    """Those of the executor and all its descendants."""
    memory: int
    """That of the executor alone."""
    shares: Shares


class UsageMeter:
    """Measures an executor from the moment at which it has loaded the code."""

    def __init__(
        self,
        executor: Executor,
        usages: TaskUsages,
        now: float,
    ) -> None:
        self._pid = pid = executor.process.pid
        """0 if the process cannot be seen; then only its reports count."""
        self._running = executor.running_calls
        self._memory = executor.process.memory
        self._usages = usages
        self._is_shared = executor.capacity > 1
        self._busy = defaultdict[str, float](float)
        """By socket, the seconds of the calls that have ended since the last sample."""
        self._sockets: set[str] = set()
        self._sampled_at = self._rested_at = now
        self._has_sign = False
        """Whether the executor has reported a program since the last sample."""
        self._unassigned: deque[_Sample] = deque()
        self._is_divided = False
        """Whether memory was divided among several tasks by their time."""

        programs = descendant_usage(pid, now) if pid else {}
        self._assigned_cpu = sum(map(procfs.cpu_seconds, [pid, *programs]))
        self._thread_cpu = procfs.cpu_seconds_of_further_threads(pid)
        self._advances = defaultdict[str, float](float)
        """By socket, CPU seconds from samples that the executor may still report."""
        self._reported = Holdings(procfs.memory(pid))
        self._unreported = Holdings()
        self._programs = {program: Holdings(size) for program, size in programs.items()}

    def add_report(self, head: Any) -> None:
        """Add a USAGE frame; user code can write any frame, which must not end the worker."""
        try:
            report = decoding.convert(head, dict[str, tuple[float, float, float, int]])
        except msgspec.ValidationError as error:
            log.warning("an executor sent an invalid report of its usage: %s", error)
            return

        if not report:
            self._has_sign = True
            return

        self._sockets.update(report)
        for socket, (seconds, growth, peak, is_guess) in report.items():
            advanced = min(seconds, self._advances[socket])
            self._advances[socket] -= advanced
            self._assigned_cpu += seconds - advanced
            self._usages.add_cpu(socket, seconds - advanced)

            before = self._reported.by_socket[socket]
            is_estimated = bool(is_guess) or self._is_estimated
            self._usages.add_peak(socket, before + peak, is_estimated=is_estimated)
            self._reported.resize(self._reported.size + growth, {socket: 1.0})
            if growth > 0:
                self._unreported.resize(max(0.0, self._unreported.size - growth), {socket: 1.0})
        self._publish_memory()

    def sample_if_due(self, now: float) -> None:
        """Take a sample if it may show more than the reports of the executor."""
        calls = self._running()
        if not (calls or self._busy or self._unassigned):
            return

        for socket in self._busy:  # it has run, however little time it has needed
            self._usages.add_cpu(socket, 0.0)

        if now >= self._rested_at and self._is_due(now, now - calls[0].started if calls else 0.0):
            self._sample(now, calls)

    def _is_due(self, now: float, age: float) -> bool:
        """Return whether a sample is due while the oldest call has run for `age` seconds."""
        if self._programs or self._has_sign:
            return True

        # After the end of a program, its peak cannot be told from that of the executor.
        if age >= _LONG and (self._memory.is_near_limit or procfs.children(self._pid)):
            return True

        # An executor with many calls reports neither its programs nor the threads of its tasks.
        is_long = age >= _LONG_INTERVAL or self._is_shared
        return now - self._sampled_at >= (_LONG_INTERVAL if is_long else _QUIET_INTERVAL)

    def add_ended(self, ended: Sequence[EndedCall], now: float) -> None:
        """Count the time of calls; the programs that a long call leaves running count for it."""
        for call, outcome in ended:
            if outcome.duration < _LONG:
                self._busy[call.route.socket.name] += outcome.duration
            elif self._is_shared or now < self._rested_at or self._is_reported(call):
                self._busy[call.route.socket.name] += now - max(call.started, self._sampled_at)
            else:
                self._sample(now, [call])

    def _is_reported(self, call: ActiveCall) -> bool:
        """Return whether an ended call has left nothing to find, and no sample to correct."""
        return not (self._programs or self._has_sign) and call.started > self._sampled_at

    def sample_last(self, now: float, memory: int = 0) -> None:
        """Take a sample before the process is killed or reaped; `memory` is what it has reached."""
        calls = self._running()
        self._sample(now, calls, is_last=True)

        if calls and memory:
            programs = sum(program.size for program in self._programs.values())
            unreported = max(0.0, memory - programs - self._reported.size)
            self._resize(self._unreported, unreported, self._shares(now, calls))
            self._publish_memory()

    def _sample(self, now: float, calls: Sequence[ActiveCall], *, is_last: bool = False) -> None:
        began = time.thread_time()
        programs = descendant_usage(self._pid, now) if self._pid else {}
        has_programs = bool(programs or self._programs)
        self._has_sign = False

        has_older_programs = not self._programs.keys().isdisjoint(programs)
        is_alone = bool(calls and not self._is_shared)
        is_long = is_alone and (is_last or now - calls[0].started >= _LONG)

        by_time = self._shares(now, calls)
        of_running = {str(calls[0].route.socket.name): 1.0} if is_alone else by_time
        self._assign_programs(programs, of_running)

        # Otherwise the reports are complete, and a sample might show a later call than the first.
        if self._pid and (self._is_shared or is_long or has_programs):
            seconds = sum(map(procfs.cpu_seconds, [self._pid, *programs]))
            # Ended calls have reported their time, but not that of programs that they have left.
            shares = of_running if is_alone and not has_older_programs else by_time
            self._unassigned.append(_Sample(now, seconds, procfs.memory(self._pid), shares))
            self._forget_lost_cpu(seconds)

        waits_for_report = self._is_shared and calls and not is_last
        self._assign_samples(now - _REPORT_DELAY if waits_for_report else now, of_running, is_long)
        self._publish_memory()

        for socket in by_time:
            self._usages.add_cpu(socket, 0.0)
        if not self._is_shared:
            self._doubt_threads()
        self._busy.clear()
        self._sampled_at = now
        self._rested_at = now + (time.thread_time() - began) / _CPU_SHARE

    def _doubt_threads(self) -> None:
        """Mark the time of further threads, which the call of another task may have left."""
        seconds = procfs.cpu_seconds_of_further_threads(self._pid)
        if seconds - self._thread_cpu < _CPU_ERROR:
            return

        if len(self._sockets) > 1:
            self._usages.add_doubt(self._sockets, seconds - self._thread_cpu)
        self._thread_cpu = seconds

    def _shares(self, now: float, calls: Sequence[ActiveCall]) -> Shares:
        """Return the parts of the tasks in the time since the last sample."""
        seconds = self._busy.copy()
        for call in calls:
            seconds[call.route.socket.name] += now - max(call.started, self._sampled_at)

        self._sockets.update(seconds)
        total = sum(seconds.values())
        return {name: own / total if total else 1 / len(seconds) for name, own in seconds.items()}

    def _assign_programs(self, sizes: Mapping[int, int], shares: Shares) -> None:
        self._programs = {pid: self._programs.get(pid) or Holdings() for pid in sizes}
        for pid, size in sizes.items():
            self._resize(self._programs[pid], size, shares)

    def _forget_lost_cpu(self, seconds: float) -> None:
        """Continue from a lower total: a program that has lost its parent takes its time along."""
        if seconds < self._assigned_cpu - _CPU_ERROR:
            self._assigned_cpu = seconds
            self._advances.clear()

    def _assign_samples(self, until: float, of_running: Shares, is_long: bool) -> None:
        """Assign what the samples up to a time show beyond the reports."""
        while self._unassigned and self._unassigned[0].at <= until:
            sample = self._unassigned.popleft()
            unreported = max(0.0, sample.cpu_seconds - self._assigned_cpu)
            for socket, share in sample.shares.items():
                self._assigned_cpu += unreported * share
                self._advances[socket] += unreported * share
                self._usages.add_cpu(socket, unreported * share, is_estimated=share < _MOST)

            if sample.memory and (self._is_shared or is_long):
                lasting = min(later.memory for later in (sample, *self._unassigned))
                size = max(0.0, lasting - self._reported.size)
                self._resize(self._unreported, size, of_running if is_long else sample.shares)

    def _resize(self, holdings: Holdings, size: float, shares: Shares) -> None:
        self._is_divided |= len(shares) > 1 and size - holdings.size >= _NOTABLE
        holdings.resize(size, shares)

    @property
    def _is_estimated(self) -> bool:
        return self._is_divided or (self._is_shared and len(self._sockets) > 1)

    def _publish_memory(self) -> None:
        held = defaultdict[str, float](float)
        for holdings in (self._reported, self._unreported, *self._programs.values()):
            for socket, size in holdings.by_socket.items():
                held[socket] += size
        self._usages.set_held(self, held, is_estimated=self._is_estimated)
