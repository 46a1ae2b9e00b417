"""Sockets with `batch`: the function gets lists, and each value remains a call."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl import CallFailed, Flow
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

RECIPE = """network: model
processors:
  p:
    concurrency: 1
    source: &code
      code: |
        import asyncio, os, time
        def double(values):
            if "raise" in values: raise ValueError("bad value")
            if "crash" in values: os._exit(3)
            if "hang" in values: time.sleep(60)
            return [2 * value for value in values if value != "short"]
        async def describe(values, context, emit):
            await asyncio.sleep(0)
            print("printed")
            for value, own in zip(values, emit): own("data", value)
            return [
                KeyError(value) if value < 0 else [len(values), own.call_id]
                for value, own in zip(values, context)
            ]
        def hold(paths):
            while not os.path.exists(paths[0]): time.sleep(0.02)
            return [len(paths)] * len(paths)
        def occupy(values): return hold([value["path"] for value in values])
        def keep(value): return value
    sockets:
      double: {batch: {size: 32, wait: 10ms}}
      limited: {task: double, batch: {size: 2, wait: 1m}, timeout: 4s}
      describe: {batch: {size: 3, wait: 1m}}
      hold: {batch: {size: 2, wait: 1m}}
      keep: keep
  shared:
    concurrency: 4
    calls_per_executor: 4
    source: *code
    sockets:
      double: {batch: {size: 4}}
      occupy: {batch: {size: 2, wait: 1m}, limit: {by: key, concurrency: 1}}
plugs:
  - p.describe -> p.keep
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    made = start_cluster(request)
    made.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    return made


@pytest.fixture
def flow(cluster: Cluster) -> Iterator[Flow]:
    with Flow("model", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


def test_a_single_value_starts_after_the_wait(flow: Flow) -> None:
    assert flow.p.double(21, timeout=60) == 42


@pytest.mark.parametrize(
    ("bad", "count", "failure"),
    [("raise", 1000, "bad value"), ("short", 40, "list of 0 for 1"), ("crash", 4, "exited with 3")],
)
def test_one_bad_value_makes_one_dead_letter(
    cluster: Cluster, flow: Flow, bad: str, count: int, failure: str
) -> None:
    handles = flow.p.double.send_many([0, bad, *range(2, count)])
    with pytest.raises(CallFailed, match=failure):
        handles.pop(1).result(120)
    assert [handle.result(120) for handle in handles] == [0, *range(4, 2 * count, 2)]
    assert {handle.call.attempt for handle in handles[:40]} == {1}
    with cluster.control() as control:
        letters = until(
            lambda: control.store.traffic.parked.messages("model.p.double.dead", 50),
            "a dead letter",
        )
        assert [letter.body.decode() for letter in letters] == [f'"{bad}"']
        control.store.traffic.parked.clear("model.p.double.dead")


def test_a_crash_among_several_batches_in_one_executor_fails_one_call(flow: Flow) -> None:
    crashing, *others = flow.shared.double.send_many(["crash", *range(7)])
    assert [handle.result(120) for handle in others] == list(range(0, 14, 2))
    assert {handle.call.attempt for handle in others} == {1}
    with pytest.raises(CallFailed, match="exited with 3"):
        crashing.result(120)


def test_only_the_slow_value_times_out(flow: Flow) -> None:
    good, slow = flow.p.limited.send_many([1, "hang"])
    assert (good.result(60), good.call.attempt) == (2, 1)
    with pytest.raises(CallFailed, match="longer than 4 s"):
        slow.result(60)


def test_each_value_has_its_context_events_failure_and_plugs(flow: Flow) -> None:
    first, failing, last = flow.p.describe.send_many([1, -2, 3])
    with pytest.raises(CallFailed, match="KeyError"):
        failing.result(60)
    for handle, value in ((first, 1), (last, 3)):
        assert (handle.result(60), handle.progress) == ([3, handle.id], value)
        assert handle.call.output == "printed\n"
        until(lambda: len(handle.trace()) == 2, "the call behind the plug")  # noqa: B023


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_a_cancelled_call_keeps_its_place_until_its_batch_ends(
    flow: Flow, tmp_path: Path, is_interrupted: bool
) -> None:
    occupy, go = flow.shared.occupy, tmp_path / "go"
    cancelled, other = occupy.send_many([{"key": key, "path": str(go)} for key in "ab"])
    until(lambda: other.status == "running", "the batch is shown as running")
    behind = occupy.send_many([{"key": key, "path": str(tmp_path)} for key in "ab"])
    assert cancelled.cancel()
    # With a free place, the first call behind would be in the next batch.
    free = occupy.send_many([{"key": key, "path": str(tmp_path)} for key in "cd"])
    assert [handle.result(60) for handle in free] == [2, 2]
    assert behind[0].status == "queued"
    if is_interrupted:
        assert other.cancel()
    else:
        go.touch()
        assert other.result(60) == 2
    assert [handle.result(60) for handle in behind] == [2, 2]
    assert cancelled.status == "cancelled"


def test_a_cancelled_call_ends_while_its_batch_continues(flow: Flow, tmp_path: Path) -> None:
    cancelled, other = flow.p.hold.send_many([str(tmp_path / "go")] * 2)
    until(lambda: other.status == "running", "the batch is shown as running")
    assert cancelled.cancel()
    until(lambda: cancelled.status == "cancelled", "the call is cancelled")
    (tmp_path / "go").touch()
    assert other.result(60) == 2


MOVED = """network: moved
processors:
  one: {source: &code {code: "def mail(to): return [[name] for name in to]\\ndef note(x): pass"}, sockets: {%s}}
  two: {source: *code, sockets: {%s}}
"""


@pytest.mark.parametrize("operation", ["rename", "move"])
def test_a_waiting_batch_follows_its_socket_as_a_list(cluster: Cluster, operation: str) -> None:
    def apply(one: str, two: str) -> None:
        cluster.flowctl("apply", "-", "-y", "--wait", stdin=MOVED % (one, two))

    batch = "mail: {batch: {size: 2, wait: 1m}}"
    apply(f"{batch}, first: note", "second: note")
    with Flow("moved", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        waiting = flow.one.mail.send("ann")
        with cluster.control() as control:
            queue = "moved.one.mail"
            until(lambda: control.broker.depth([queue])[queue].unacked, "the worker has the call")
        purge = cluster.invoke("queue", "purge", queue, "-y")
        assert "workers have already received 1 message" in purge.stderr
        if operation == "rename":
            cluster.flowctl("rename", "processor", "moved/one", "other")
        else:
            apply("first: note", f"{batch}, second: note")
        later = flow.one.mail.send("bob")
        assert (waiting.result(50), later.result(50)) == (["ann"], ["bob"])
    cluster.flowctl("delete", "network", "moved", "--purge", "-y")
