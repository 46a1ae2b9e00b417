"""The shell says which task uses the CPU and the memory, what executors do, and whose calls wait."""

import json
from collections.abc import Iterator
from typing import Any

import pytest

from flowctl import Flow
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

MIB = 1 << 20
RECIPE = """network: shop
processors:
  p:
    source: &code
      code: |
        import asyncio, subprocess, sys, time
        kept = []
        def burn(seconds):
            end = time.thread_time() + seconds
            while time.thread_time() < end: pass
        def light(value): pass
        def leak(value): kept.append(b"x" * (4 << 20))
        def many(values):
            burn(0.1 * len(values))
            return values
        def program(value):
            code = "import time\\nheld = b'x' * (80 << 20)\\nwhile time.process_time() < 1: pass"
            subprocess.run([sys.executable, "-c", code], check=True)
        def hang(value):
            start = time.thread_time()
            held = b"x" * (60 << 20)  # new pages cost much CPU time on a virtual machine
            burn(0.5 - (time.thread_time() - start))
            time.sleep(600)
        async def compute(value): await asyncio.to_thread(burn, 1)
        async def wait(value): await asyncio.sleep(3)
    sockets:
      light: light
      leak: leak
      many: {batch: {size: 10, wait: 1s}}
      program: program
      killed: {task: hang, timeout: 5s}
  shared:
    source: *code
    concurrency: 4
    calls_per_executor: 4
    sockets: {compute: compute, wait: wait}
  busy:
    source: *code
    concurrency: 2
    sockets:
      hang: {limit: {concurrency: 1}, tags: {customer: customer}}
      light: {tags: {customer: customer}}
"""


@pytest.fixture(scope="module", params=["embedded", "servers"])
def cluster(request: pytest.FixtureRequest) -> Cluster:
    made = start_cluster(request, request.param, slots=8)
    made.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    with made.control() as control:  # what workers report before the first sample is not counted
        until(control.store.call_totals.mark, "the leader takes samples")
    return made


@pytest.fixture
def flow(cluster: Cluster) -> Iterator[Flow]:
    with Flow("shop", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


def read(cluster: Cluster, *arguments: str) -> Any:
    return json.loads(cluster.flowctl(*arguments, "-o", "json"))


def test_top_tasks_has_the_cpu_time_and_peak_memory_of_each_task(
    cluster: Cluster, flow: Flow
) -> None:
    flow.shared.wait.send(1)
    flow.shared.compute.send(1)
    for task in (flow.p.leak, flow.p.light, flow.p.many):
        for handle in task.send_many(range(10)):
            handle.result(timeout=60)
    flow.p.program(1, timeout=60)
    flow.p.killed.send(1)

    def tasks() -> dict[str, Any]:
        return {task["name"]: task for task in read(cluster, "top", "tasks")["items"]}

    until(lambda: tasks()["p.killed"]["dead"], "the call is killed", timeout=90, pause=1)
    until(lambda: (tasks()["p.killed"]["cpu_seconds"] or 0) > 0.45, "it is counted", pause=1)
    seconds = {name: task["cpu_seconds"] for name, task in tasks().items()}
    peaks = {name: (task["peak_memory"] or 0) / MIB for name, task in tasks().items()}

    expected = {"p.many": 1, "p.program": 1, "p.killed": 0.5, "shared.compute": 1}
    expected |= {"p.light": 0, "shared.wait": 0}
    assert {name: seconds[name] for name in expected} == pytest.approx(expected, abs=0.15)
    expected = {"p.leak": 40, "p.program": 82, "p.killed": 60, "p.light": 0, "p.many": 0}
    assert {name: peaks[name] for name in expected} == pytest.approx(expected, abs=8)
    assert not any(tasks()[name]["is_cpu_estimated"] for name in ("p.program", "p.killed"))


def test_show_worker_has_the_call_and_why_has_the_tags_of_those_behind_it(
    cluster: Cluster, flow: Flow
) -> None:
    first = flow.busy.hang.send({"customer": "first"})
    flow.busy.hang.send_many([{"customer": name} for name in ["big"] * 8 + ["small"] * 2])
    workers = cluster.flowctl("ls", "workers", "-o", "name").split()
    (worker,) = (name for name in workers if "busy" in name)

    def running() -> list[dict[str, Any]]:
        executors = read(cluster, "show", "worker", worker)["call_report"]["executors"]
        return [one for one in executors if one["line"] and (one["memory"] or 0) > 60 * MIB]

    (executor,) = until(running, "the line and the memory are reported", timeout=90, pause=1)
    assert (executor["call_id"], executor["socket"]) == (first.id, "busy.hang")
    shown = cluster.flowctl("show", "worker", worker)
    (row,) = (line for line in shown.partition("Executors")[2].splitlines() if " busy " in line)
    assert first.id[:12] in row
    assert "time.sleep(600)" in row

    tags = "most frequent tags in shop.busy.hang: customer=big 80%, customer=small 20%\n"
    assert tags in cluster.flowctl("why", "busy.hang")
    assert "most frequent tags" not in cluster.flowctl("why", "busy.light")
    assert read(cluster, "show", "queue", "busy.hang")["backlog"]["tags"] == [
        {"name": "customer", "value": "big", "calls": 8},
        {"name": "customer", "value": "small", "calls": 2},
    ]
