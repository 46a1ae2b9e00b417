"""CPUs and memory that this process may use, which in a container are fewer than those of the host.

The limits of a control group also apply to the groups in it, so all groups up to the root count.
"""

import math
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath

from flowctl.base.system import procfs
from flowctl.base.system.processes import allowed_cores


def usable_cores(proc: Path = procfs.SELF) -> int:
    """Return the number of CPUs that this process may use, rounded up."""
    return max(1, math.ceil(core_limit(proc)))


def core_limit(proc: Path = procfs.SELF) -> float:
    """Return the CPU seconds per second that this process may use."""
    quotas = [_quota(_read_fields(group / "cpu.max")) for group in _groups(proc, "")]
    for group in _groups(proc, "cpu"):
        files = group / "cpu.cfs_quota_us", group / "cpu.cfs_period_us"
        quotas.append(_quota([word for file in files for word in _read_fields(file)]))
    return float(min([allowed_cores(), *quotas]))


def memory_limit(proc: Path = procfs.SELF) -> int | None:
    """Return the bytes that the control groups of this process may use; None without a limit."""
    files = [
        *(group / "memory.max" for group in _groups(proc, "")),
        *(group / "memory.limit_in_bytes" for group in _groups(proc, "memory")),
    ]
    limits = [int(word) for file in files for word in _read_fields(file) if word.isdecimal()]
    return min(limits, default=None)


def _quota(words: list[str]) -> float:
    """Return the CPUs of a group from its quota and period, both in microseconds."""
    if len(words) != 2 or not all(word.isdecimal() for word in words):
        return math.inf  # "max", or -1 in version 1
    quota, period = map(int, words)
    return quota / period


def _read_fields(file: Path) -> list[str]:
    with suppress(OSError):
        return file.read_text().split()
    return []


def _groups(proc: Path, controller: str) -> Iterator[Path]:
    """Yield the folders of the control group of this process and of those that contain it.

    An empty `controller` means version 2.
    """
    if (group := procfs.control_groups(proc).get(controller)) is None:
        return
    for mount in procfs.mounts(proc):
        is_version_1 = mount.kind == "cgroup" and controller in mount.options
        if is_version_1 if controller else mount.kind == "cgroup2":
            yield from _path(mount, group)


def _path(mount: procfs.Mount, group: str) -> Iterator[Path]:
    """Yield the folder of a control group in a mount, then its parents up to the mount point."""
    inner = PurePosixPath(group)
    top = Path(mount.place)
    # A container often mounts its own group only, while its path is that on the host.
    is_inside = inner.is_relative_to(mount.root) and ".." not in inner.parts
    folder = top / inner.relative_to(mount.root) if is_inside else top
    yield folder
    while folder != top:
        folder = folder.parent
        yield folder
