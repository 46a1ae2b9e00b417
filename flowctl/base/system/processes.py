"""Programs and arguments of processes, from psutil; `procfs` reads what psutil cannot.

psutil is imported at first use, so that workers and commands start without it.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import suppress

lazy import psutil


def arguments(pid: int) -> list[str]:
    """Return the non-empty arguments of a process.

    There are none if it has ended, is hidden, or has just started.
    """
    try:
        return [word for word in psutil.Process(pid).cmdline() if word]
    except psutil.Error, OSError:
        return []


def command_lines() -> Iterator[tuple[int, list[str]]]:
    """Yield the pid and the `arguments` of every process."""
    return ((pid, arguments(pid)) for pid in psutil.pids())


def allowed_cores() -> int:
    """Return the number of CPUs on which this process may run."""
    if sys.platform == "linux":
        count = len(os.sched_getaffinity(0))
    else:
        count = os.cpu_count() or 1
    return count


def own_program() -> str:
    """Return the path of the program of this process, even if the file was replaced since."""
    return psutil.Process().exe()


def own_mapped_files() -> list[str]:
    """Return the paths of the files that this process has mapped, even if since replaced."""
    return [region.path for region in psutil.Process().memory_maps()]


def kill_tree(pid: int, argument: str) -> None:
    """Kill a process and its descendants, if one of its arguments begins with this text."""
    with suppress(psutil.Error):
        first = psutil.Process(pid)
        if any(word.startswith(argument) for word in first.cmdline()):
            for process in (first, *first.children(recursive=True)):
                with suppress(psutil.NoSuchProcess):
                    process.kill()
