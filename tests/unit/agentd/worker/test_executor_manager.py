"""A real executor with calls that lie behind one that hangs."""

import errno
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.commit.commits import Commit
from agentd.worker.executors.pool import START_LIMIT, STOP_LIMIT
from agentd.worker.executors.serial import RECALL_AFTER
from agentd.worker.intake.pace import MAX_LINGER, MeanDuration
from flowctl.model.calls.messages import Outgoing
from tests.support import executor_harness
from tests.support.flows import item, message, route
from tests.support.stores import finished_commit

CODE = """
import pathlib, threading, time
FOLDER = pathlib.Path.cwd()

def rows(n):
    if n == -2:
        return threading.Thread(target=threading.Event().wait).start()
    if n < 0:
        return ("x" * 1000 for _ in iter(int, 1))
    with open(FOLDER / "journal", "a") as file:
        file.write(f"{n}\\n")
    while n == 0 and not (FOLDER / "gate").exists():
        time.sleep(0.01)
    return n
"""


class Stand(executor_harness.Stand):
    code = CODE

    def journal(self) -> list[str]:
        return (self.folder / "journal").read_text().split()


@pytest.fixture
def stand(tmp_path: Path) -> Iterator[Stand]:
    made = Stand(tmp_path)
    yield made
    made.crew.close()


def call(number: int) -> ActiveCall:
    body = json.dumps(number).encode()
    return item(route(), call_id=f"c{number}", body=body)


def test_call_queued_behind_a_long_call_is_recalled_and_runs_once(stand: Stand) -> None:
    items = [call(number) for number in range(6)]
    stand.give(items)
    assert stand.crew.supervise() == RECALL_AFTER
    stand.clock.seconds += 1.0
    assert stand.crew.supervise() == stand.clock.seconds
    assert stand.returned == items[1:]
    assert stand.crew.running_calls() == items[:1]
    assert not stand.crew.take(items[1])
    (stand.folder / "gate").touch()
    stand.turn_until(lambda: stand.ended)
    stand.give(stand.returned)
    stand.turn_until(lambda: len(stand.ended) == 6)
    assert [call.message.id for call, _ in stand.ended] == [call.message.id for call in items]
    assert stand.journal() == ["0", "1", "2", "3", "4", "5"]
    assert [outcome.result.body for _, outcome in stand.ended] == [
        call.input.body for call in items
    ]


def test_ended_calls_are_counted_for_the_prefetch(stand: Stand) -> None:
    for number in range(1, 10):
        assert stand.crew.take(call(number))
        stand.crew.flush()
        stand.turn_until(lambda number=number: len(stand.ended) == number)

    assert (stand.crew.slots(), stand.crew.recent.count) == (1, 9)


def test_crash_after_a_recall_is_attributed_to_the_running_call(stand: Stand) -> None:
    items = [call(number) for number in range(3)]
    stand.give(items)
    assert stand.crew.supervise() == RECALL_AFTER
    stand.clock.seconds += 1.0
    assert stand.crew.supervise() == stand.clock.seconds
    (executor,) = stand.crew.pool
    executor.process.kill()
    stand.turn_until(lambda: stand.ended)
    ((broken, outcome),) = stand.ended
    assert broken is items[0]
    assert outcome.failure is not None
    assert stand.returned == items[1:]


