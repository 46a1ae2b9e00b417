"""The memory of real processes: children count, and pages that forks share count once."""

import os
import subprocess
import sys
from collections.abc import Iterator
from typing import IO, NamedTuple

import pytest

from agentd.host.process_memory import FamilyMeter, tree_usage
from agentd.host.resources import UsageMeter
from tests.support.forked_pool import Start, start

__all__ = ["start"]

MIB = 1 << 20
# After a line of input, the last of three forks writes to the 40 MiB that all share.
PROGRAM = """
import os, sys
data = bytearray(b"x") * (40 << 20)
for _ in range(3):
    if os.fork():
        os.wait()
        os._exit(0)
print(os.getpid(), flush=True)
for _ in sys.stdin:
    data[::4096] = bytes(len(data) // 4096)
    print(flush=True)
"""


class Family(NamedTuple):
    first: int
    last: int
    stdin: IO[str]
    stdout: IO[str]


@pytest.fixture
def family() -> Iterator[Family]:
    command = [sys.executable, "-S", "-c", PROGRAM]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as first:
        yield Family(first.pid, int(first.stdout.readline()), first.stdin, first.stdout)


@pytest.mark.slow
def test_shared_pages_count_once_until_a_fork_writes_to_them(family: Family) -> None:
    meter = FamilyMeter()
    shared = meter.measure([family.first], now=0.0)[family.first]
    assert 40 * MIB < shared < 60 * MIB
    assert tree_usage(family.first, 100 * MIB, now=0.0) == pytest.approx(shared, abs=MIB)

    print(file=family.stdin, flush=True)
    family.stdout.readline()
    written = meter.measure([family.first], now=15.0)[family.first]
    assert written == pytest.approx(shared + 40 * MIB, abs=3 * MIB)


def test_an_executor_among_the_descendants_of_its_worker_counts_once(family: Family) -> None:
    usage = UsageMeter().measure([family.first, family.last])
    assert 40 * MIB < usage.memory < 60 * MIB
    assert usage.memory_by_pid[family.last] == pytest.approx(usage.memory / 4, abs=2 * MIB)
    assert usage.executor_memory == pytest.approx(usage.memory * 3 / 4, abs=2 * MIB)


ORPHAN = """
import subprocess, sys
def leave(form):
    code = "import time; data = b'x' * (60 << 20); print(flush=True); time.sleep(600)"
    command = form.format(f'{sys.executable} -S -c "{code}"')
    shell = subprocess.Popen(command, shell=True, stdout=subprocess.PIPE)
    shell.stdout.readline()
    return shell.wait()
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("form", "settings"),
    [
        ("env -i {} &", {"fork_executors": False}),
        ("setsid -f {}", {"fork_executors": True}),
        ("setsid -f {}", {"fork_executors": False, "calls_per_executor": 2}),
    ],
)
def test_a_program_without_parent_counts_for_its_executor(
    start: Start, form: str, settings: dict[str, object]
) -> None:
    stand = start(2 * settings.get("calls_per_executor", 1), ORPHAN, **settings)
    owner = stand.results(f"leave({form!r})")[0]["pid"]
    pids = [executor.process.pid for executor in stand.crew.pool]

    shown = FamilyMeter().measure([os.getpid(), *pids], now=0.0)
    limited = {pid: tree_usage(pid, 1000 * MIB, now=float(owner)) for pid in pids}

    assert len(pids) > 1
    assert [pid for pid in pids if shown[pid] > 60 * MIB] == [owner]
    assert [pid for pid in pids if limited[pid] > 60 * MIB] == [owner]
    assert tree_usage(owner, 50 * MIB, now=float(owner)) == pytest.approx(shown[owner], abs=MIB)


def test_an_executor_that_is_no_descendant_counts_as_in_a_container(family: Family) -> None:
    usage = UsageMeter().measure([family.last, family.first])
    assert 40 * MIB < usage.memory < 60 * MIB
