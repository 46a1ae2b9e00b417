"""`calls_per_executor`: the calls of an app share one process and one slot."""

import json
from collections.abc import Iterator
from contextlib import chdir
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from flowctl import CallFailed, Flow
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

APP = """
import asyncio, contextvars, os, time
from flowctl import App, Context

app = App("web", concurrency=20, calls_per_executor=20)
VERSION = 1
own = contextvars.ContextVar("own")

@app.around_call
def name_call(context):
    own.set(context.call_id)
    yield
    print("after", own.get())

@app.task(processor="p", context=True)
async def fetch(context: Context, gate: str, number: int) -> list[int]:
    while not os.path.exists(gate): await asyncio.sleep(0.02)
    store.send(context.call_id)
    return [number, VERSION, os.getpid()]

@app.task(processor="p", context=True)
def store(context: Context, sender: str) -> None:
    assert (sender, own.get()) == (context.parent, context.call_id)

@app.task(processor="p")
async def block(gate: str) -> None:
    while not os.path.exists(gate): time.sleep(0.05)

@app.task(processor="p", batch={"size": 2, "wait": "1m"})
async def double(values: list[int]) -> list[int]:
    return [2 * value for value in values]

@app.task(processor="p")
def crash() -> None:
    os._exit(3)

@app.task(processor="p", timeout="1s")
def hang() -> None:
    time.sleep(600)
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    made = start_cluster(request, slots=1)
    try:
        apply(made, APP)
        yield made
    finally:
        (made.home / "gate").touch()


@pytest.fixture
def flow(cluster: Cluster) -> Iterator[Flow]:
    with Flow("web", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


def apply(cluster: Cluster, code: str) -> None:
    (folder := cluster.home / "code").mkdir(exist_ok=True)
    (folder / "web.py").write_text(code)
    (folder / "requirements.txt").touch()
    with chdir(folder):
        cluster.flowctl("apply", "web:app", "-y", "--wait")


def fetch(cluster: Cluster, flow: Flow, gate: Path, count: int) -> list[Any]:
    """Return the handles of calls that all run."""
    handles = [flow.p.fetch.send(gate=str(gate), number=number) for number in range(count)]
    until(lambda: load(cluster)["busy"] == count, "all calls run")
    return handles


def load(cluster: Cluster) -> Any:
    return json.loads(cluster.flowctl("top", "-o", "json"))["processors"][0]


def test_calls_in_flight_survive_a_crash_a_stuck_thread_and_new_code(
    cluster: Cluster, flow: Flow
) -> None:
    handles = fetch(cluster, flow, cluster.home / "gate", 10)
    figures = [load(cluster)[key] for key in ("executors", "running_concurrency", "busy_percent")]
    assert figures == [1, 20, 50.0]
    assert "1 of 1 slot in use" in cluster.flowctl("status")
    with pytest.raises(CallFailed, match="exited with 3"):
        flow.p.crash(timeout=60)
    with pytest.raises(CallFailed, match="longer than 1 s"):
        flow.p.hang(timeout=60)
    apply(cluster, APP.replace("VERSION = 1", "VERSION = 2"))
    assert flow.p.fetch(gate=str(cluster.home), number=0, timeout=60)[1] == 2
    (cluster.home / "gate").touch()
    assert [handle.result(60)[:2] for handle in handles] == [[number, 1] for number in range(10)]
    assert {handle.call.attempt for handle in handles} == {1}
    assert f"after {handles[3].id}\n" in cluster.flowctl("show", "call", handles[3].id)
    with cluster.control() as control:
        page = partial(control.store.traffic.calls.page, CallFilter(status=(CallStatus.FINISHED,)))
        senders = {handle.id for handle in handles}
        until(lambda: senders <= {call.parent for call in page()[0]}, "each sent its own message")


def test_batches_share_the_executor(flow: Flow) -> None:
    assert [handle.result(60) for handle in flow.p.double.send_many(range(4))] == [0, 2, 4, 6]


def test_why_names_the_line_that_blocks_the_loop(
    cluster: Cluster, flow: Flow, tmp_path: Path
) -> None:
    handle = flow.p.block.send(gate=str(tmp_path / "gate"))
    line = "blocked at web.py:27 in block: while not os.path.exists(gate): time.sleep(0.05)"
    until(lambda: line in cluster.invoke("why", "web/p").stdout, "the loop is reported")
    (tmp_path / "gate").touch()
    assert handle.result(60) is None


def test_plan_warns_if_the_concurrency_is_left_at_one(cluster: Cluster) -> None:
    recipe = "network: c\nprocessors: {p: {source: {code: 'f = id'}, calls_per_executor: 2, sockets: {f: f}}}"
    planned = cluster.invoke("plan", "-", stdin=recipe)
    assert "p runs one call at a time" in planned.stdout + planned.stderr


def test_a_command_is_refused(cluster: Cluster) -> None:
    recipe = "network: c\nprocessors: {p: {source: {command: [cat]}, calls_per_executor: 2, sockets: {s: {}}}}"
    refused = cluster.invoke("plan", "-", stdin=recipe)
    assert "a command answers one call at a time" in refused.stderr
