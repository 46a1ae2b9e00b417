"""Real executors, and samples of them, assign CPU time and memory to the task that uses them."""

from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.executors import usage_meter
from agentd.worker.executors.task_usage import KEPT, PEAK_PERIOD, TaskUsages
from agentd.worker.executors.usage_meter import Holdings
from agentd.worker.status_report import snapshot
from flowctl.base.clock import SystemClock
from flowctl.model.cluster.fleet import TaskUsage
from tests.support.executor_harness import Stand
from tests.support.flows import item, plug, route

MIB = 1 << 20
CODE = """
import asyncio, mmap, os, subprocess, sys, threading, time
kept = []
def burn(seconds):
    end = time.thread_time() + seconds
    while time.thread_time() < end: pass
def rows(value): pass
def leak(value): kept.append(b"x" * (200 << 10))
def spike(value): len(b"x" * (60 << 20))
def smaller_spike(value): len(b"x" * (30 << 20))
def search(value):
    with open("index", "rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as index:
        index.find(b"tea")
def huge_spike(value):
    with mmap.mmap(-1, 60 << 20, flags=mmap.MAP_PRIVATE) as pages:
        pages.madvise(mmap.MADV_HUGEPAGE)
        pages[::4096] = b"x" * (15 << 10)
def compute(value): burn(0.3)
async def compute_async(value): await asyncio.gather(step(), asyncio.to_thread(burn, 0.15))
async def step(): burn(0.15)
def sleep(value): time.sleep(600)
async def sleep_async(value): await asyncio.sleep(600)
def hold(value):
    held = b"x" * (60 << 20)
    burn(0.3)
    time.sleep(600)
def crash(value):
    burn(0.3)
    os.kill(os.getpid(), 9)
PROGRAM = "import time\\nheld = b'x' * (80 << 20)\\nwhile time.process_time() < 0.3: pass\\n"
def program(value): subprocess.run([sys.executable, "-c", PROGRAM], check=True)
def short_program(value): subprocess.run([sys.executable, "-c", "b'x' * (40 << 20)"], check=True)
def leave_thread(value): threading.Thread(target=burn, args=(0.5,), daemon=True).start()
def leave_program(value):
    code = PROGRAM + "print(flush=True)\\ntime.sleep(600)"
    kept.append(subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE))
    kept[-1].stdout.readline()
def nap(value): time.sleep(1.5)
def lasting_program(value): subprocess.run([sys.executable, "-c", PROGRAM + "time.sleep(600)"])
"""


class Measured(Stand):
    code = CODE
    reports_usage = True
    clock_type = SystemClock
    _ids = count()

    def start(self, *tasks: str) -> list[ActiveCall]:
        routes = {task: route(inbound=plug("other.rows", f"parse.{task}")) for task in set(tasks)}
        calls = [item(routes[task], call_id=f"call{next(self._ids)}") for task in tasks]
        self.give(calls)
        return calls

    def run(self, *tasks: str) -> None:
        ended = len(self.ended) + len(tasks)
        self.start(*tasks)
        self.wait_for(lambda: len(self.ended) == ended)

    def wait_for(self, condition: Callable[[], object]) -> None:
        def maintain() -> object:
            self.crew.maintain(0)
            return condition()

        self.turn_until(maintain)

    def usage(self, task: str) -> TaskUsage:
        report = self.callbacks.usages.report(self.clock.monotonic())
        unused = TaskUsage(socket=f"parse.{task}")
        return next((usage for usage in report if usage.socket == unused.socket), unused)


Start = Callable[..., Measured]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    stands: list[Measured] = []

    def start_stand(**options: int) -> Measured:
        stands.append(type("Stand", (Measured,), options)(tmp_path))
        return stands[-1]

    yield start_stand
    for stand in stands:
        stand.crew.close()


@pytest.mark.slow
@pytest.mark.parametrize("calls", [1, 4])
def test_a_leak_counts_for_its_task_and_not_for_those_between_its_calls(
    start: Start, calls: int
) -> None:
    stand = start(calls_per_executor=calls)
    for _ in range(100):
        stand.run("leak", "rows", "leak", "rows")

    assert stand.usage("leak").memory == pytest.approx(39 * MIB, abs=4 * MIB)
    assert stand.usage("rows").peak_memory <= 2 * MIB
    assert stand.usage("leak").is_memory_estimated == (calls > 1)

    stand.stop()
    assert stand.usage("leak").memory == 0
    assert stand.usage("leak").peak_memory >= 35 * MIB


@pytest.mark.slow
def test_a_mapped_file_is_no_memory_of_a_task_but_huge_pages_are(
    start: Start, tmp_path: Path
) -> None:
    (tmp_path / "index").write_bytes(bytes(100 * MIB))
    stand = start()
    stand.run("search")
    stand.run("huge_spike")
    stand.stop()

    assert stand.usage("search").peak_memory < 40 * MIB
    assert stand.usage("huge_spike").peak_memory == pytest.approx(60 * MIB, abs=3 * MIB)


@pytest.mark.slow
def test_each_task_has_its_own_peak_and_cpu_time_with_ended_programs(start: Start) -> None:
    stand = start()
    for task in ("spike", "smaller_spike", "compute", "program", "rows"):
        stand.run(task)
    stand.stop()

    assert stand.usage("spike").peak_memory == pytest.approx(60 * MIB, abs=2 * MIB)
    assert stand.usage("smaller_spike").peak_memory == pytest.approx(30 * MIB, abs=2 * MIB)
    assert stand.usage("compute").cpu_seconds == pytest.approx(0.3, abs=0.05)
    assert stand.usage("program").cpu_seconds == pytest.approx(0.35, abs=0.1)
    assert stand.usage("program").peak_memory == pytest.approx(80 * MIB, abs=20 * MIB)
    assert stand.usage("rows").cpu_seconds < 0.03
    assert stand.usage("rows").peak_memory == 0
    assert not stand.usage("program").is_memory_estimated
    assert not stand.usage("compute").estimated_cpu_seconds


