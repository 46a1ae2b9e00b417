"""Tasks of a failed async call do not continue in later calls of a real executor; background tasks do."""

import json
from collections.abc import Iterator

import pytest

from tests.support import executor_harness
from tests.support.flows import item, route

CODE = """
import asyncio, sys
sys.modules["flowctl_executor.interrupts"].GRACE = 0.5
steps, kept, users = [], [], []

async def repeat(name):
    while True:
        await asyncio.sleep(0)
        steps.append(name)

async def fail():
    await asyncio.sleep(0.01)
    raise ValueError

async def use_connection(name):
    users.append(asyncio.current_task())
    await repeat(name)

async def supervise(name, begin):
    await begin.wait()
    await asyncio.create_task(repeat(name))

async def resist(name):
    while True:
        try: await repeat(name)
        except asyncio.CancelledError: pass

async def rows(form):
    if form == "steps":
        steps.clear()
        await asyncio.sleep(0.01)
        return sorted(set(steps))
    if form == "earlier":
        rows.begin = asyncio.Event()
        asyncio.create_task(supervise(form, rows.begin))
        return
    if form == "gather": await asyncio.gather(fail(), repeat(form))
    if form == "connection": await asyncio.gather(fail(), use_connection(form))
    if form == "task": task = asyncio.create_task(repeat(form))
    if form == "resist": task = asyncio.create_task(resist(form))
    if form == "wake earlier": rows.begin.set()
    if form == "pool":
        begin = asyncio.Event()
        kept.append(asyncio.create_task(supervise(form, begin)))
        begin.set()
    await fail()
"""


class Stand(executor_harness.Stand):
    code = CODE

    def call(self, form: str) -> object:
        """Return the result of a call, or the type of its failure."""
        self.ended.clear()
        self.turn_until(self.crew.pool.serving_executors)
        self.give([item(route(), body=json.dumps(form).encode())])
        self.turn_until(lambda: self.ended)
        ((_, outcome),) = self.ended
        return outcome.failure.type if outcome.failure else json.loads(outcome.result.body)


@pytest.fixture
def stand(tmp_path) -> Iterator[Stand]:
    made = Stand(tmp_path)
    yield made
    made.crew.close()


@pytest.mark.slow
def test_tasks_of_a_failed_call_are_cancelled(stand: Stand) -> None:
    for form in ("gather", "task", "connection"):
        assert stand.call(form) == "ValueError"
        assert stand.call("steps") == []
    assert len(stand.ready) == 1, "the executor stays"


@pytest.mark.slow
def test_background_tasks_and_their_children_survive_failed_calls(stand: Stand) -> None:
    assert stand.call("earlier") is None
    for form in ("wake earlier", "pool", "gather"):
        assert stand.call(form) == "ValueError"
    assert stand.call("steps") == ["earlier", "pool"]


@pytest.mark.slow
def test_a_task_that_resists_ends_with_its_executor(stand: Stand) -> None:
    calls = [item(route(), call_id=f"c{n}", body=b'"resist"') for n in range(2)]
    stand.give(calls)
    stand.turn_until(lambda: len(stand.ready) == 2)
    assert [call for call, _ in stand.ended] == calls[:1]
    assert stand.returned == calls[1:]
    assert stand.call("steps") == []
