"""CPUs and memory that this process may use, which in a container are fewer than those of the host.

The limits of a control group also apply to the groups in it, so all groups up to the root count.
"""

from __future__ import annotations

import math
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import NamedTuple

_PROC = Path("/proc/self")


class _Mount(NamedTuple):
    """A mounted hierarchy of control groups."""

    root: str
    """The group that is mounted."""
    place: Path
    controllers: frozenset[str]
    """Empty for version 2, which has all controllers in one hierarchy."""


def usable_cpus(proc: Path = _PROC) -> int:
    """Return the number of CPUs that this process may use, rounded up."""
    quotas = [_quota(_words(group / "cpu.max")) for group in _groups(proc, "")]
    for group in _groups(proc, "cpu"):
        files = group / "cpu.cfs_quota_us", group / "cpu.cfs_period_us"
        quotas.append(_quota([word for file in files for word in _words(file)]))
    return max(1, math.ceil(min([len(os.sched_getaffinity(0)), *quotas])))


def memory_limit(proc: Path = _PROC) -> int | None:
    """Return the bytes that the control groups of this process may use; None without a limit."""
    files = [
        *(group / "memory.max" for group in _groups(proc, "")),
        *(group / "memory.limit_in_bytes" for group in _groups(proc, "memory")),
    ]
    limits = [int(word) for file in files for word in _words(file) if word.isdecimal()]
    return min(limits, default=None)


def _quota(words: list[str]) -> float:
    """Return the CPUs of a group from its quota and period, both in microseconds."""
    if len(words) != 2 or not all(word.isdecimal() for word in words):
        return math.inf  # "max", or -1 in version 1
    quota, period = map(int, words)
    return quota / period


def _words(file: Path) -> list[str]:
    with suppress(OSError):
        return file.read_text().split()
    return []


def _groups(proc: Path, controller: str) -> Iterator[Path]:
    """Yield the folders of the control group of this process and of those that contain it.

    An empty `controller` means version 2.
    """
    for line in _lines(proc / "cgroup"):
        _number, controllers, own = line.split(":", 2)
        if controller not in controllers.split(","):
            continue
        for mount in _mounts(proc):
            if controller in (mount.controllers or {""}):
                yield from _path(mount, own)


def _path(mount: _Mount, own: str) -> Iterator[Path]:
    inner = PurePosixPath(own)
    # A container often mounts its own group only, while its path is that on the host.
    is_inside = inner.is_relative_to(mount.root) and ".." not in inner.parts
    folder = mount.place / inner.relative_to(mount.root) if is_inside else mount.place
    yield folder
    while folder != mount.place:
        folder = folder.parent
        yield folder


def _mounts(proc: Path) -> Iterator[_Mount]:
    for line in _lines(proc / "mountinfo"):
        fields, _, source = line.partition(" - ")
        kind, _device, options = [*source.split(" "), "", "", ""][:3]
        if kind in ("cgroup", "cgroup2"):
            _id, _parent, _number, root, place = fields.split(" ")[:5]
            controllers = frozenset(options.split(",")) if kind == "cgroup" else frozenset[str]()
            yield _Mount(root, Path(place), controllers)


def _lines(file: Path) -> list[str]:
    with suppress(OSError):
        return file.read_text().splitlines()
    return []
