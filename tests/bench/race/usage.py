"""CPU time and memory of the processes that a part starts, also of those that end or detach."""

import ctypes
import resource
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import psutil

_PR_SET_CHILD_SUBREAPER = 36
_WINDOW = 1.0
"""Seconds in which the processes must rest."""
_AT_REST = 0.06
"""The part of a cpu below which they do."""


class Usage:
    """Covers the descendants of this process, except those of the children that it has already."""

    def __init__(self) -> None:
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
        self._servers = set(psutil.Process().children())
        self.of_commands = 0.0
        """CPU seconds of the commands so far."""

    @contextmanager
    def command(self) -> Iterator[None]:
        """Count the children that end in the block as commands."""
        before = _of_ended_children()
        yield
        self.of_commands += _of_ended_children() - before

    def cpu(self) -> float:
        """Return the CPU seconds so far, without those of commands."""
        seconds = _of_ended_children() - self.of_commands
        for process in self._processes():
            with suppress(psutil.NoSuchProcess):
                times = process.cpu_times()
                seconds += times.user + times.system + times.children_user + times.children_system
        return seconds

    def cpu_at_rest(self) -> float:
        """Wait until old processes have ended and new ones rest; then return `cpu`."""
        seconds = self.cpu()
        for _ in range(60):
            threading.Event().wait(_WINDOW)
            before = seconds
            seconds = self.cpu()
            if abs(seconds - before) < _AT_REST * _WINDOW:
                return seconds
        raise AssertionError("the processes did not come to rest")

    def megabytes(self) -> float:
        """Return the sum of the proportional set sizes."""
        size = 0
        for process in self._processes():
            with suppress(psutil.NoSuchProcess):
                size += process.memory_full_info().pss
        return size / 1e6

    def _processes(self) -> list[psutil.Process]:
        processes = []
        for child in set(psutil.Process().children()) - self._servers:
            with suppress(psutil.NoSuchProcess):
                processes += [child, *child.children(recursive=True)]
        return processes


def _of_ended_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime
