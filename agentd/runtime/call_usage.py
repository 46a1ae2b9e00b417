"""Measures the CPU time and memory that each task uses in this process, and reports them.

Only this process knows when one short call ends and the next begins. To spare short calls, the
counters of the kernel are read only when the task changes, after a long call, and otherwise
seldom; the memory only after page faults. The worker adds what it sees from outside, such as
programs that still run (`worker/executors/usage_meter.py`).

The head of a USAGE frame has four numbers for each socket, all since the previous frame: the CPU
seconds, the bytes by which the memory has grown, the highest growth in between, and 1 if that is
an estimate. An empty head tells the worker that a call has started programs, which may still run.
"""

from __future__ import annotations

import mmap
import os
from _thread import allocate_lock
from collections.abc import Iterator
from contextlib import contextmanager
from time import perf_counter

from . import system
from .process import huge_page_faults, present_peak, private_memory, take_excess_memory
from .values import encode
from .wire import USAGE, Wire

LONG_WORK = 0.002
"""Seconds from which a call is measured at its end."""
READ_INTERVAL = 0.05
"""Seconds between two readings during shorter calls of one task."""
_SHORTEST_PROGRAM = 0.0003
"""Seconds within which no program is started and ends."""
_PEAK_FAULTS = 128
"""Page faults from which the peak is read; fewer and large pages take `LONG_WORK`."""
_REPORTED_SECONDS = 0.02
_REPORTED_BYTES = 1 << 20
_REPORT_INTERVAL = 2.0
"""A frame is sent after so much CPU time or memory, or else after so many seconds."""
_HUGE_PAGE = mmap.PAGESIZE // 8 * mmap.PAGESIZE
_HUGE_PAGES_INTERVAL = 0.5


class FaultBound:
    """Takes mapped files out of a peak, in which the kernel includes them.

    A fault gives a process one page of its own, but many pages of a file. Only a huge page is
    larger, and the kernel counts these for the whole host.
    """

    def __init__(self) -> None:
        self._huge_pages = huge_page_faults()
        self._due = 0.0

    def begin(self) -> None:
        """Leave out the huge pages that other processes have got before this call."""
        if (now := perf_counter()) >= self._due:
            self._due = now + _HUGE_PAGES_INTERVAL
            self._huge_pages = huge_page_faults()

    def limit(self, size: int, faults: int) -> int:
        """Return as much of `size` bytes as these page faults can have allocated."""
        small = faults * mmap.PAGESIZE
        if size <= small:
            return size

        huge_pages = huge_page_faults()
        if huge_pages is None or self._huge_pages is None:
            return size
        return min(size, small + (huge_pages - self._huge_pages) * _HUGE_PAGE)


