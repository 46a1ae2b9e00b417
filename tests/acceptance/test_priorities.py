"""Priorities decide which call starts next, and calls expire."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl import CallFailed, Flow
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

RECIPE = """network: desk
processors:
  p:
    concurrency: 1
    source: &code
      code: |
        import os, time
        def note(value):
            path, name = value
            with open(path, "a") as ledger: ledger.write(f"{name}\\n")
            if name == "slow": time.sleep(0.05)
            if name == "bad": raise ValueError(name)
        def first(value): return value
    sockets:
      note: note
      urgent: {task: note, priority: high}
  q:
    concurrency: 1
    source: *code
    sockets: {first: first}
  sleepy:
    idle_after: 1s
    source: *code
    sockets: {first: first}
plugs:
  - q.first -> p.note
  - {from: sleepy.first, to: p.note, priority: low}
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    made = start_cluster(request)
    made.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    return made


@pytest.fixture
def flow(cluster: Cluster) -> Iterator[Flow]:
    with Flow("desk", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


def lines(ledger: Path) -> list[str]:
    return ledger.read_text().split() if ledger.exists() else []


def test_calls_start_by_their_own_inherited_or_default_priority(
    cluster: Cluster, flow: Flow, tmp_path: Path
) -> None:
    path = str(ledger := tmp_path / "ledger")
    cluster.flowctl("pause", "processor", "p", "--wait")
    flow.p.note.options(priority="low").send_many([[path, "low"]] * 30)
    flow.sleepy.first([path, "low"], timeout=60)
    flow.p.note.send_many([[path, "normal"]] * 300)
    flow.p.urgent.options(priority="normal").send([path, "normal"])
    flow.q.first([path, "normal"], timeout=60)
    cluster.flowctl("call", "q.first", json.dumps([path, "high"]), "--priority", "HIGH")
    flow.p.urgent.send([path, "high"])
    flow.p.note.options(priority="high").send_many([[path, "high"]] * 30)
    with cluster.control() as control:
        queues = [name for name in control.broker.queues() if not name.endswith(".dead")]
        until(
            lambda: sum(depth.ready for depth in control.broker.depth(queues).values()) == 365,
            "all messages wait",
        )
    cluster.flowctl("resume", "processor", "p")
    until(lambda: len(lines(ledger)) == 365, "all calls have run")
    assert lines(ledger) == ["high"] * 32 + ["normal"] * 302 + ["low"] * 31


def test_a_high_call_overtakes_prefetched_ones(
    cluster: Cluster, flow: Flow, tmp_path: Path
) -> None:
    path = str(ledger := tmp_path / "ledger")
    flow.p.note.send_many([[path, "slow"]] * 2000)
    until(lambda: len(lines(ledger)) > 10, "the backlog is being served")
    flow.p.note.options(priority="high")([path, "high"], timeout=60)
    assert lines(ledger).index("high") < 500
    cluster.flowctl("queue", "purge", "p.note", "-y")


def test_a_priority_wakes_an_idle_processor(cluster: Cluster, flow: Flow, tmp_path: Path) -> None:
    value = [str(tmp_path / "ledger"), "x"]
    for _ in range(2):  # the first creates the queue
        with cluster.control() as control:
            until(lambda: not control.store.fleet.workers("desk", "sleepy")[0].pid, "it is idle")
        assert flow.sleepy.first.options(priority="high")(value, timeout=60) == value


@pytest.mark.parametrize("action", ["resume", "pause"])
def test_an_expired_call_fails_and_its_dead_letter_runs(
    cluster: Cluster, flow: Flow, tmp_path: Path, action: str
) -> None:
    value = [str(ledger := tmp_path / "ledger"), "late"]
    cluster.flowctl(action, "processor", "p", "--wait")
    late = flow.p.urgent.options(expires=0.000_01).send(value)
    with pytest.raises(CallFailed, match="expired"):
        late.result(60)
    assert not lines(ledger)
    with cluster.control() as control:
        until(
            lambda: control.store.traffic.parked.messages("desk.p.urgent.dead", 50), "a dead letter"
        )
        until(lambda: not control.broker.peek("desk.p.urgent"), "it has left its queue")
    cluster.flowctl("resume", "processor", "p", "--wait")
    cluster.flowctl("queue", "retry", "p.urgent")
    until(lambda: lines(ledger) == ["late"], "it has run")
    assert flow.q.first.options(expires="1h")(value, timeout=60) == value


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("p.note --priority urgent", "expected high, normal or low"),
        ("p.note --expires soon", "invalid expires"),
        ("p.note --expires 1m --delay 1h", "before it can start"),
        ("q.first|p.note --expires 1m", "a composition cannot expire"),
    ],
)
def test_invalid_options_are_refused(cluster: Cluster, words: str, message: str) -> None:
    done = cluster.invoke("send", *words.split())
    assert (done.returncode, message in done.stderr) == (2, True), done.stderr
