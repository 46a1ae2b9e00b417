"""Every kind of function fails, times out and is cancelled alike, in real executors."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from agentd.execution.frames import Kind
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd, route_outcome
from agentd.worker.executors.batch_manager import BatchManager
from agentd.worker.intake.pace import MeanDuration
from flowctl.model.calls.error_locations import location_of
from flowctl.model.networks.limits import Retry
from flowctl.model.states import CallStatus
from tests.support import executor_harness
from tests.support.flows import NOW, item, route
from tests.unit.executors import Bench
from tests.unit.function_kinds import CASES, CODE, FUNCTIONS, Case, is_locked

KINDS = [(kind, calls) for kind in FUNCTIONS for calls in (1, 3)]
RULE = Retry(max=2, backoff=1.0, on=("ConnectionError",))


class Stand(executor_harness.Stand):
    manager = BatchManager

    def start(self, text: str) -> ActiveCall:
        """Start a call with a fresh ID."""
        through = route(retry=RULE)
        self.crew.set_batches([through.socket], self.ready[-1]["tasks"])
        self.crew.set_pace(MeanDuration(mean=60.0, seen=50))
        call = item(through, call_id=f"c{len(self.ended)}", body=json.dumps(text).encode())
        self.until(lambda: self.crew.take(call))
        self.crew.flush()
        return call

    def until(self, condition: Any) -> None:
        def is_met() -> object:
            self.crew.maintain(0.0)
            self.crew.supervise()
            return condition()

        self.turn_until(is_met)

    def outcome_of(self, call: ActiveCall) -> CallEnd:
        self.until(lambda: self.ended and self.ended[-1][0] is call)
        return self.ended[-1][1]


@pytest.fixture(
    scope="module",
    params=KINDS,
    ids=[f"{kind}, shared executor" if calls > 1 else kind for kind, calls in KINDS],
)
def stand(request: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Stand]:
    kind, calls = request.param
    settings = {
        "code": f"{CODE}{FUNCTIONS[kind]}\ngc.disable()",
        "calls_per_executor": calls,
        "batches": ("rows",) if "batch" in kind else (),
    }
    made = type("Stand", (Stand,), settings)(tmp_path_factory.mktemp("kinds"))
    assert not made.broken
    yield made
    made.crew.close()


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_an_exception_decides_the_retry_and_releases_the_locals(stand: Stand, case: Case) -> None:
    call = stand.start(case.raised)
    outcome = stand.outcome_of(call)
    failure = outcome.failure
    assert failure
    assert (failure.type, failure.message) == (case.type, case.message)
    assert location_of(failure.traceback).partition(",")[0].endswith(case.place)
    assert not is_locked(stand.folder / "lock")
    finished = route_outcome(call.route, call.message, outcome, NOW, 0.0)
    assert (finished.call.status is CallStatus.RETRYING) == case.is_retried
    assert outcome.retry_after == case.retry_after


@pytest.mark.slow
@pytest.mark.parametrize("reason", ["timeout", "cancelled"])
def test_an_interrupted_call_cleans_up_and_names_its_line(stand: Stand, reason: str) -> None:
    for name in ("waiting", "clean"):
        (stand.folder / name).unlink(missing_ok=True)
    call = stand.start("")
    stand.until((stand.folder / "waiting").exists)
    if reason == "timeout":
        stand.clock.seconds += 5
        stand.crew.end_late(5.0)
    else:
        stand.crew.cancel(lambda message: message.id == call.message.id)
    failure = stand.outcome_of(call).failure
    assert failure
    assert failure.type == reason
    stand.until((stand.folder / "clean").exists)
    stand.until(lambda: not is_locked(stand.folder / "lock"))
    if reason == "timeout":
        assert location_of(failure.traceback).startswith("<code of processor_code>")


BACKGROUND = """
import asyncio
kept = []
async def connection(answer):
    try: raise ConnectionError("lost")
    except ConnectionError as error: answer.set_exception(error)
    await asyncio.sleep(0.01)
    return "reconnected"
async def request(_):
    answer = asyncio.get_running_loop().create_future()
    kept.append(asyncio.ensure_future(connection(answer)))
    await answer
async def state(_): return await kept[0]
async def holding(_):
    import fcntl
    lock = open("lock", "w")
    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    raise KeyError(1)
def nested(_): raise ExceptionGroup("outer", [ExceptionGroup("inner", [KeyError(1)])])
"""


def test_frames_and_groups_on_each_python(python: str, tmp_path: Path) -> None:
    bench = Bench(python, tmp_path)
    try:
        tasks = ["request", "state", "holding", "nested"]
        bench.send(Kind.SETUP, kind="code", code=BACKGROUND, tasks=tasks)
        assert bench.next().kind is Kind.READY
        assert bench.failure("request")["type"] == "ConnectionError"
        assert bench.result("state") == "reconnected"  # its frame was in the traceback
        assert bench.failure("holding")["type"] == "KeyError"
        assert not is_locked(tmp_path / "lock")
        assert bench.failure("nested")["type"] == "KeyError"
    finally:
        bench.close()
