"""Sockets with `limit`, `fair` and `debounce`, served by real workers."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from agentd.worker.intake.partition_demand import INTAKE_PREFETCH
from flowctl import Flow
from flowctl.model.calls.held_calls import HeldQuery
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

RECIPE = """network: crm
processors:
  p:
    concurrency: 2
    source: &code
      code: |
        import os, time
        def sync(value):
            while os.path.exists(value.get("while", "")): time.sleep(0.01)
            return time.time()
        def pair(account, number): return number
        def save(value): return value["text"]
        def store(values): return [[value["n"] for value in values]] * len(values)
    sockets:
      sync: {limit: {by: account, concurrency: 1}}
      paced: {task: sync, limit: {by: account, rate: 10/s}, fair: {by: tenant}}
      pair: {limit: {by: account, concurrency: 1}}
      save: {debounce: {by: document, wait: 1s}}
      store: {limit: {by: account, concurrency: 1}, batch: {size: 8, wait: 50ms}}
      push: {task: sync, limit: {by: account, concurrency: 1, name: crm}}
  q:
    source: *code
    sockets:
      push: {task: sync, limit: {by: account, concurrency: 1, name: crm}}
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    made = start_cluster(request)
    made.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    return made


@pytest.fixture
def flow(cluster: Cluster) -> Iterator[Flow]:
    with Flow("crm", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


def count_held(cluster: Cluster) -> int:
    with cluster.control() as control:
        return sum(found.count for found in control.store.traffic.held.counts(HeldQuery()))


def pause(cluster: Cluster, processor: str) -> None:
    cluster.flowctl("pause", "processor", processor)
    with cluster.control() as control:
        until(lambda: "paused" in {w.status for w in cluster.workers(control)}, "it is paused")


def test_a_blocked_partition_holds_one_executor_and_keeps_its_order(
    flow: Flow, cluster: Cluster, tmp_path: Path
) -> None:
    (blocker := tmp_path / "blocker").touch()
    handles = flow.p.sync.send_many([{"account": "a", "while": str(blocker)}] * 200)
    flow.p.sync({"account": "b"}, timeout=60)
    assert count_held(cluster) == 199
    waited = cluster.invoke("wait", "queue", "p.sync", "--for", "empty", "--timeout", "100ms")
    assert "200 messages" in waited.stderr
    blocker.unlink()
    times = [handle.result(120) for handle in handles]
    assert times == sorted(times)


def test_calls_are_stored_while_all_executors_are_busy_and_outlast_their_limit(
    flow: Flow, cluster: Cluster, tmp_path: Path
) -> None:
    (blocker := tmp_path / "blocker").touch()
    first = flow.p.sync.send_many([{"account": key, "while": str(blocker)} for key in "ab"])
    until(lambda: all(handle.status == "running" for handle in first), "both executors are busy")
    handles = flow.p.sync.send_many([{"account": "a"}] * 20)
    until(lambda: count_held(cluster) == 20, "the calls are held")
    unlimited = RECIPE.replace("sync: {limit: {by: account, concurrency: 1}}", "sync: sync")
    cluster.flowctl("apply", "-", "-y", stdin=unlimited)
    blocker.unlink()
    assert all(handle.result(120) for handle in handles)
    cluster.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)


def test_a_rate_applies_to_each_partition(flow: Flow, cluster: Cluster) -> None:
    handles = flow.p.paced.send_many([{"account": "a", "tenant": n} for n in range(6)])
    times = [handle.result(60) for handle in handles]
    sent_at = handles[0].call.sent_at
    assert sent_at is not None
    assert "10 in 1" in cluster.flowctl("show", "socket", "p.paced")
    assert max(times) - sent_at.timestamp() >= 0.5


def test_a_partition_may_be_one_of_joined_arguments(flow: Flow) -> None:
    assert flow.p.pair(account="a", number=7, timeout=60) == 7


def test_a_batch_has_only_calls_that_have_their_place(flow: Flow) -> None:
    handles = flow.p.store.send_many([{"account": n % 2, "n": n} for n in range(6)])
    for batch in (handle.result(60) for handle in handles):
        assert len({n % 2 for n in batch}) == len(batch)


def test_callers_of_superseded_calls_get_the_result_of_the_last(
    flow: Flow, cluster: Cluster
) -> None:
    values = [{"document": 1, "text": text} for text in "abc"] + [{"text": "x"}, {"text": "y"}]
    handles = flow.p.save.send_many(values)
    assert [handle.result(60) for handle in handles] == ["c", "c", "c", "x", "y"]
    assert handles[0].call.id == handles[2].id
    assert "superseded" in cluster.flowctl("ls", "calls")
    assert "c" in cluster.flowctl("result", handles[0].id)
    assert handles[2].id in cluster.flowctl("show", "call", handles[0].id)


def test_neither_a_dead_letter_nor_a_replay_supersedes_a_later_value(
    flow: Flow, cluster: Cluster
) -> None:
    old = flow.p.save.send({"document": 2, "text": "old"})
    assert old.result(60) == "old"
    failed = flow.p.save.send({"document": 2})
    until(lambda: failed.status == "failed", "the call has failed")
    pause(cluster, "p")
    new = flow.p.save.send({"document": 2, "text": "new"})
    cluster.flowctl("errors", "retry", failed.id)
    cluster.flowctl("replay", old.id)
    cluster.flowctl("resume", "processor", "p")
    assert (new.result(60), failed.result(60)) == ("new", "new")


def test_high_calls_start_first_after_a_resume(flow: Flow, cluster: Cluster) -> None:
    pause(cluster, "p")
    normal = flow.p.sync.send_many([{"account": n} for n in range(3)])
    # More than the intake receives at once; all but the last wait for one place.
    values = [{"account": "busy"}] * (INTAKE_PREFETCH + 1) + [{"account": "last"}]
    *_, high = flow.p.sync.options(priority="high").send_many(values)
    cluster.flowctl("resume", "processor", "p")
    assert all(handle.result(120) for handle in (high, *normal))
    assert all(high.call.received_at <= handle.call.received_at for handle in normal)
    cluster.flowctl("queue", "purge", "p.sync", "--for-good", "-y")


def test_a_paused_processor_blocks_no_socket_that_shares_its_limit(
    flow: Flow, cluster: Cluster, tmp_path: Path
) -> None:
    (blocker := tmp_path / "blocker").touch()
    busy = flow.q.push.send({"account": "a", "while": str(blocker)})
    until(lambda: busy.status == "running", "the only executor is busy")
    behind = flow.q.push.send_many([{"account": key} for key in "ab"])
    until(lambda: count_held(cluster) == 2, "one waits for a place, and one has it")
    pause(cluster, "q")
    blocker.unlink()
    times = [flow.p.push({"account": key}, timeout=120) for key in "ab"]
    cluster.flowctl("resume", "processor", "q")
    assert min(handle.result(120) for handle in behind) > max(times)
