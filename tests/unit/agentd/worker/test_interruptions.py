"""Timeouts and cancellations are raised in the function of a real executor."""

import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from agentd.runtime.interrupts import GRACE
from agentd.worker.executors.interruption import DUMP_SECONDS
from flowctl.model.calls.messages import Failure
from tests.support import executor_harness
from tests.support.flows import item, route

HEAD = """
import asyncio, pathlib, time
def mark(name): pathlib.Path(name).touch()
def hang():
    mark("started")
    time.sleep(600)
async def hang_async():
    asyncio.get_running_loop().call_later(0.01, mark, "started")
    await asyncio.sleep(600)
"""
CLEANING = {
    "function": "def rows(n):\n try: hang()\n finally: mark('clean')",
    "catches": "def rows(n):\n try: hang()\n except BaseException: mark('clean')\n return 1",
    "generator": "def rows(n):\n try: yield hang()\n finally: mark('clean')",
    "coroutine": (
        "async def rows(n):\n try: await hang_async()\n"
        " finally:\n  await asyncio.sleep(0.01)\n  mark('clean')"
    ),
    "blocked loop": (
        "async def rows(n):\n try: hang()\n finally:\n  await asyncio.sleep(0.01)\n  mark('clean')"
    ),
    "gather": "async def rows(n):\n try: await asyncio.gather(hang_async())\n finally: mark('clean')",
    "async generator": "async def rows(n):\n try: yield await hang_async()\n finally: mark('clean')",
}
PROGRAM = """
import pathlib, signal, sys, time
signal.signal(signal.SIGTERM, lambda *_: sys.exit(pathlib.Path("clean").touch()))
input()
pathlib.Path("started").touch()
time.sleep(600)
"""

Start = Callable[..., executor_harness.Stand]


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Start]:
    """Return a function that starts a call of some code, and returns when it hangs."""
    stands: list[executor_harness.Stand] = []

    def run(body: str = "", command: tuple[str, ...] = ()) -> executor_harness.Stand:
        stand = type("Stand", (executor_harness.Stand,), {"code": HEAD + body, "command": command})(
            tmp_path
        )
        stands.append(stand)
        stand.give([item(route())])
        stand.turn_until((tmp_path / "started").exists)
        return stands[0]

    yield run
    stands[0].crew.close()


def time_out(stand: executor_harness.Stand) -> None:
    stand.clock.seconds += 2
    stand.crew.end_late(2.0)


def failure_of(stand: executor_harness.Stand) -> Failure:
    stand.turn_until(lambda: stand.ended)
    ((_, outcome),) = stand.ended
    assert outcome.failure is not None
    return outcome.failure


@pytest.mark.slow
@pytest.mark.parametrize("form", CLEANING)
def test_a_timeout_cleans_up_and_shows_where_the_call_was(start: Start, form: str) -> None:
    stand = start(CLEANING[form])
    time_out(stand)
    failure = failure_of(stand)
    assert failure.type == "timeout"
    assert "in rows" in failure.traceback
    assert "in hang" in failure.traceback
    assert failure.traceback.endswith("timeout: it ran longer than 2 s\n")
    assert (stand.folder / "clean").exists()


def test_a_timeout_is_a_timeout_error(start: Start) -> None:
    stand = start("def rows(n):\n try: hang()\n except TimeoutError: mark('clean')")
    time_out(stand)
    assert failure_of(stand).type == "timeout"
    assert (stand.folder / "clean").exists()


def test_a_cancellation_passes_handlers_of_ordinary_exceptions(start: Start) -> None:
    stand = start("def rows(n):\n try: hang()\n except Exception: hang()\n finally: mark('clean')")
    stand.crew.cancel(lambda _message: True)
    assert failure_of(stand).type == "cancelled"
    assert (stand.folder / "clean").exists()


@pytest.mark.slow
def test_interrupted_program_gets_sigterm(start: Start) -> None:
    stand = start(command=(sys.executable, "-c", PROGRAM))
    stand.crew.cut_short()
    assert failure_of(stand).type == "interrupted"
    assert (stand.folder / "clean").exists()


def test_a_function_that_continues_is_killed_after_the_grace_period(start: Start) -> None:
    stand = start("def rows(n):\n try: hang()\n except OSError: time.sleep(600)")
    time_out(stand)
    (executor,) = stand.crew.pool
    stand.turn_until(lambda: executor.interruption and executor.interruption.traceback)
    stand.clock.seconds += GRACE - 0.1
    stand.crew.maintain(2.0)
    assert list(stand.crew.pool) == [executor], "no other call starts beside it"
    assert not stand.ended
    stand.clock.seconds += 0.2
    stand.crew.maintain(2.0)
    assert "in hang" in failure_of(stand).traceback


def test_a_function_that_cannot_be_interrupted_shows_its_stack(start: Start) -> None:
    blocked = "signal.pthread_sigmask(signal.SIG_BLOCK, {40})"  # as in a long call of C
    stand = start(f"import signal\ndef rows(n):\n {blocked}\n hang()")
    time_out(stand)
    stand.clock.seconds += GRACE + DUMP_SECONDS
    stand.crew.end_late(2.0)
    failure = failure_of(stand)
    assert failure.type == "timeout"
    assert "in hang" in failure.traceback
