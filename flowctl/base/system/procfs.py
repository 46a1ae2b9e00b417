"""The files below /proc that psutil does not read, or reads too slowly.

A comment in each function says why psutil does not serve. A process that has ended or is hidden
gives an empty result, not an error.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

SELF = Path("/proc/self")
# Positions in the result of `_stat_fields`.
_CPU_TIMES = slice(11, 15)
_OWN_CPU_TIMES = slice(11, 13)
_START_TIME = 19
_ARGUMENTS_START = 45
_ARGUMENTS_END = 46

if sys.platform == "win32":
    _TICKS_PER_SECOND = 1  # there is no /proc, so all times are 0
else:
    _TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


class Stat(NamedTuple):
    """The relatives and the start of a process."""

    pid: int
    parent: int
    group: int
    session: int
    started: int
    """Clock ticks after boot."""


class Mount(NamedTuple):
    """A mounted file system."""

    root: str
    """The folder of the file system that is mounted."""
    place: str
    kind: str
    options: frozenset[str]


def stat(pid: int) -> Stat | None:
    """Return the relatives and the start of a process; None if it has ended, even as a zombie."""
    # The start is stored to identify processes; that of psutil changes when the clock is set.
    fields = _stat_fields(pid)
    if not fields or fields[0] in b"ZX":
        return None
    parent, group, session = fields[1:4]
    return Stat(pid, int(parent), int(group), int(session), int(fields[_START_TIME]))


def process_table() -> Iterator[Stat]:
    """Yield the `stat` of every running process."""
    # Workers scan it between calls; with the environments, psutil takes three times as long.
    pids = map(int, filter(str.isdecimal, os.listdir("/proc")))  # noqa: PTH208 - see `_read`
    return filter(None, map(stat, pids))


def environment(pid: int) -> bytes:
    """Return the variables of a process as `NAME=VALUE`, each after a null byte."""
    # Part of the scan of `process_table`.
    return b"\0" + _read(f"/proc/{pid}/environ")


def exists(pid: int | str) -> bool:
    """Return whether a process exists, also as a zombie."""
    # Workers need it, and nothing of psutil, whose import would add to the start and memory of
    # each.
    return Path(f"/proc/{pid}").exists()


def children(pid: int) -> list[int]:
    """Return the child processes of a process."""
    # Read up to 50 times a second for a memory limit; psutil scans all processes for it.
    pids: list[int] = []
    with suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):  # noqa: PTH208 - see `_read`
            pids += map(int, _read(f"/proc/{pid}/task/{thread}/children").split())
    return pids


def cpu_seconds(pid: int) -> float:
    """Return the CPU time of a process, also a zombie, and of the children that it has reaped."""
    # Workers need it: see `exists`.
    return sum(map(int, _stat_fields(pid)[_CPU_TIMES])) / _TICKS_PER_SECOND


def cpu_seconds_of_further_threads(pid: int) -> float:
    """Return the CPU time of all threads of a process but the first, also of those that ended."""
    # Workers need it: see `exists`.
    first, whole = (
        sum(map(int, _stat_fields(path)[_OWN_CPU_TIMES])) for path in (f"{pid}/task/{pid}", pid)
    )
    return (whole - first) / _TICKS_PER_SECOND


def memory(pid: int, *, is_proportional: bool = False) -> int:
    """Return the bytes of anonymous and shared memory of a process.

    If `is_proportional`, which is slow, a page counts in equal parts for the processes that share
    it.
    """
    # psutil does not separate shared memory from cached files.
    if is_proportional:
        file = "smaps_rollup"
        names = (b"Pss_Anon:", b"Pss_Shmem:")
    else:
        file = "status"
        names = (b"RssAnon:", b"RssShmem:")
    lines = _read(f"/proc/{pid}/{file}").splitlines()
    return sum(int(line.split()[1]) << 10 for line in lines if line.startswith(names))


# psutil has no equivalent of the functions below: its mounts are only those of this process,
# without their roots.


def own_status(name: str) -> str:
    """Return a field of the status of this process, such as `CapEff` or `NoNewPrivs`."""
    fields = (line.partition(":") for line in _lines(SELF / "status"))
    return next((value.strip() for key, _, value in fields if key == name), "")


def own_mapped_ids(kind: str) -> list[range]:
    """Return the numbers of the kind `uid` or `gid` that the user namespace of this process has."""
    rows = (map(int, line.split()) for line in _lines(SELF / f"{kind}_map"))
    return [range(first, first + count) for first, _, count in rows]


def user_of(pid: int) -> int:
    """Return the effective user ID of a process; -1 if it is unknown."""
    lines = (line.split() for line in _lines(folder_of(pid) / "status"))
    return next((int(fields[2]) for fields in lines if fields[:1] == ["Uid:"]), -1)


@cache
def own_argument_space() -> tuple[int, int]:
    """Return the addresses at which the arguments of this process start and end.

    Raises:
        OSError: they cannot be read.
    """
    if fields := _stat_fields("self"):
        return int(fields[_ARGUMENTS_START]), int(fields[_ARGUMENTS_END])
    raise OSError("cannot read the addresses of the arguments of this process")


def folder_of(pid: int) -> Path:
    """Return the folder of a process, for `mounts` and `control_groups`."""
    return Path(f"/proc/{pid}")


def mounts(process: Path = SELF) -> Iterator[Mount]:
    """Yield the mounts that the process with this folder sees."""
    for line in _lines(process / "mountinfo"):
        fields, _, source = line.partition(" - ")
        root, place = fields.split(" ")[3:5]
        kind, _device, options = [*source.split(" "), "", ""][:3]
        yield Mount(root, place, kind, frozenset(options.split(",")))


def control_groups(process: Path = SELF) -> dict[str, str]:
    """Return the control groups of the process with this folder by controller; "" is version 2."""
    entries = (line.split(":", 2) for line in _lines(process / "cgroup"))
    return {name: group for _, names, group in entries for name in names.split(",")}


def set_oom_adjustment(pid: int, adjustment: int) -> None:
    """Set how much earlier than others the kernel kills a process for memory, if permitted."""
    with suppress(OSError):
        Path(f"/proc/{pid}/oom_score_adj").write_text(str(adjustment))


def has_emulators() -> bool:
    """Return whether the kernel runs programs of other processors with QEMU."""
    return any(Path("/proc/sys/fs/binfmt_misc").glob("qemu-*"))


def _stat_fields(pid: int | str) -> list[bytes]:
    """Return the fields of `/proc/PID/stat` after the name; the first is the state."""
    # The name in parentheses may contain anything, also spaces and parentheses.
    return _read(f"/proc/{pid}/stat").rpartition(b")")[2].split()


def _lines(file: Path) -> list[str]:
    return [os.fsdecode(line) for line in _read(file).splitlines()]


def _read(file: str | Path) -> bytes:
    """Return the content of a file, or nothing; `pathlib` would double the time of a scan."""
    try:
        with open(file, "rb", buffering=0) as stream:  # noqa: PTH123
            return stream.readall()
    except OSError:
        return b""
