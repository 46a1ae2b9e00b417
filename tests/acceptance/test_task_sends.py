"""Tasks that send, retry and log, inside the hooks of their app: with real daemons, and in a local run."""

import json
import re
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from flowctl.model.calls.calls import Call
from flowctl.model.states import CallStatus
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

APP = """
import os, sys
from flowctl import App

app = App("shop", include=["shop_tasks"], concurrency=2, retry={"max": 2, "backoff": 0.01})

@app.before_import
def set_up():
    sys.is_set_up = True

@app.around_call
def report(context):
    yield
    print("ended", context.socket)
"""
TASKS = """
import logging, os, signal, sys, threading
from datetime import date
from flowctl import App, Context, Fail, Retry
from shop_app import app

assert sys.is_set_up

@app.task
def note(name: str, day: date = date.min) -> str:
    return f"{name} {day.year}"

@app.task(context=True)
def order(context: Context, end: str) -> str:
    logging.getLogger("orders").warning("attempt %d", context.attempt)
    handle = note.send(f"attempt {context.attempt}", date(2030, 1, 1))
    if context.attempt == 1:
        if end == "kill":
            os.kill(os.getpid(), signal.SIGKILL)
        raise Fail("declined") if end == "fail" else Retry(after="10ms")
    thread = threading.Thread(target=note.options(delay=0.01).send, args=["thread"])
    thread.start()
    thread.join()
    ship.send()
    ship.send()
    return handle.id

@app.task(processor="shipping")
async def ship() -> str:
    return (await note.options(key="once").asend("keyed")).id

@app.task
def relay(name: str) -> str:
    return note.options(separate=True, key=name, tags={"order": name}, delay=0.01).send(name).id

@App("bank").task
def pay() -> None: ...

@app.task(retry=0)
def misuse(how: str) -> None:
    note.send("lost")
    if how == "missing":
        app.task(name="later")(lambda: None).send()
    else:
        eval(how)
"""
SENT = ["attempt 2 2030", "keyed 1", "thread 1"]


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """A cluster with the app, on each pair of database and broker."""
    if request.param == "servers":
        request.getfixturevalue("rabbit_server")  # a separate virtual host
    made = start_cluster(request, request.param)
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(write_project(tmp_path_factory.mktemp("project")))
        made.flowctl("apply", "shop_app:app", "--wait")
    return made


def write_project(folder: Path) -> Path:
    (folder / "shop_app.py").write_text(APP)
    (folder / "shop_tasks.py").write_text(TASKS)
    return folder


def run(cluster: Cluster, socket: str, value: str) -> tuple[list[Call], dict[str, Any]]:
    """Return the calls of a complete run, the first one first, and their results."""
    run_id = re.findall("[0-9a-f]{32}", cluster.flowctl("send", socket, json.dumps(value)))[0]
    cluster.invoke("wait", "run", run_id)
    with cluster.control() as control:
        calls = control.store.traffic.calls
        assert control.store.traffic.runs.state(run_id).has_ended
        found = sorted(calls.run(run_id), key=lambda call: bool(call.parent))
        results = calls.results_of(run_id, [call.socket for call in found])
    return found, {call.id: json.loads(result.body) for call, result in results}


def test_only_the_attempt_that_succeeds_sends_and_a_key_runs_once(cluster: Cluster) -> None:
    calls, results = run(cluster, "tasks.order", "retry")
    notes = {results[call.id]: call for call in calls if call.socket == "tasks.note"}
    ships = [call for call in calls if call.socket == "shipping.ship"]
    assert (len(calls), sorted(notes)) == (6, SENT)
    assert results[calls[0].id] == notes["attempt 2 2030"].id
    assert [results[ship.id] for ship in ships] == [notes["keyed 1"].id] * 2
    assert Counter(call.parent for call in calls)[calls[0].id] == calls[0].outputs == 4
    assert "tasks.note" in cluster.flowctl("trace", calls[0].id)

    def logged() -> list[tuple[str, str]]:
        lines: Any = cluster.json("logs", "--grep", "attempt|ended tasks.order")
        return [(i["level"], i["text"]) for i in lines["items"] if i["call_id"] == calls[0].id]

    until(lambda: len(logged()) >= 3, "the lines are logged")
    assert logged() == [
        ("warning", "WARNING orders: attempt 1"),
        ("warning", "WARNING orders: attempt 2"),
        ("print", "ended tasks.order"),
    ]
    calls, results = run(cluster, "tasks.order", "kill")
    notes_again = [results[call.id] for call in calls if call.socket == "tasks.note"]
    assert sorted(notes_again) == ["attempt 2 2030", "thread 1"]


@pytest.mark.parametrize(
    ("socket", "value", "expected"),
    [
        ("order", "fail", "Fail: declined"),
        ("misuse", "missing", 'send: cannot send to "tasks.later": shop has no such'),
        ("misuse", "pay.send()", "RuntimeError: cannot send to bank/tasks.pay"),
    ],
)
def test_a_failed_call_sends_nothing(
    cluster: Cluster, socket: str, value: str, expected: str
) -> None:
    (call,), _ = run(cluster, f"tasks.{socket}", value)
    assert (call.status, call.attempt, call.outputs) == (CallStatus.FAILED, 1, 0)
    assert call.failure
    assert f"{call.failure.type}: {call.failure.message}".startswith(expected)


def test_a_separate_run_starts_once(cluster: Cluster) -> None:
    (sender,), results = run(cluster, "tasks.relay", "apart")
    run_id = results[sender.id]
    cluster.flowctl("wait", "run", run_id)
    (repeat,), results = run(cluster, "tasks.relay", "apart")
    assert results[repeat.id] == run_id
    found = cluster.json("find", "order=apart")["items"]
    assert [(run["id"], run["status"], run["calls"]) for run in found] == [(run_id, "done", 1)]
    assert f"by call {sender.id} of tasks.relay" in cluster.flowctl("show", "call", run_id)


def test_a_local_run_sends_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(write_project(tmp_path))
    unstarted = Cluster(tmp_path / "home")
    done = unstarted.invoke("run", "--local", "shop_app:app", "--input", 'tasks.order="retry"')
    assert done.returncode == 0, done.stderr
    assert sorted(re.findall(r"attempt \d 2030|keyed 1|thread 1", done.stdout)) == SENT
    assert (done.stdout + done.stderr).count("WARNING orders: attempt 1") == 1
    (tmp_path / "shop_tasks.py").write_text(TASKS + "note.send('early')")
    assert "note() was sent outside of a call" in unstarted.invoke("plan", "shop_app:app").stderr
