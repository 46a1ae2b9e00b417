"""Every crash window by name: a kill exactly there loses nothing and doubles nothing."""

import re
from datetime import timedelta
from pathlib import Path

import psutil
import pytest

from flowctl.base.failpoints import POINTS
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import CallId, RunId, new_id
from tests.chaos.checker import judge
from tests.chaos.messages import PLUGS, STAGES, count_finished, drain, recipe, results
from tests.chaos.runner import running_processors
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

CALLS = 200
WINDOWS = [
    point
    for point in POINTS
    if point.startswith(("worker.", "agent.")) or point == "scheduler.placed"
    if point != "worker.started"
]
"""The points that a flow of calls passes; a house test holds that the others are tried elsewhere."""
JOIN = """
  pair:
    source: {code: "def add(left, right): return left + right"}
    sockets: {add: add}
"""
SINGLE_START = """
version: 1
network: %s
processors:
  bank:
    source: {code: "def pay(amount): print(amount, end='', file=open('%s', 'a'))"}
    track: none
    sockets: {pay: {at_most_once: true, retry: 3}}
"""
LONG_SINGLE_START = """
version: 1
network: claimed
processors:
  bank:
    source:
      code: |
        import time
        def pay(amount):
            print(amount, end='', file=open('%s', 'a'))
            time.sleep(600)
    sockets: {pay: {at_most_once: true}}
"""


def send(cluster: Cluster) -> dict[str, int]:
    """Send numbers into the first stage and return them by id."""
    numbers = {new_id(): number for number in range(CALLS)}
    with cluster.control() as control:
        control.broker.publish(
            [
                Outgoing(
                    queue="chaos.one.step",
                    message=Message(id=CallId(i), run_id=RunId(i), body=str(n).encode()),
                )
                for i, n in numbers.items()
            ]
        )
    return numbers


@pytest.mark.parametrize("point", WINDOWS)
def test_no_crash_window_loses_or_duplicates_messages(
    request: pytest.FixtureRequest, point: str, tmp_path: Path
) -> None:
    mark = tmp_path / "killed"
    env = {"FLOWCTL_FAILPOINT": f"{point}:kill:1:{mark}", "FLOWCTL_CLAIM_AFTER": "1"}
    cluster = start_cluster(request, home=tmp_path, agents=1, slots=8, env=env)
    journal = tmp_path / "journal"
    text, plugs = recipe(journal, concurrency=1), PLUGS
    if point == "worker.claimed":
        text = with_long_call(text)
    if point == "worker.streamed":
        text, plugs = with_stream(text), [PLUGS[0], f"{PLUGS[1]}#1"]
    if point == "worker.joined":
        text = with_join(text)
    if point in ("worker.held", "worker.taken"):
        text = text.replace("{step: step}", "{step: {limit: {concurrency: 1}}}")
    (tmp_path / "recipe.yaml").write_text(text)
    cluster.flowctl("apply", str(tmp_path / "recipe.yaml"), "-y")
    with cluster.control() as control:
        until(lambda: running_processors(control) >= set(STAGES), "all stages serve")
        numbers = send(cluster)
        until(mark.exists, f"{point} is reached")
        until(lambda: count_finished(control) >= CALLS, "all calls end")
        drain(control)
        verdict = judge(numbers, {}, results(control), plugs, journal)
    assert (verdict.lost, verdict.doubled, verdict.wrong) == ([], [], []), verdict.sentence()
    # Only what ran when its worker was killed may have run again; after an ack one more may have come.
    most = {"worker.executed": 64, "worker.streamed": 64, "worker.acked": 2}.get(point, 1)
    assert verdict.again <= most, verdict.sentence()


@pytest.mark.parametrize("backend", BACKENDS)
@pytest.mark.parametrize(("point", "starts"), [("worker.started", 0), ("worker.executed", 1)])
def test_a_call_that_starts_once_becomes_a_dead_letter(
    request: pytest.FixtureRequest, backend: str, point: str, starts: int, tmp_path: Path
) -> None:
    env = {"FLOWCTL_FAILPOINT": f"{point}:kill:1:{tmp_path / 'killed'}"}
    cluster = start_cluster(request, backend, home=tmp_path, env=env)
    ledger = tmp_path / "ledger"
    ledger.touch()
    (tmp_path / "recipe.yaml").write_text(SINGLE_START % (point.replace(".", "-"), ledger))
    cluster.flowctl("apply", str(tmp_path / "recipe.yaml"), "-y")
    call_id = cluster.flowctl("send", "bank.pay", "1").strip()
    (letter,) = until(
        lambda: cluster.json("queue", "peek", "bank.pay", "--dead")["items"], "a dead letter"
    )
    assert letter["reason"].startswith("interrupted: its worker was lost")
    assert "`at_most_once`" in letter["reason"]
    assert len(ledger.read_text()) == starts
    cluster.flowctl("errors", "retry", call_id)
    until(lambda: cluster.json("show", "call", call_id)["status"] == "finished", "the retry ends")
    assert len(ledger.read_text()) == starts + 1


def with_long_call(text: str) -> str:
    """Let the first call of each stage run for longer than a delivery may be held."""
    return text.replace("        def step", "        import time\n        def step").replace(
        "            return n", "            time.sleep(2.5 if n == 0 else 0)\n            return n"
    )


def with_join(text: str) -> str:
    """Add a join that takes both arguments from the second stage."""
    plugs = (
        "  - {from: two.step, to: pair.add, argument: left}\n"
        "  - {from: two.step, to: pair.add, argument: right}\n"
    )
    return text.replace("plugs:\n", JOIN.strip("\n") + "\nplugs:\n" + plugs)


def with_stream(text: str) -> str:
    """Let the second stage pass on its value as a stream."""
    first, second, rest = re.split(r"(?m)^(?=  two:|  three:)", text)
    second = second.replace("return n", "yield n").replace("{step: step}", "{step: {stream: true}}")
    return first + second + rest


@pytest.mark.parametrize("backend", BACKENDS)
def test_a_long_call_starts_once_although_only_its_claim_has_the_message(
    request: pytest.FixtureRequest, backend: str, tmp_path: Path
) -> None:
    cluster = start_cluster(request, backend, home=tmp_path, env={"FLOWCTL_CLAIM_AFTER": "1"})
    ledger = tmp_path / "ledger"
    (tmp_path / "recipe.yaml").write_text(LONG_SINGLE_START % ledger)
    cluster.flowctl("apply", str(tmp_path / "recipe.yaml"), "-y")
    call_id = cluster.flowctl("send", "bank.pay", "1").strip()

    with cluster.control() as control:
        tomorrow = control.clock.now() + timedelta(days=1)
        (claim,) = until(
            lambda: control.store.traffic.owners.expired_claims(tomorrow, 1), "a claim"
        )
        until(lambda: not control.broker.depth([claim.queue])[claim.queue].unacked, "its ack")
        (worker,) = cluster.workers(control)
        psutil.Process(worker.pid).kill()

    until(
        lambda: (
            ledger.read_text() != "1" or cluster.json("show", "call", call_id)["status"] == "failed"
        ),
        "the call fails",
    )
    assert ledger.read_text() == "1"
    assert "its worker was lost" in cluster.flowctl("show", "call", call_id)
