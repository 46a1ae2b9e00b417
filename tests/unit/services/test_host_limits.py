"""Which CPUs and how much memory a process in a container may use."""

import os
from pathlib import Path

import pytest

from flowctl.services.daemons.host_limits import memory_limit, usable_cores

GIB = 2**30
UNLIMITED = "9223372036854771712"


class Proc:
    """A process in control groups, as /proc and the mounted hierarchies show it."""

    def __init__(self, root: Path) -> None:
        self.root, self.proc = root, root / "proc"
        self.proc.mkdir()
        self.put("proc/cgroup", "")
        self.put("proc/mountinfo", "23 1 0:20 / /proc rw,relatime shared:5 - proc proc rw\n")

    def put(self, name: str, text: str) -> None:
        file = self.root / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def join(
        self, line: str, mounted: str = "/", kind: str = "cgroup2", options: str = "rw"
    ) -> None:
        with (self.proc / "cgroup").open("a") as file:
            file.write(f"{line}\n")
        place = self.root / (kind if kind == "cgroup2" else options.rpartition(",")[2])
        with (self.proc / "mountinfo").open("a") as file:
            file.write(f"32 23 0:29 {mounted} {place} rw shared:9 - {kind} {kind} {options}\n")


@pytest.fixture
def proc(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Proc:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _pid: set(range(16)))
    return Proc(tmp_path)


def test_without_limits_all_cpus_of_the_cpuset_count(proc: Proc) -> None:
    assert (usable_cores(proc.proc), memory_limit(proc.proc)) == (16, None)
    proc.join("0::/")
    assert (usable_cores(proc.proc), memory_limit(proc.proc)) == (16, None)
    assert usable_cores(proc.root / "missing") == 16


@pytest.mark.parametrize(
    ("quota", "concurrency"), [("max", 16), ("150000", 2), ("20000", 1), ("9900000", 16)]
)
def test_container_with_cgroup_v2(proc: Proc, quota: str, concurrency: int) -> None:
    proc.join("0::/")
    proc.put("cgroup2/cpu.max", f"{quota} 100000\n")
    proc.put("cgroup2/memory.max", f"{GIB}\n")
    assert (usable_cores(proc.proc), memory_limit(proc.proc)) == (concurrency, GIB)


def test_the_least_limit_of_all_groups_above_counts(proc: Proc) -> None:
    proc.join("0::/system.slice/flowctl.service/agent")
    proc.put("cgroup2/system.slice/memory.max", f"{2 * GIB}\n")
    proc.put("cgroup2/system.slice/cpu.max", "300000 100000\n")
    proc.put("cgroup2/system.slice/flowctl.service/memory.max", "max\n")
    proc.put("cgroup2/system.slice/flowctl.service/agent/memory.max", f"{4 * GIB}\n")
    proc.put("cgroup2/other.slice/memory.max", "1\n")
    assert (usable_cores(proc.proc), memory_limit(proc.proc)) == (3, 2 * GIB)


def test_container_with_cgroup_v1_mounts_only_its_own_group(proc: Proc) -> None:
    own = "/docker/5c1f"
    proc.join(f"4:memory:{own}", own, "cgroup", "rw,memory")
    proc.join(f"3:cpuacct,cpu:{own}", own, "cgroup", "rw,cpuacct,cpu")
    proc.join("0::/elsewhere", "/other")
    proc.put("memory/memory.limit_in_bytes", f"{GIB}\n")
    proc.put("cpu/cpu.cfs_quota_us", "400000\n")
    proc.put("cpu/cpu.cfs_period_us", "100000\n")
    assert (usable_cores(proc.proc), memory_limit(proc.proc)) == (4, GIB)


def test_cgroup_v1_without_limits(proc: Proc) -> None:
    proc.join("4:memory:/user", "/", "cgroup", "rw,memory")
    proc.join("3:cpu:/", "/", "cgroup", "rw,cpu")
    proc.put("memory/user/memory.limit_in_bytes", f"{UNLIMITED}\n")
    proc.put("cpu/cpu.cfs_quota_us", "-1\n")
    proc.put("cpu/cpu.cfs_period_us", "100000\n")
    assert (usable_cores(proc.proc), memory_limit(proc.proc)) == (16, int(UNLIMITED))
