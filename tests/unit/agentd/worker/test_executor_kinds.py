"""The manager works with any `Executor`: here one that runs three calls at once, which end in any order."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from math import inf
from pathlib import Path

import pytest

from agentd.execution.frames import Frame, Kind
from agentd.worker.call.active_call import ActiveCall, CallState
from agentd.worker.executors import outcomes
from agentd.worker.executors.executor import EndedCall, ExecutorCallbacks, MakeOutcome, call_head
from agentd.worker.executors.process import ExecutorProcess
from agentd.worker.intake.prefetch import MeanDuration
from flowctl.clock import Clock
from flowctl.model.calls.messages import Message
from tests import executor_harness
from tests.flows import item, route

PROGRAM = """
import json, socket, sys
sys.path.insert(0, {root!r})
from agentd.runtime.wire import CALL, DONE, READY, Wire

wire = Wire(socket.socket(fileno=int(sys.argv[1])))
wire.send(READY, "{{}}")
while frame := wire.receive():
    kind, head, body = frame
    if kind == CALL and body != b'"hang"':
        wire.send(DONE, json.dumps({{"id": head["id"], "duration": 1.0}}), body)
"""


class ConcurrentExecutor:
    capacity = 3

    def __init__(self, process: ExecutorProcess, callbacks: ExecutorCallbacks, clock: Clock):
        self.process, self._callbacks, self._clock = process, callbacks, clock
        self._calls: dict[str, ActiveCall] = {}
        self.calls = self._calls.values()

    def running_calls(self) -> Sequence[ActiveCall]:
        return list(self.calls)

    def rank(self, _now: float, _ahead: int, _packed: int) -> int | None:
        return len(self.calls) if len(self.calls) < self.capacity else None

    def take(self, call: ActiveCall, now: float) -> None:
        call.start(now, self._clock.now())
        self._calls[call.message.id] = call
        self.process.send(Kind.CALL, call_head(call), call.input.body)

    def flush(self) -> bool:
        return self.process.flush()

    def handle_frame(self, frame: Frame) -> EndedCall:
        call = self._calls.pop(frame.head["id"])
        call.move(CallState.ENDED)
        return call, outcomes.from_done_frame(call, frame, self._clock)

    def handle_output(self, stream: str, text: str) -> None:
        self.process.log_output(stream, text)

    def supervise(self, _now: float) -> float:
        return inf

    def timeout_due(self, limit: float) -> float:
        return min(call.started for call in self.calls) + limit

    def end_late(self, now: float, limit: float) -> None:
        self.cancel(
            lambda message: 0 < limit <= now - self._calls[message.id].started,
            lambda call, clock: outcomes.from_timeout(call, limit, clock),
        )

    def cancel(self, matches: Callable[[Message], bool], outcome: MakeOutcome) -> None:
        for call in [call for call in self.calls if matches(call.message)]:
            self._calls.pop(call.message.id).move(CallState.ENDED)
            self._callbacks.ended([(call, outcome(call, self._clock))])

    def handle_exit(self, status: int) -> None:
        self.cancel(lambda _: True, lambda call, clock: outcomes.from_crash(call, status, clock))

    def abandon(self) -> None:
        self._calls.clear()


class Stand(executor_harness.Stand):
    kind = ConcurrentExecutor

    def __init__(self, folder: Path) -> None:
        self.program = folder / "concurrent_executor.py"
        self.program.write_text(
            PROGRAM.format(root=str(Path(executor_harness.__file__).parent.parent))
        )
        super().__init__(folder)

    def start(self, call_id: str, body: bytes = b'"hang"') -> bool:
        is_taken = self.crew.take(item(route(), call_id=call_id, body=body))
        self.crew.flush()
        return is_taken

    def results(self) -> list[tuple[str, object]]:
        return [
            (call.message.id, end.failure.type if end.failure else end.result.body)
            for call, end in self.ended
        ]


@pytest.fixture
def stand(tmp_path: Path) -> Iterator[Stand]:
    made = Stand(tmp_path)
    yield made
    made.crew.close()


def test_prefetch_and_room_count_calls_instead_of_processes(stand: Stand) -> None:
    manager = stand.crew
    manager.set_pace(MeanDuration(mean=2.0, seen=50))
    assert manager.window() == 3
    assert [stand.start("c1"), stand.start("c2")] == [True, True]
    stand.clock.seconds += 10
    assert (manager.has_room(), manager.is_stuck()) == (True, False)
    assert [stand.start("c3"), stand.start("c4")] == [True, False]
    assert (manager.has_room(), manager.is_stuck()) == (False, False)
    stand.clock.seconds += 10
    assert manager.is_stuck()
    assert [call.message.id for call in manager.running_calls()] == ["c1", "c2", "c3"]


def test_each_call_has_its_own_outcome(stand: Stand) -> None:
    stand.start("late")
    stand.clock.seconds += 5
    stand.start("cancelled")
    stand.start("short", b"7")
    stand.turn_until(lambda: stand.ended)
    stand.start("crashed")
    stand.crew.cancel(lambda message: message.id == "cancelled")
    assert stand.crew.timeout_due(5.0) == 5.0
    stand.crew.end_late(5.0)
    (executor,) = stand.crew.pool
    executor.process.kill()
    stand.turn_until(lambda: len(stand.ended) == 4)
    assert stand.results() == [
        ("short", b"7"), ("cancelled", "cancelled"), ("late", "timeout"), ("crashed", "killed"),
    ]  # fmt: skip
