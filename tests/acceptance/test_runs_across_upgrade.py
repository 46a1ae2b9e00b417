"""Runs that an earlier release has begun complete after the upgrade, also while its workers still serve a part."""

import json
from collections import Counter

import pytest

from flowctl.model.states import CallStatus
from tests.acceptance.network_driver import STEPS, stage
from tests.support.cluster import Daemon, until
from tests.support.cluster_fixtures import prepare_cluster
from tests.support.previous_release import PREVIOUS, RELEASE, shared_release

pytestmark = pytest.mark.slow("releases")

CODE = (
    STEPS
    + """
def each(values): yield from values
def streamed(values):
    yield values[0]
    assert os.path.exists(os.environ["JOURNAL"] + ".open")
    yield from values[1:]
def same(value): return value
def tenfold(n): return 10 * n
def pair(a, b): return [a, b]
"""
)
EARLY = {
    **dict.fromkeys(("rows", "cells"), "each"),
    "stream": {"task": "streamed", "stream": True},
    **dict.fromkeys(("fork", "left"), "same"),
}
LAST = {**dict.fromkeys(("row", "table", "list"), "same"), "pair": "pair"}
PLUGS = [
    "early.rows -> early.cells",
    "early.cells -> paused.cell",
    {"from": "paused.cell", "to": "last.row", "gather": "early.cells"},
    {"from": "last.row", "to": "last.table", "gather": "early.rows"},
    {"from": "early.stream", "to": "last.list", "gather": "early.stream"},
    "early.fork -> early.left",
    "early.fork -> paused.right",
    {"from": "early.left", "to": "last.pair", "argument": "a"},
    {"from": "paused.right", "to": "last.pair", "argument": "b"},
]


@pytest.mark.parametrize(
    ("version", "restarted"),
    [("0.5.0", ""), (PREVIOUS.version, "last"), (PREVIOUS.version, "early paused")],
)
def test_gathers_joins_and_streams_complete(request, tmp_path, version, restarted):
    release = RELEASE[version]
    previous = shared_release(release)
    agent = ["agentd", "--cpus", "4"]
    if release != PREVIOUS:
        agent.append("--stop-workers")
    cluster = prepare_cluster(request, home=tmp_path / "home")
    previous.flowctl(cluster.env, "db", "migrate")
    for name, words in {"s1": ["schedulerd"], "a1": agent}.items():
        command = [*previous.python, "-m", *words, "--name", name]
        log = cluster.settings.paths.logs / f"{name}.log"
        cluster.daemons[name] = Daemon(command, previous.env(cluster.env), log)
    with stage(cluster, "n") as net:
        begin_runs(previous, net)
        upgrade(net, restarted.split())
        net.open_gate()
        net.command("resume", "paused")
        net.command("errors", "retry", "--all")
        net.send("early.fork", [3])
        assert results(net, "last.table", 1) == [[[10, 20], [], [30]]]
        assert results(net, "last.list", 1) == [[1, 2, 3]]
        assert results(net, "last.pair", 3) == [[1, 10], [2, 20], [3, 30]]
        assert net.control.store.dump()["slot"] == []


def begin_runs(previous, net):
    def command(*words):
        return previous.flowctl(net.cluster.env, "-n", net.name, *words)

    sockets = {"early": EARLY, "paused": dict.fromkeys(("cell", "right"), "tenfold"), "last": LAST}
    processors = {
        name: net.code_processor(CODE) | {"sockets": own} for name, own in sockets.items()
    }
    command("apply", str(net.write(processors, PLUGS)), "-y", "--wait")
    command("pause", "paused", "--wait")
    command("send", "early.rows", "[[1, 2], [], [3]]")
    command("send", "early.stream", "[1, 2, 3]")
    command("send", "early.fork", "1")
    command("send", "early.fork", "2")

    def recorded():
        calls = map(json.loads, command("ls", "calls", "-o", "jsonl").splitlines())
        return Counter((call["socket"], call["status"]) for call in calls)

    expected = Counter(
        {
            ("last.list", CallStatus.WAITING): 1,
            ("last.pair", CallStatus.WAITING): 2,
            ("early.cells", CallStatus.FINISHED): 3,
            ("early.stream", CallStatus.FAILED): 1,
        }
    )
    until(lambda: expected <= recorded(), "the runs wait")


def upgrade(net, restarted):
    """Replace the daemons, and the workers of some processors."""
    cluster = net.cluster
    for daemon in cluster.daemons.values():
        daemon.stop()
    cluster.flowctl("db", "migrate")
    cluster.start_daemon("s1", "schedulerd", "--name", "s1")
    cluster.start_agent("a1")
    for name in restarted:
        net.command("restart", name, "--wait")


def results(net, socket, count):
    return sorted(net.value(call.id) for call in net.wait_for_finished(socket, count))
