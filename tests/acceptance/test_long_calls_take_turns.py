"""Calls that take time use all executors, and a busy worker keeps no call from its queue."""

import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl import Flow
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

RECIPE = """network: mill
processors:
  p:
    concurrency: 3
    source:
      code: |
        import os, time
        def work(value):
            folder, name = value
            if name:
                with open(f"{folder}/ledger", "a") as ledger: ledger.write(f"{name}\\n")
                while not os.path.exists(f"{folder}/{name}") and not os.path.exists(f"{folder}/all"):
                    time.sleep(0.02)
    sockets: {long: work, many: work, rare: work}
  single:
    concurrency: 1
    source:
      code: |
        import time
        def work(value):
            folder, name = value
            with open(f"{folder}/ledger", "a") as ledger: ledger.write(f"{name}\\n")
            time.sleep(0.5)
    sockets:
      plain: work
      short_queue: {task: work, queue: {max_length: 100}}
      limited: {task: work, limit: {concurrency: 5}}
"""


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    made = start_cluster(request, request.param)
    made.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    return made


@pytest.fixture
def flow(cluster: Cluster, tmp_path: Path) -> Iterator[Flow]:
    (tmp_path / "ledger").touch()
    with Flow("mill", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened
    (tmp_path / "all").touch()


def await_starts(folder: Path, count: int) -> list[str]:
    until(lambda: len((folder / "ledger").read_text().split()) >= count, f"{count} calls start")
    return (folder / "ledger").read_text().split()


def await_long_calls(folder: Path) -> None:
    """Wait until the running calls are so long that the worker fetches no spare call."""
    until(lambda: time.time() - (folder / "ledger").stat().st_mtime > 1, "the calls are long")


def await_ready(cluster: Cluster, queue: str, count: int) -> None:
    with cluster.control() as control:
        until(lambda: control.broker.depth([queue])[queue].ready == count, f"{count} are queued")


def test_a_backlog_fills_the_executors_beside_a_long_call_and_lets_another_task_pass(
    cluster: Cluster, flow: Flow, tmp_path: Path
) -> None:
    folder = str(tmp_path)
    flow.p.long.send([folder, "long"])
    await_starts(tmp_path, 1)

    flow.p.many.send_many([[folder, f"many{number}"] for number in range(10)])
    first = await_starts(tmp_path, 3)[1]
    await_ready(cluster, "mill.p.many", 8)

    flow.p.rare.send([folder, "rare"])
    await_ready(cluster, "mill.p.rare", 1)
    await_long_calls(tmp_path)
    (tmp_path / first).touch()
    assert await_starts(tmp_path, 4)[3] == "rare"

    (tmp_path / "all").touch()
    assert len(set(await_starts(tmp_path, 12))) == 12


def test_a_batch_behind_quick_calls_returns_to_its_queue_while_its_first_calls_run(
    cluster: Cluster, flow: Flow, tmp_path: Path
) -> None:
    folder = str(tmp_path)
    quick = [[folder, ""]] * 2000
    flow.p.many.send_many(quick + [[folder, f"slow{number}"] for number in range(50)])
    running = await_starts(tmp_path, 3)
    await_long_calls(tmp_path)

    with cluster.control() as control:  # some quick calls may have been overtaken

        def queued_slow_calls() -> int:
            messages = control.broker.peek("mill.p.many", limit=len(quick) + 50)
            return sum(b'"slow' in message.body for message in messages)

        until(lambda: queued_slow_calls() == 47, "the calls are back", timeout=60, pause=0.3)

    cluster.flowctl("queue", "purge", "p.many", "-y")
    (tmp_path / "all").touch()
    flow.p.many([folder, "later"], timeout=60)

    assert await_starts(tmp_path, 4) == [*running, "later"]


@pytest.mark.parametrize(("busy", "rare"), [("plain", "short_queue"), ("limited", "plain")])
def test_a_backlog_does_not_starve_a_task_with_a_separate_lane(
    cluster: Cluster, flow: Flow, tmp_path: Path, busy: str, rare: str
) -> None:
    getattr(flow.single, busy).send_many([[str(tmp_path), "busy"]] * 40)
    await_starts(tmp_path, 1)

    getattr(flow.single, rare)([str(tmp_path), "rare"], timeout=60)
    cluster.flowctl("queue", "purge", f"single.{busy}", "-y")

    assert await_starts(tmp_path, 1).index("rare") < 20
