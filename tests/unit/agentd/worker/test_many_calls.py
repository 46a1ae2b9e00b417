"""`calls_per_executor` with real executors: each call has its own output, outcome and interruption."""

import json
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from agentd.runtime.interrupts import GRACE
from agentd.worker.call.active_call import CallState
from agentd.worker.call.routing import CallEnd
from agentd.worker.executors.many_calls import ANSWER_SECONDS, THREAD_SECONDS
from agentd.worker.executors.process import Phase
from agentd.worker.intake.pace import MeanDuration
from agentd.worker.status_report import snapshot
from flowctl.model.calls.pointers import Pointer
from flowctl.model.networks.limits import PartitionLimit, Retry
from tests.support import executor_harness
from tests.support.flows import item, processor, route

HEAD = """
import asyncio, ctypes, logging, os, pathlib, threading, time
def mark(name):
    with open(name, "a") as file: file.write("x")
def wait_for(name):
    while not os.path.exists(name): time.sleep(0.01)
async def await_file(name):
    while not os.path.exists(name): await asyncio.sleep(0.01)
"""


class Stand(executor_harness.Stand):
    def start(self, *names: str) -> list[bool]:
        """Start calls whose input is their ID."""
        calls = [item(route(), call_id=name, body=json.dumps(name).encode()) for name in names]
        taken = [self.crew.take(call) for call in calls]
        self.crew.flush()
        return taken

    @property
    def outcomes(self) -> dict[str, CallEnd]:
        return {call.message.id: outcome for call, outcome in self.ended}

    @property
    def failures(self) -> dict[str, str]:
        return {name: end.failure.type for name, end in self.outcomes.items() if end.failure}

    def until_marked(self, *names: str) -> None:
        self.turn_until(lambda: all((self.folder / name).exists() for name in names))

    def until_ended(self, count: int) -> None:
        """Wait with the ticks of a worker, which start executors."""

        def has_ended() -> bool:
            self.crew.maintain(0.0)
            self.crew.supervise()
            return len(self.ended) >= count

        self.turn_until(has_ended)


Start = Callable[..., Stand]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    stands: list[Stand] = []

    def make(code: str, calls: int = 3, executors: int = 1, memory: int = 0) -> Stand:
        settings = {"code": HEAD + code, "calls_per_executor": calls, "memory": memory}
        stands.append(type("Stand", (Stand,), settings)(tmp_path, executors))
        stands[-1].crew.set_pace(MeanDuration(mean=60.0, seen=50))
        return stands[-1]

    yield make
    for stand in stands:
        stand.crew.close()