@pytest.mark.slow
def test_endless_generator_fails_before_exhausting_worker_memory(
    stand: Stand, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("agentd.worker.executors.outcomes.MAX_YIELDED", 4 << 20)
    items = [call(-1), call(1)]
    stand.give(items)
    stand.turn_until(lambda: stand.ended)
    ((endless, outcome),) = stand.ended
    assert endless is items[0]
    assert outcome.failure is not None
    assert (outcome.failure.type, outcome.outputs) == ("TooLarge", None)
    assert "more than 4 MiB" in outcome.failure.message
    assert stand.returned == items[1:]


def test_dismissed_executor_exits_despite_a_running_user_thread(
    stand: Stand,
) -> None:
    stand.give([call(-2)])
    stand.turn_until(lambda: stand.ended)
    (old,) = stand.crew.pool
    stand.crew.pool.replace_all()
    stand.crew.end_late(0.0)
    assert old in list(stand.crew.pool)
    stand.clock.seconds += STOP_LIMIT + 1
    stand.crew.end_late(0.0)
    stand.turn_until(lambda: old not in list(stand.crew.pool))


def test_code_that_loads_for_too_long_is_reported_as_that(stand: Stand) -> None:
    stand.code = "import threading; threading.Event().wait()"
    stand.crew.pool.replace_all()
    stand.crew.maintain(0.0)
    stand.clock.seconds += START_LIMIT + 1
    stand.crew.end_late(0.0)
    stand.turn_until(lambda: stand.broken)
    assert stand.broken == ["the code did not load within 300 seconds"]


@pytest.mark.slow
@pytest.mark.parametrize(("mean", "shares"), [(0.00001, [5, 0]), (0.002, [3, 2]), (2.0, [1, 1])])
def test_only_very_short_calls_share_an_executor_while_another_is_free(
    tmp_path: Path, mean: float, shares: list[int]
) -> None:
    stand = Stand(tmp_path, executors=2)
    stand.crew.set_pace(MeanDuration(mean=mean, seen=50))
    for number in range(1, 6):
        stand.crew.take(call(number))
    found = sorted((len(executor.calls) for executor in stand.crew.pool), reverse=True)
    stand.crew.close()
    assert found == shares


@pytest.mark.slow
def test_scaling_up_keeps_existing_executors(tmp_path: Path) -> None:
    stand = Stand(tmp_path, executors=2)
    before = {executor.process.pid for executor in stand.crew.pool}
    stand.crew.pool.size = 3
    for _ in range(3):
        stand.crew.pool.adjust(0.0)
    after = {executor.process.pid for executor in stand.crew.pool.serving_executors()}
    count = len(list(stand.crew.pool))
    stand.crew.close()
    assert after == before
    assert count == 3


@pytest.mark.slow
def test_failure_to_spawn_a_process_affects_no_other_executor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(*_arguments: object, **_options: object) -> None:
        raise BlockingIOError(errno.EAGAIN, "Resource temporarily unavailable")

    stand = Stand(tmp_path, executors=2)
    first, second = stand.crew.pool
    with monkeypatch.context() as full:
        full.setattr(subprocess, "Popen", refuse)
        first.process.kill()
        stand.turn_until(lambda: first not in list(stand.crew.pool))
        before = len(list(Path("/proc/self/fd").iterdir()))
        stand.clock.seconds += 1.0
        stand.crew.maintain(0.0)
        assert len(list(Path("/proc/self/fd").iterdir())) == before
        assert stand.crew.pool.serving_executors() == [second]
        second.process.kill()
        stand.turn_until(lambda: not list(stand.crew.pool))
    stand.clock.seconds += 60.0
    stand.crew.maintain(0.0)
    stand.turn_until(lambda: len(stand.ready) == 3)
    stand.crew.close()


@pytest.mark.slow
def test_pool_is_idle_when_all_desired_executors_are_idle(stand: Stand) -> None:
    pool = stand.crew.pool
    assert pool.is_idle
    stand.give([call(1)])
    assert not pool.is_idle
    stand.turn_until(lambda: stand.ended)
    assert pool.is_idle
    pool.size = 2
    assert not pool.is_idle
    pool.adjust(stand.clock.seconds)
    assert not pool.is_idle
    stand.turn_until(lambda: len(stand.ready) == 2)
    assert pool.is_idle


def test_outcomes_wait_longest_if_nothing_depends_on_them(stand: Stand) -> None:
    stand.give([call(0)])
    stand.crew.set_pace(MeanDuration(mean=0.005, seen=50))
    last = Commit(call(1), finished_commit("c1"))
    sending = Commit(
        call(2),
        replace(finished_commit("c2"), outgoing=(Outgoing(queue="next", message=message()),)),
    )
    awaited = Commit(replace(call(3), message=message(reply_to="sender")), finished_commit("c3"))
    waits = [stand.crew.linger(ended, []) for ended in ([last], [last, sending], [last, awaited])]
    assert waits == [pytest.approx(0.1225), MAX_LINGER, 0.0]


@pytest.mark.slow
def test_new_executors_leave_a_place_for_the_call_of_an_old_one(tmp_path: Path) -> None:
    stand = Stand(tmp_path, executors=2)
    crew = stand.crew
    stand.give([call(0)])
    crew.pool.replace_all()
    crew.pool.adjust(0.0)
    stand.turn_until(lambda: len(crew.pool.serving_executors()) == 2)
    crew.set_pace(MeanDuration(mean=2.0, seen=50))
    assert crew.take(call(1))
    crew.flush()
    stand.clock.seconds += 60
    assert not crew.take(call(2))
    assert len(crew.running_calls()) == crew.slots(), "waiting messages are left to other workers"
    (stand.folder / "gate").touch()
    stand.turn_until(lambda: len(stand.ended) == 2)
    assert crew.take(call(2))
    assert crew.take(call(3))
    assert len(crew.running_calls()) == 2
    crew.close()


@pytest.mark.slow
@pytest.mark.parametrize("code", [CODE, "import nothing_of_this_name"], ids=["loads", "fails"])
def test_start_of_a_replaced_executor_is_not_reported_for_the_new_code(
    stand: Stand, code: str
) -> None:
    pool, stand.code = stand.crew.pool, code
    pool.size = 2
    pool.adjust(0.0)
    pool.replace_all()
    pool.size = 0
    stand.ready.clear()
    stand.turn_until(lambda: not pool.has_executors())
    assert (stand.ready, stand.broken, pool.start_error) == ([], [], "")
