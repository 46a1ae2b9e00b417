"""Executors whose memory the kernel limits; a folder stands for the control groups."""

import os
import signal
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from agentd.machine.exit_reasons import describe_signal
from agentd.worker.executors import cgroups
from agentd.worker.executors.memory import MemoryMonitor
from tests.support import executor_harness
from tests.support.flows import item, route

MIB = 1 << 20
LIMIT = "256 MiB of memory in use, the limit (`memory`) is 256 MiB"
OWN_LIMIT = "low 0\nhigh 0\nmax 40\noom 1\noom_kill 2\noom_group_kill 1\n"
WHOLE_HOST = "low 0\nhigh 0\nmax 0\noom 0\noom_kill 1\noom_group_kill 1\n"


class Stand(executor_harness.Stand):
    code = "import time\ndef rows(seconds): time.sleep(seconds)"
    memory = 256 * MIB


def _end_by_kernel(parent: Path, pid: int, events: str) -> None:
    (parent / f"executor-{pid}" / "memory.events").write_text(events)
    os.kill(pid, signal.SIGKILL)


@pytest.fixture
def parent(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "unit"
    folder.mkdir()
    monkeypatch.setattr(cgroups, "_delegated_group", lambda: folder)
    (folder / "cgroup.subtree_control").write_text("memory\n")
    return folder


@pytest.mark.slow
@pytest.mark.parametrize(
    ("events", "kind", "message"),
    [
        (OWN_LIMIT, "MemoryError", LIMIT),
        (WHOLE_HOST, "killed", f"the executor was ended by {describe_signal(signal.SIGKILL)}"),
    ],
)
def test_call_reports_why_the_kernel_killed_its_executor(
    tmp_path: Path, parent: Path, events: str, kind: str, message: str
) -> None:
    stand = Stand(tmp_path, 2)
    first, second = stand.crew.pool
    stand.give([item(route(), call_id="a", body=b"60")])
    (busy,) = [entry for entry in (first, second) if entry.calls]
    _end_by_kernel(parent, busy.process.pid, events)
    stand.turn_until(lambda: stand.ended)
    ((_, outcome),) = stand.ended
    others = stand.crew.pool.serving_executors()
    stand.crew.close()
    assert outcome.failure is not None
    assert (outcome.failure.type, outcome.failure.message) == (kind, message)
    assert others == [executor for executor in (first, second) if executor is not busy]


def test_code_that_reaches_the_limit_when_it_is_loaded_is_refused(
    tmp_path: Path, parent: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    end = f"""
import os
with open(f"{parent}/executor-{{os.getpid()}}/memory.events", "w") as file:
    file.write({OWN_LIMIT!r})
os.kill(os.getpid(), {int(signal.SIGKILL)})
"""
    monkeypatch.setattr(Stand, "code", end)
    stand = Stand(tmp_path)
    stand.crew.close()
    assert stand.broken == [f"the code cannot be loaded: {LIMIT}"]


def test_a_group_has_the_limit_and_the_process(parent: Path) -> None:
    group = cgroups.MemoryGroup(parent, os.getpid(), 200 * MIB)
    folder = parent / f"executor-{os.getpid()}"
    assert {file.name: file.read_text() for file in folder.iterdir()} == {
        "memory.max": str(200 * MIB),
        "memory.swap.max": "0",
        "memory.oom.group": "1",
        "cgroup.procs": str(os.getpid()),
    }
    (folder / "memory.stat").write_text("anon 500\nfile 90000\nkernel 7\nshmem 20\nanon_thp 9\n")
    assert group.used_bytes() == 520


def test_only_the_agent_enables_the_controller(parent: Path) -> None:
    controllers = parent / "cgroup.subtree_control"
    controllers.write_text("")
    assert (cgroups.limit_memory(os.getpid(), MIB), controllers.read_text()) == (None, "")
    cgroups.enable_memory_limits()
    assert controllers.read_text() == "+memory"


def test_the_limit_holds_after_a_restart_of_the_agent_has_reset_the_group(parent: Path) -> None:
    monitor = MemoryMonitor(SimpleNamespace(pid=os.getpid()), MIB)
    folder = parent / f"executor-{os.getpid()}"
    assert not monitor.is_over(0.0)
    (folder / "memory.max").write_text("max\n")
    (folder / "memory.stat").write_text("anon 0\n")
    assert [monitor.is_over(1.0), monitor.is_over(2.0)] == [True, True]
    assert (folder / "memory.max").read_text() == str(MIB)


def test_groups_are_removed_when_their_executors_have_ended(tmp_path: Path) -> None:
    ended = subprocess.Popen([sys.executable, "-c", ""])
    ended.wait()
    kept = {"agent", f"executor-{os.getpid()}"}
    for name in (*kept, f"executor-{ended.pid}"):
        (tmp_path / name).mkdir()
    cgroups.remove_unused(tmp_path)
    assert {folder.name for folder in tmp_path.iterdir()} == kept


def test_where_systemd_delegates_no_group_there_is_none(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cgroups, "_ROOT", "/nowhere")
    assert cgroups.limit_memory(os.getpid(), MIB) is None