@pytest.mark.slow
def test_the_peak_of_a_program_after_a_larger_one_is_an_estimate(start: Start) -> None:
    stand = start()
    for task in ("program", "short_program", "rows"):
        stand.run(task)
    stand.stop()

    assert stand.usage("short_program").is_memory_estimated
    assert 0 < stand.usage("short_program").peak_memory < 60 * MIB
    assert not stand.usage("rows").is_memory_estimated


@pytest.mark.slow
def test_the_time_of_a_thread_that_outlasts_its_call_is_an_estimate(start: Start) -> None:
    stand = start()
    stand.run("leave_thread")
    stand.run("nap")
    stand.stop()

    for task in ("leave_thread", "nap"):
        used = stand.usage(task)
        assert used.estimated_cpu_seconds > used.cpu_seconds / 2


@pytest.mark.slow
@pytest.mark.parametrize("task", ["hold", "lasting_program"])
def test_a_call_counts_while_it_runs_and_once_after_it_is_killed(start: Start, task: str) -> None:
    stand = start()
    stand.start(task)
    stand.wait_for(lambda: stand.usage(task).cpu_seconds >= 0.27)
    assert stand.usage(task).memory >= 58 * MIB

    next(iter(stand.crew.pool)).process.kill()
    stand.wait_for(lambda: stand.ended)
    assert stand.usage(task).cpu_seconds == pytest.approx(0.4, abs=0.15)
    assert stand.usage(task).memory == 0
    assert not stand.usage(task).is_memory_estimated


@pytest.mark.slow
def test_a_call_counts_that_crashes_or_exceeds_its_limit_between_two_samples(start: Start) -> None:
    stand = start(memory=50 * MIB)
    stand.start("crash")
    stand.turn_until(lambda: stand.ended and len(stand.ready) == 2)
    assert stand.usage("crash").cpu_seconds == pytest.approx(0.3, abs=0.05)

    stand.start("hold")
    stand.turn_until(lambda: stand.crew.supervise() and len(stand.ended) == 2)
    assert stand.usage("hold").peak_memory >= 25 * MIB


@pytest.mark.slow
def test_threads_and_coroutines_that_only_wait_get_nothing_of_their_neighbours(
    start: Start,
) -> None:
    stand = start(calls_per_executor=8)
    stand.start("sleep", "sleep_async", "hold")
    stand.run("compute", "compute_async")
    stand.wait_for(lambda: stand.usage("hold").cpu_seconds >= 0.3)
    next(iter(stand.crew.pool)).process.kill()

    for task in ("compute", "compute_async"):
        assert stand.usage(task).cpu_seconds == pytest.approx(0.33, abs=0.06)
    assert stand.usage("hold").peak_memory == pytest.approx(60 * MIB, abs=5 * MIB)
    for task in ("sleep", "sleep_async"):
        assert stand.usage(task).cpu_seconds < 0.05
        assert stand.usage(task).peak_memory <= 2 * MIB


@pytest.mark.slow
def test_a_program_in_a_shared_executor_is_divided_as_an_estimate(start: Start) -> None:
    stand = start(calls_per_executor=8)
    stand.start("sleep", "lasting_program")
    stand.wait_for(lambda: stand.usage("lasting_program").estimated_cpu_seconds >= 0.1)
    assert stand.usage("lasting_program").is_memory_estimated


def test_each_executor_is_reported_with_its_oldest_call(start: Start) -> None:
    stand = start(calls_per_executor=3)

    def reported() -> tuple[object, ...]:
        (executor,) = snapshot(stand.crew.pool, None, 0.0, is_draining=False).executors
        return executor.pid, executor.state, executor.calls, executor.call_id, executor.started_at

    pid = stand.ready[0]["pid"]
    assert reported() == (pid, "idle", 0, "", None)
    first, _ = stand.start("sleep", "sleep_async")
    assert reported() == (pid, "busy", 2, first.message.id, first.started_at)


def test_memory_that_another_task_frees_is_taken_from_those_that_hold_it() -> None:
    holdings = Holdings(100)
    holdings.resize(160, {"large": 1.0})
    holdings.resize(180, {"small": 1.0})
    holdings.resize(140, {"collector": 1.0})
    assert holdings.by_socket == {"large": 30, "small": 10, "collector": 0}


def test_a_peak_and_then_an_unused_task_leave_the_report_but_held_memory_stays() -> None:
    usages = TaskUsages()
    usages.report(0)
    usages.add_peak("spike", 9 * MIB, is_estimated=False)
    usages.set_held("executor", {"leak": 5 * MIB}, is_estimated=False)

    def peaks(now: float) -> dict[str, int]:
        return {task.socket: task.peak_memory // MIB for task in usages.report(now)}

    assert peaks(PEAK_PERIOD) == {"leak": 5, "spike": 9}
    assert peaks(2 * PEAK_PERIOD) == {"leak": 5, "spike": 0}
    assert peaks(2 * KEPT) == {"leak": 5}


@pytest.mark.slow
def test_ordinary_calls_are_not_sampled_but_a_program_that_one_leaves_is_found(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    stand = start()
    stand.run("rows")
    samples = []
    search = usage_meter.descendant_usage
    monkeypatch.setattr(usage_meter, "descendant_usage", lambda *a: samples.append(a) or search(*a))
    stand.run("compute")
    assert samples == []

    stand.start("leave_program")
    stand.turn_until(lambda: len(stand.ended) == 3)  # without the samples of ticks
    assert stand.usage("leave_program").memory >= 70 * MIB