class Tally:
    """What the tasks have used since the last frame; any thread may add to it."""

    def __init__(self, wire: Wire, *, is_shared: bool) -> None:
        self._wire = wire
        self._is_shared = is_shared
        self.lock = allocate_lock()
        """Held for `add` if several threads measure."""
        self._used: dict[str, list[float]] = {}
        self._seconds = 0.0
        self._due = 0.0
        self._has_grown = False
        """What a call has added may be freed after its end, and that causes no page fault."""
        self._memory = private_memory()
        self.bound = FaultBound()
        take_excess_memory()

    def add(self, socket: str, seconds: float, faults: int, program_bytes: int = 0) -> None:
        """Add what a task has just used; `program_bytes` is the peak of a program that it ran."""
        used = self._used.get(socket) or self._used.setdefault(socket, [0.0, 0, 0, 0])
        used[0] += seconds
        self._seconds += seconds

        if faults or self._has_grown or program_bytes:
            growth, peak = self._read_memory(seconds, faults)
            used[2] = max(used[2], used[1] + peak, used[1] + program_bytes)
            used[1] += growth
            if max(used[2], -used[1]) >= _REPORTED_BYTES:
                self._due = 0.0

        if self._seconds >= _REPORTED_SECONDS or perf_counter() >= self._due:
            self.send()

    def add_estimated_program(self, socket: str, size: int) -> None:
        """Add the peak of a program that could only be estimated."""
        self._used.setdefault(socket, [0.0, 0, 0, 0])[3] = 1
        self._due = 0.0
        self.add(socket, 0.0, 0, size)

    def _read_memory(self, seconds: float, faults: int) -> tuple[int, int]:
        """Return the growth since the last reading, and the highest growth in between."""
        growth = peak = private_memory() - self._memory
        if faults >= _PEAK_FAULTS or (faults and seconds >= LONG_WORK):
            peak += self.bound.limit(take_excess_memory(), faults)

        if self._is_shared:  # more than the pages that this thread has touched is of other threads
            growth = min(growth, faults * mmap.PAGESIZE)
            peak = min(peak, faults * mmap.PAGESIZE)

        self._memory += growth
        self._has_grown = growth > 0
        return growth, peak

    def show_programs(self) -> None:
        """Tell the worker to look for programs."""
        self._wire.send(USAGE, encode({}))

    def send(self) -> None:
        """Send what was added, if anything."""
        if self._used:
            self._wire.send(USAGE, encode(self._used))
        self._used = {}
        self._seconds = 0.0
        self._due = perf_counter() + _REPORT_INTERVAL


class ProcessMeter:
    """Measures an executor that runs one call at a time, with its threads and ended programs."""

    is_on = False

    @contextmanager
    def measuring(self, wire: Wire) -> Iterator[None]:
        """Measure the calls of this block, and report the rest at its end."""
        self._tally = Tally(wire, is_shared=False)
        self._socket = ""
        self._read_at = perf_counter()
        self._seconds = 0.0
        self._faults = 0
        self._programs = system.resource.getrusage(system.resource.RUSAGE_CHILDREN)
        self.is_on = True

        yield

        self._read(perf_counter())
        self._tally.send()

    def begin(self, socket: str) -> None:
        """Count for the task of a socket from now on."""
        if socket != self._socket:
            self._read(perf_counter())
            self._socket = socket
        self._tally.bound.begin()

    def end(self, started: float, duration: float) -> None:
        """Count a call that has ended, unless that can wait."""
        if duration >= LONG_WORK or started - self._read_at >= READ_INTERVAL:
            self._read(started + duration)

    def _read(self, now: float) -> None:
        resource = system.resource
        own = resource.getrusage(resource.RUSAGE_SELF)
        total = own.ru_utime + own.ru_stime
        seconds = total - self._seconds
        faults = own.ru_minflt - self._faults
        self._seconds = total
        self._faults += faults

        program_bytes = 0
        if now - self._read_at >= _SHORTEST_PROGRAM:
            before = self._programs
            self._programs = programs = resource.getrusage(resource.RUSAGE_CHILDREN)
            seconds += programs.ru_utime + programs.ru_stime - before.ru_utime - before.ru_stime
            # A program that has ended may have left others.
            if programs.ru_minflt > before.ru_minflt or _has_children():
                self._tally.show_programs()

            # The kernel keeps only the largest peak, which may include the pages of this process.
            if programs.ru_maxrss > before.ru_maxrss:
                largest = max(0, (programs.ru_maxrss << 10) - present_peak())
                touched = programs.ru_minflt - before.ru_minflt
                program_bytes = self._tally.bound.limit(largest, touched)
            elif programs.ru_minflt > before.ru_minflt and self._socket:
                touched = (programs.ru_minflt - before.ru_minflt) * mmap.PAGESIZE
                largest = max(0, (programs.ru_maxrss << 10) - present_peak())
                self._tally.add_estimated_program(self._socket, min(touched, largest))

        self._read_at = now
        if self._socket:
            self._tally.add(self._socket, seconds, faults, program_bytes)


def _has_children() -> bool:
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True


meter = ProcessMeter()