TOGETHER = {
    "coroutines": """
arrived = []
async def log(name): logging.info(name)
async def rows(name, context, emit):
    print("begin", end=" ")
    arrived.append(name)
    while len(arrived) < 50: await asyncio.sleep(0.01)
    await asyncio.to_thread(print, name)
    await asyncio.create_task(log(name))
    emit("data", name)
    yield context.call_id
    if name == "c7": raise SystemExit(name)
""",
    "threads": """
barrier = threading.Barrier(50)
def rows(name, context, emit):
    print("begin", end=" ")
    barrier.wait()
    print(name)
    logging.info(name)
    emit("data", name)
    yield context.call_id
    if name == "c7": raise SystemExit(name)
""",
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", TOGETHER)
def test_calls_run_together_and_keep_their_output_apart(start: Start, kind: str) -> None:
    stand = start(TOGETHER[kind], 50)
    assert all(stand.start(*(f"c{number}" for number in range(50))))
    stand.until_ended(50)
    assert (stand.failures, len(stand.ready)) == ({"c7": "SystemExit"}, 1)
    for call, outcome in stand.ended:
        name = call.message.id
        assert outcome.printed == f"begin {name}\nINFO:root:{name}\n"
        assert [json.loads(event.note)["data"] for event in call.emitted.give()] == [name]
        assert [json.loads(output.body) for output in call.outputs or ()] == [name]


@pytest.mark.slow
def test_concurrency_limits_the_calls_of_all_executors(start: Start) -> None:
    stand = start("def rows(name): wait_for('end')", executors=2)
    manager = stand.crew
    manager.pool.resize(processor("parse", calls_per_executor=3).spec, 5)
    assert (len(stand.ready), manager.slots()) == (2, 5)
    assert stand.start(*"abcdef") == [True] * 5 + [False]
    assert sorted(len(executor.calls) for executor in manager.pool) == [2, 3]
    assert (manager.has_room(), len(manager.running_calls())) == (False, 5)
    view = snapshot(manager.pool, None, 0.0, is_draining=False)
    assert (view.serving, view.busy) == (2, 5)


INTERRUPTIBLE = {
    "coroutine": "async def rows(name):\n try: mark(name); await await_file('end')\n"
    " finally: await asyncio.sleep(0); mark(name + '.clean')",
    "thread": "def rows(name):\n try: mark(name); wait_for('end')\n finally: mark(name + '.clean')",
    "thread with a coroutine": "async def inner(name):\n try: mark(name); await await_file('end')\n"
    " finally: mark(name + '.clean')\ndef rows(name): return inner(name)",
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", INTERRUPTIBLE)
def test_timeout_and_cancellation_end_only_their_call(start: Start, kind: str) -> None:
    stand = start(INTERRUPTIBLE[kind])
    stand.start("late")
    stand.clock.seconds += 5
    stand.start("cancelled", "other")
    stand.until_marked("late", "cancelled", "other")
    assert stand.crew.timeout_due(5.0) == 5.0
    stand.crew.end_late(5.0)
    stand.crew.cancel(lambda message: message.id == "cancelled")
    stand.until_ended(2)
    cleaned = {path.stem for path in stand.folder.glob("*.clean")}
    (stand.folder / "end").touch()
    stand.until_ended(3)
    assert stand.failures == {"late": "timeout", "cancelled": "cancelled"}
    assert (cleaned, len(stand.ready)) == ({"late", "cancelled"}, 1)
    failure = stand.outcomes["late"].failure
    assert failure
    assert "mark(name)" in failure.traceback
    assert "threading" not in failure.traceback


STUCK = {
    "thread": (
        "def rows(name):\n mark(name)\n time.sleep(600) if name == 'stuck' else wait_for('end')",
        THREAD_SECONDS,
    ),
    "coroutine": (
        (
            "async def rows(name):\n try: mark(name); await await_file('end')\n"
            " except asyncio.CancelledError: await asyncio.sleep(600)"
        ),
        GRACE,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", STUCK)
def test_executor_with_a_stuck_call_is_replaced_while_the_others_continue(
    start: Start, kind: str
) -> None:
    code, grace = STUCK[kind]
    stand = start(code)
    (old,) = stand.crew.pool
    stand.start("stuck")
    stand.clock.seconds += 100
    stand.start("other")
    stand.until_marked("stuck", "other")

    def is_interrupted() -> bool:
        stand.crew.end_late(100.0)
        return stand.crew.timeout_due(100.0) == pytest.approx(100 + grace, abs=0.06)

    stand.turn_until(is_interrupted)
    stand.clock.seconds += grace
    stand.crew.maintain(100.0)
    assert (stand.failures, old.process.phase) == ({"stuck": "timeout"}, Phase.RETIRING)
    stand.turn_until(lambda: len(stand.ready) == 2)
    assert stand.start("a", "b", "c") == [True, True, False]
    assert [call.message.id for call in old.calls] == ["other"]
    (stand.folder / "end").touch()
    stand.until_ended(4)
    assert stand.failures == {"stuck": "timeout"}


UNINTERRUPTIBLE = """
def work(name):
    while True:
        try: mark(name); return wait_for(name + '.end')
        except BaseException: pass
"""
CALLERS = {
    "thread": "rows = work",
    "to_thread": "async def rows(name): await asyncio.to_thread(work, name)",
}
EXCLUSIVE = {
    "limit": route(limit=PartitionLimit(concurrency=1)),
    "retry": route(retry=Retry(max=1)),
}


@pytest.mark.slow
@pytest.mark.parametrize("release", ["late", "other"])
@pytest.mark.parametrize("caller", CALLERS)
@pytest.mark.parametrize("rule", EXCLUSIVE)
def test_stuck_call_with_a_limit_or_a_retry_fails_when_it_or_its_process_ends(
    start: Start, release: str, caller: str, rule: str
) -> None:
    stand = start(UNINTERRUPTIBLE + CALLERS[caller])
    (old,) = stand.crew.pool
    stand.crew.take(item(EXCLUSIVE[rule], call_id="late", body=b'"late"'))
    stand.clock.seconds += 100
    stand.start("other")
    stand.until_marked("late", "other")

    def is_retiring() -> bool:
        stand.clock.seconds += 0.1
        stand.crew.end_late(100.0)
        return old.process.phase is Phase.RETIRING

    stand.turn_until(is_retiring)
    assert len(old.calls) == 2
    (stand.folder / f"{release}.end").touch()
    stand.until_ended(1 if release == "late" else 2)
    assert (stand.failures, old in list(stand.crew.pool)) == (
        {"late": "timeout"},
        release == "late",
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("caller", "is_caught"), [*((caller, False) for caller in CALLERS), ("to_thread", True)]
)
def test_cancelled_step_ends_with_its_thread_so_that_no_handler_overlaps(
    start: Start, caller: str, is_caught: bool
) -> None:
    stand = start(UNINTERRUPTIBLE + CALLERS[caller])
    (executor,) = stand.crew.pool
    step = item(route(), call_id="step", body=b'"step"')
    pointer = Pointer("c1", (0,), keep=True, is_caught=is_caught)
    step.message = replace(step.message, canvas=pointer.text())
    stand.crew.take(step)
    stand.start("other")
    stand.until_marked("step", "other")
    stand.crew.cancel(lambda message: message.id == "step")

    def is_stuck_or_ended() -> bool:
        stand.clock.seconds += 0.1
        stand.crew.end_late(0.0)
        return executor.process.phase is Phase.RETIRING or bool(stand.ended)

    stand.turn_until(is_stuck_or_ended)
    assert not stand.ended
    (stand.folder / "step.end").touch()
    stand.until_ended(1)
    assert stand.failures == {"step": "cancelled"}


@pytest.mark.slow
def test_stuck_call_without_attempts_left_fails_at_once(start: Start) -> None:
    stand = start(UNINTERRUPTIBLE + CALLERS["to_thread"])
    (executor,) = stand.crew.pool
    last = item(EXCLUSIVE["retry"], call_id="late", body=b'"late"')
    last.message = replace(last.message, attempt=2)
    stand.crew.take(last)
    stand.crew.flush()
    stand.until_marked("late")
    stand.clock.seconds += 100
    stand.crew.end_late(100.0)
    stand.until_ended(1)
    assert (stand.failures, executor in stand.crew.pool) == ({"late": "timeout"}, True)


@pytest.mark.slow
def test_executor_is_replaced_if_a_thread_outlasts_the_cancelled_wait_for_it(start: Start) -> None:
    stand = start(
        "async def rows(name): await asyncio.to_thread(lambda: (mark(name), wait_for('end')))"
    )
    (old,) = stand.crew.pool
    stand.start("cancelled")
    stand.until_marked("cancelled")
    stand.crew.cancel(lambda message: message.id == "cancelled")
    stand.until_ended(1)
    assert old.process.phase is Phase.READY
    stand.turn_until(lambda: old.process.phase is Phase.RETIRING)
    (stand.folder / "end").touch()
    stand.turn_until(lambda: old not in stand.crew.pool)
    assert stand.failures == {"cancelled": "cancelled"}


def _start_beside_another(start: Start, blocking: str) -> Stand:
    code = (
        "async def rows(name):\n if name == 'other': mark(name); return await await_file('end')\n"
    )
    stand = start(code + blocking)
    stand.start("other")
    stand.until_marked("other")
    stand.start("blocks")
    stand.until_marked("blocks")
    stand.crew.cancel(lambda message: message.id == "blocks")
    (stand.folder / "end").touch()
    return stand


@pytest.mark.slow
def test_others_run_again_if_an_interrupted_call_keeps_the_event_loop(start: Start) -> None:
    stand = _start_beside_another(
        start, " while True:\n  try: mark(name); time.sleep(600)\n  except BaseException: pass"
    )
    stand.until_ended(2)
    assert stand.failures == {"blocks": "cancelled"}
    assert (stand.folder / "other").read_text() == "xx"


@pytest.mark.slow
def test_others_run_again_if_an_interrupted_call_keeps_the_interpreter(start: Start) -> None:
    stand = _start_beside_another(start, " ctypes.PyDLL(None).system(b'touch blocks; sleep 600')")
    stand.clock.seconds += ANSWER_SECONDS
    stand.until_ended(1)
    assert stand.crew.timeout_due(0.0) == pytest.approx(stand.clock.seconds + GRACE, abs=0.06)
    stand.clock.seconds += GRACE
    stand.until_ended(2)
    assert stand.failures == {"blocks": "cancelled"}
    assert (stand.folder / "other").read_text() == "xx"


@pytest.mark.slow
def test_blocked_loop_is_reported_with_its_line_and_freed_by_the_timeout(start: Start) -> None:
    stand = start("async def rows(name):\n if name == 'blocks':\n  time.sleep(600)\n return 1")
    stand.start("blocks")
    stand.clock.seconds += 5
    stand.start("other")

    def blocked_at() -> str:
        return snapshot(stand.crew.pool, None, stand.clock.seconds, is_draining=False).blocked_at

    stand.turn_until(blocked_at)
    assert blocked_at() == "<code of processor_code>:11 in rows: time.sleep(600)"
    stand.crew.end_late(5.0)
    stand.until_ended(2)
    assert (stand.failures, len(stand.ready)) == ({"blocks": "timeout"}, 1)
    stand.clock.seconds += 60
    assert blocked_at() == ""


@pytest.mark.slow
def test_in_an_installed_package_the_coroutine_that_blocks_is_reported(start: Start) -> None:
    package = "import time\ndef get(): time.sleep(600)\nasync def rows(name): get()"
    stand = start(f"exec(compile({package!r}, '/venv/site-packages/shop.py', 'exec'))")
    stand.start("blocks")
    (executor,) = stand.crew.pool
    stand.turn_until(lambda: executor.process.blocked_at)
    assert executor.process.blocked_at == "shop.py:3 in rows"


CRASHES = {
    "exit": ("os._exit(3)", "killed"),
    "segfault": ("ctypes.string_at(0)", "killed"),
    "memory": ("kept = b'x' * (300 << 20); await asyncio.sleep(600)", "MemoryError"),
}


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "count"), [("exit", 100), ("segfault", 3), ("memory", 3)])
def test_only_the_call_that_ends_its_executor_fails(start: Start, kind: str, count: int) -> None:
    crash, failure = CRASHES[kind]
    code = (
        "async def rows(name):\n mark(name); print(name); yield name\n"
        f" if name == 'c1': {crash}\n await asyncio.sleep(1)"
    )
    stand = start(code, count, memory=200 << 20)
    stand.start(*(f"c{number}" for number in range(count)))

    def tick() -> bool:
        stand.clock.seconds += 0.01  # memory is measured at intervals
        stand.until_ended(0)
        return len(stand.ended) == count

    stand.turn_until(tick)
    assert stand.failures == {"c1": failure}
    assert all(call.state is CallState.ENDED for call, _ in stand.ended)
    assert {
        (len(call.outputs or ()), end.printed.count("c"))
        for call, end in stand.ended
        if not end.failure
    } == {(1, 1)}
    starts = Counter(path.stat().st_size for path in stand.folder.glob("c*"))
    assert max(starts) <= 5
    assert starts[1] + starts[2] >= 0.75 * count


@pytest.mark.slow
def test_retry_of_a_crashed_call_runs_alone_also_in_a_stopping_worker(start: Start) -> None:
    stand = start(
        "def rows(name):\n mark(name)\n os._exit(3) if name == 'bad' else wait_for('end')"
    )
    stand.start("bad")
    stand.until_ended(1)
    stand.turn_until(stand.crew.has_room)
    assert stand.start("good", "bad") == [True, True]
    stand.crew.pool.stop()
    stand.until_ended(2)
    (stand.folder / "end").touch()
    stand.stop()
    assert [(call.message.id, bool(end.failure)) for call, end in stand.ended] == [
        ("bad", True), ("bad", True), ("good", False),
    ]  # fmt: skip
    assert (stand.folder / "good").read_text() == "x"


@pytest.mark.slow
def test_call_that_waits_for_a_separate_executor_can_be_cancelled(start: Start) -> None:
    stand = start("def rows(name):\n mark(name); wait_for('end')")
    stand.start("a", "b")
    stand.until_marked("a", "b")
    next(iter(stand.crew.pool)).process.kill()
    stand.turn_until(lambda: stand.crew.pool.suspects.groups)
    stand.crew.cancel(lambda message: message.id == "a")
    (stand.folder / "end").touch()
    stand.until_ended(2)
    assert stand.failures == {"a": "cancelled"}


def test_failed_call_leaves_only_background_tasks(start: Start) -> None:
    stand = start("""
kept = []
async def part(name):
    try: await await_file("end")
    except asyncio.CancelledError: mark(name + ".cancelled")
async def fail(): raise ValueError
async def rows(name):
    kept.append(asyncio.create_task(part("background")))
    await asyncio.gather(part(name), fail() if name == "fails" else part(name))
""")
    stand.start("other", "fails")
    stand.until_marked("fails.cancelled")
    (stand.folder / "end").touch()
    stand.until_ended(2)
    assert [path.stem for path in stand.folder.glob("*.cancelled")] == ["fails"]


def test_second_attempt_waits_for_the_first_in_the_same_executor(start: Start) -> None:
    stand = start("def rows(name): wait_for('end')")
    stand.start("a", "a")
    (stand.folder / "end").touch()
    stand.until_ended(1)
    assert [call.state for call in stand.returned] == [CallState.READY]
