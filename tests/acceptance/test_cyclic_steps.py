"""Compositions and loops end although their calls go to full queues that depend on their senders."""

from contextlib import chdir
from pathlib import Path

import pytest

from flowctl import Flow
from tests.support.cluster import until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

CODE = """
import os, time
from flowctl import App, Composition
app = App("trees", concurrency=1)

@app.task
def total(counts: list[int]) -> int: return sum(counts)

@app.task(queue={"max_length": 8})
def walk(depth: int) -> Composition[int] | int:
    # RabbitMQ may accept a whole burst. Long calls are not prefetched, so the queue stays full.
    if not os.path.exists(MARK):
        time.sleep(0.3)
    return walk.map([depth - 1] * (30 if depth == 2 else 1)) | total if depth else 1

@app.task(queue={"max_length": 8}, processor="left")
def ping(depth: int) -> Composition[int] | int:
    return pong.map([depth - 1] * (30 if depth == 3 else 1)) | total if depth else 1

@app.task(queue={"max_length": 8}, processor="right")
def pong(depth: int) -> Composition[int] | int:
    return ping.map([depth - 1]) | total if depth else 1
"""


@pytest.mark.parametrize("backend", BACKENDS)
def test_tasks_that_call_themselves_or_each_other_end(
    request: pytest.FixtureRequest, backend: str, tmp_path: Path
) -> None:
    mark = tmp_path / "killed"
    env = {"FLOWCTL_FAILPOINT": f"timer.diverted:kill:1:{mark}"}
    cluster = start_cluster(request, backend, env=env)
    (tmp_path / "trees.py").write_text(f"MARK = {str(mark)!r}\n{CODE}")
    with chdir(tmp_path):
        cluster.flowctl("apply", "trees:app", "-y", "--wait")
    with Flow("trees", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        handles = [flow.tasks.walk.send(2), flow.left.ping.send(3)]
        assert [handle.result(150) for handle in handles] == [30, 30]
    assert mark.exists()


LOOP = """
import os, time

# Long calls are not prefetched, so both queues become full.
def step(path):
    time.sleep(0 if os.path.exists(MARK) else 0.3)
    for branch in range(3 if path else 20):
        yield [*path, branch]

def again(path):
    time.sleep(0 if os.path.exists(MARK) else 0.2)
    return len(path) < 2

def leaf(path):
    with open(LEAVES, "a") as file:
        file.write(f"{path}\\n")
"""
RECIPE = """
network: loop
processors:
  work: {source: {path: ., module: laps}, concurrency: 1, sockets: {step: {}, leaf: {}}}
  test: {type: gate, source: {path: ., module: laps}, concurrency: 1, sockets: {again: {task: again}}}
plugs:
  - {from: work.step, to: test.again, queue: {max_length: 2}}
  - {from: test.again, to: work.step, allow_cycle: true, queue: {max_length: 2}}
  - {from: test.again, to: work.leaf, 'on': reject}
"""


@pytest.mark.parametrize("backend", BACKENDS)
def test_a_loop_of_plugs_ends_although_its_queues_are_full(
    request: pytest.FixtureRequest, backend: str, tmp_path: Path
) -> None:
    mark = tmp_path / "killed"
    env = {"FLOWCTL_FAILPOINT": f"timer.diverted:kill:1:{mark}"}
    cluster = start_cluster(request, backend, env=env)
    leaves = tmp_path / "leaves"
    (tmp_path / "laps.py").write_text(f"MARK = {str(mark)!r}\nLEAVES = {str(leaves)!r}\n{LOOP}")
    (tmp_path / "loop.yaml").write_text(RECIPE)
    cluster.flowctl("apply", str(tmp_path / "loop.yaml"), "-y", "--wait")
    with Flow("loop", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        run = flow.work.step.send([])
        until(lambda: run.run_summary().status == "done", "the run is done", timeout=150)
    assert len(set(leaves.read_text().splitlines())) == 60
    assert mark.exists()
