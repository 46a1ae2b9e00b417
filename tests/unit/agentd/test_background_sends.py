"""Background tasks of a real executor, and the sends that do not wait for the outcome of a call."""

import json
import sys
import sysconfig
from typing import Any

import pytest

from agentd.execution.frames import Kind
from flowctl.portable.tasks.list_keys import split_item_key
from tests.unit.agentd.test_inside_tasks import HEAD, PLACE
from tests.unit.executors import Bench, printed_text

CODE = """
kept = []

@app.task
def other(text: str = "") -> None: ...

async def waits():
    await asyncio.sleep(0.01)
    print("sent", (await other.asend("late")).id)

async def cannot_wait():
    await asyncio.sleep(0.01)
    try:
        await asyncio.to_thread(other.send, "late")
    except RuntimeError:
        pass

async def dies():
    1 / 0

@app.task
async def start(name: str) -> None:
    kept.append(asyncio.create_task(globals()[name]()))

@app.task
async def handle() -> None:
    kept.append(asyncio.create_task(dies()))
    await asyncio.sleep(0.25)
    await asyncio.gather(kept[-1], return_exceptions=True)

@app.task
async def join() -> None:
    await kept[0]
"""
COMMITS = f"""
import sys
sys.path.append({sysconfig.get_path("purelib")!r})
import django
from django.conf import settings
from django.db import transaction
settings.configure(DATABASES=dict(default=dict(ENGINE="django.db.backends.sqlite3", NAME=":memory:")))
django.setup()

@app.task
def commit(count: int) -> None:
    with transaction.atomic():
        for _ in range(3):
            transaction.on_commit(other.send)
        transaction.on_commit(lambda: other.send_many(["text"] * count))
        transaction.on_commit(lambda: other.options(key="k").send_many(["text"] * count))
"""


def log_until(bench: Bench, text: str) -> str:
    log = ""
    while text not in log:
        log += bench.next().body.decode()
    return log


@pytest.fixture
def bench(load: Any) -> Any:
    return load(HEAD + CODE, "start", "other", "join", "handle", place=PLACE)


def requested(bench: Bench) -> dict[str, Any]:
    """Return the request of a background task that sends after its call."""
    bench.call("start", "waits")
    request = bench.next()
    assert request.kind is Kind.REQUEST
    return request.head


def test_asend_between_calls_leaves_at_once(bench: Bench) -> None:
    request = requested(bench)
    parent, (send,) = request["head"]
    assert (parent, json.loads(send[3])) == ("", {"text": "late"})
    # The next call overtakes the answer, and is read with it.
    bench.send(Kind.CALL, b"null", id="c2", task="join", content_type="application/json")
    bench.send(Kind.CREDIT, number=request["number"], answer=None)
    while (frame := bench.next()).kind is Kind.OUTPUT:
        pass
    assert (frame.kind, frame.head.get("sends")) == (Kind.DONE, None)


@pytest.mark.slow
@pytest.mark.parametrize("python", [sys.executable], ids=["with Django"])
def test_each_send_of_on_commit_waits_until_the_worker_has_stored_it(load: Any) -> None:
    bench = load(HEAD + CODE + COMMITS, "commit", "other", place=PLACE)
    bench.send(Kind.CALL, b"1002", id="c1", task="commit", content_type="application/json")
    parts = []
    while (frame := bench.next()).kind is Kind.REQUEST:
        parts.append(frame.head["head"][1])
        bench.send(Kind.CREDIT, number=frame.head["number"], answer=None)
    assert (frame.kind, frame.head.get("sends")) == (Kind.DONE, None), frame.body
    assert [len(part) for part in parts] == [1, 1, 1, 1000, 2, 1002]
    assert [split_item_key(send[1]) for send in parts[-1][-2:]] == [("k", 1000), ("k", 1001)]


def test_a_send_that_the_worker_refuses_is_logged(bench: Bench) -> None:
    bench.send(Kind.CREDIT, number=requested(bench)["number"], error="no such socket")
    assert log_until(bench, "\n").startswith("ERROR flowctl: other() was not sent: no such socket")


def test_a_refused_send_is_logged_although_its_error_is_caught(bench: Bench) -> None:
    bench.call("start", "cannot_wait")
    assert log_until(bench, "\n").startswith("ERROR flowctl: other() was not sent")


@pytest.mark.slow
@pytest.mark.parametrize("calls", [1, 4])
def test_a_background_task_that_dies_is_logged(load: Any, calls: int) -> None:
    bench = load(HEAD + CODE, "start", place=PLACE, calls=calls)
    bench.call("start", "dies")
    assert "the background task dies() has failed" in log_until(bench, "ZeroDivisionError")


@pytest.mark.slow
def test_a_failure_that_its_call_reads_later_is_not_logged(bench: Bench) -> None:
    assert printed_text(bench.call("handle", {}, named=True), "error") == ""


def test_asend_in_a_hook_does_not_wait(benches: Any) -> None:
    bench = benches(code=f"{HEAD}{CODE}app.on_start(waits)", tasks=["other"], place=PLACE)
    while (frame := bench.next()).kind is Kind.OUTPUT:
        pass
    assert frame.head["message"].startswith("other() was sent outside of a call")
