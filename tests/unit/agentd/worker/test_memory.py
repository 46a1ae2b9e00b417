"""`memory` limits what executors use: not what they reserve, nor what only one of them does."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from agentd.worker.call.routing import CallEnd, route_outcome
from flowctl.base.clock import SystemClock
from flowctl.model.states import CallStatus
from tests.support import executor_harness
from tests.support.flows import NOW, item, message, route

MIB = 1 << 20
CODE = """
import ctypes, mmap, os, subprocess, sys, threading, time
from multiprocessing import shared_memory
kept = []

def rows(order):
    what, size = order
    size <<= 20
    if what == "takes":
        held = bytearray(size)
    elif what == "holds":  # until it is killed: a short peak can fall between two measurements
        held = bytearray(size)
        time.sleep(60)
    elif what == "keeps":
        kept.append(bytearray(size))
    elif what == "child":
        subprocess.run([sys.executable, "-c", f"x = bytearray({size}); import time; time.sleep(60)"])
    elif what == "shares":
        held = bytearray(size)
        for _ in range(4):
            if os.fork() == 0:
                time.sleep(0.5)
                os._exit(0)
        for _ in range(4):
            os.wait()
    elif what == "reserves":
        held = mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS | 0x4000)
        held[0] = 1
        threads = [threading.Thread(target=time.sleep, args=(0.3,)) for _ in range(size >> 26)]
        for each in threads: each.start()
        for each in threads: each.join()
    elif what == "reads":
        with open("file", "wb") as file:
            file.truncate(size)
        with open("file", "rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as held:
            sum(held[::4096])
            time.sleep(0.2)
    return what
"""


class Stand(executor_harness.Stand):
    """Its clock runs: what is measured changes with time."""

    code = CODE
    memory = 256 * MIB
    clock_type = SystemClock

    def run(self, what: str, size: int) -> CallEnd:
        """Run a call as the core of a worker does, and return its outcome."""
        self.ended.clear()
        self.give([item(route(), call_id=what, body=json.dumps([what, size]).encode())])

        def turn() -> object:
            self.crew.supervise()
            return self.ended

        self.turn_until(turn)
        ((_, outcome),) = self.ended
        return outcome


@pytest.fixture
def stand(tmp_path: Path) -> Iterator[Stand]:
    made = Stand(tmp_path)
    yield made
    made.crew.close()


@pytest.mark.slow
@pytest.mark.parametrize("what", ["holds", "child"])
def test_a_call_that_uses_too_much_fails_and_names_the_limit(stand: Stand, what: str) -> None:
    (before,) = stand.crew.pool
    failure = stand.run(what, 3000).failure
    assert failure is not None
    assert failure.type == "MemoryError"
    assert failure.message.endswith("of memory in use, the limit (`memory`) is 256 MiB")
    stand.turn_until(lambda: before not in list(stand.crew.pool))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("what", "size"), [("reserves", 4000), ("reads", 1000), ("shares", 120), ("takes", 150)]
)
def test_unused_allocations_do_not_count_towards_the_limit(
    stand: Stand, what: str, size: int
) -> None:
    outcome = stand.run(what, size)
    assert (outcome.failure, json.loads(outcome.result.body)) == (None, what)


@pytest.mark.slow
def test_memory_left_by_earlier_calls_does_not_fail_a_later_call(stand: Stand) -> None:
    assert stand.run("keeps", 190).failure is None
    stand.crew.maintain(0.0)  # measures what the call has left

    outcome = stand.run("holds", 100)

    assert outcome.failure is not None
    assert outcome.failure.type == "memory"
    assert "earlier calls had left" in outcome.failure.message
    done = route_outcome(route(), message(), outcome, NOW, 0.5)
    assert (done.call.status, done.outgoing[0].delay) == (CallStatus.RETRYING, 0.0)


@pytest.mark.slow
def test_an_executor_that_keeps_too_much_is_replaced_between_calls(stand: Stand) -> None:
    (before,) = stand.crew.pool
    for _ in range(2):
        stand.give([item(route(), call_id="k", body=b'["keeps", 150]')])
        stand.turn_until(lambda: stand.ended)
        stand.ended.clear()
    stand.crew.maintain(0.0)
    stand.turn_until(lambda: len(stand.ready) == 2)
    assert before not in list(stand.crew.pool)


@pytest.mark.slow
def test_code_that_needs_too_much_when_it_is_loaded_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Stand, "code", "held = bytearray(300 << 20)\ndef rows(x): return x")
    stand = Stand(tmp_path)
    (reason,) = stand.broken
    stand.crew.close()
    assert reason.startswith("the code cannot be loaded: ")
    assert reason.endswith("the limit (`memory`) is 256 MiB")
