"""An upgrade under load: daemons, workers and commands of the previous release beside the present ones."""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl.model.calls.commits import Claim
from flowctl.model.calls.messages import Outgoing
from flowctl.model.ids import CallId
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.cluster import Cluster, Daemon, until
from tests.support.cluster_fixtures import prepare_cluster
from tests.support.previous_release import PREVIOUS, PreviousRelease, shared_release
from tests.support.stores import NOON

pytestmark = pytest.mark.slow("releases")


CODE = (
    STEPS
    + """
def held(n):
    note(n)
    while n > 0 and not os.path.exists(f"{os.environ['JOURNAL']}.{n}"):
        time.sleep(0.02)
    return n
"""
)


@pytest.fixture
def previous() -> PreviousRelease:
    return shared_release(PREVIOUS)


@pytest.fixture
def net(
    request: pytest.FixtureRequest,
    previous: PreviousRelease,
    rabbit_url: str,
    postgres_empty_url: str,
    tmp_path: Path,
) -> Iterator[Stage]:
    """A network that only the previous release has served so far, with one executor on the agent `old`."""
    cluster = prepare_cluster(
        request,
        home=tmp_path / "home",
        state=postgres_empty_url,
        broker=rabbit_url,
        slots=1,
        env={"FLOWCTL_CLAIM_AFTER": "1"},
    )
    previous.flowctl(cluster.env, "db", "migrate")
    daemons = {"s1": ["schedulerd"], "old": ["agentd", "--cpus", "1", "--stop-workers"]}
    for name, words in daemons.items():
        command = [*previous.python, "-m", *words, "--name", name]
        log = cluster.settings.paths.logs / f"{name}.log"
        cluster.daemons[name] = Daemon(command, previous.env(cluster.env), log)
    with stage(cluster, "mixed") as made:
        recipe = made.write({"p": made.code_processor(CODE, "held", concurrency=2)})
        previous.flowctl(cluster.env, "apply", str(recipe), "-y")
        try:
            yield made
        finally:
            finish(made, 1, 2)


@pytest.fixture
def followed(previous: PreviousRelease, net: Stage) -> Iterator[Path]:
    """The output of its `flowctl logs --follow`, which runs on; after the migration it would not start."""
    command = [*previous.python, "-m", "flowctl", "logs", "--follow", "-o", "jsonl"]
    file, env = net.cluster.home / "followed", previous.env(with_logs(net.cluster, "follower"))
    until(net.control.store.hosts.agents, "the agent runs")
    with file.open("wb") as output, subprocess.Popen(command, env=env, stdout=output) as follower:
        try:
            until(file.read_text, "the first lines")
            yield file
        finally:
            follower.terminate()


def finish(net: Stage, *values: int) -> None:
    """Let the calls with these values end."""
    for value in values:
        Path(f"{net.journal}.{value}").touch()


def with_logs(cluster: Cluster, name: str) -> dict[str, str]:
    """Return the environment of a program on another host, which has its own logs."""
    (cluster.home / name).mkdir()
    return cluster.env | {"FLOWCTL_LOGS": str(cluster.home / name)}


def sources(lines: str) -> set[str]:
    return {json.loads(line)["source"] for line in lines.splitlines()}


def claim_of(net: Stage, call_id: CallId) -> Claim:
    """Return the claim of a call, as soon as it has one."""

    def expired_claims() -> list[Claim]:
        claims = net.control.store.traffic.owners.expired_claims(NOON.replace(year=9999), 9)
        return [claim for claim in claims if claim.call_id == call_id]

    return until(expired_claims, "the call is claimed")[0]


def duplicate(net: Stage, call_id: CallId) -> str:
    """Deliver the message of a running call again; return the agent that has received it."""
    claim = claim_of(net, call_id)
    net.control.broker.publish([Outgoing(queue=claim.queue, message=claim.message).as_repeat()])
    (behind,) = net.wait_for_end(net.send("p.held", [0])).values()
    return behind.agent


def test_both_releases_serve_one_network(
    previous: PreviousRelease, net: Stage, followed: Path, tmp_path: Path
) -> None:
    cluster, store = net.cluster, net.control.store
    first = CallId(previous.flowctl(cluster.env, "send", "mixed/p.held", "1").strip())
    net.await_executions(1)
    assert store.schema()[0] == PREVIOUS.schema
    cluster.flowctl("db", "migrate")
    assert claim_of(net, first).worker.startswith("old.")

    # Neither worker runs the call of the other.
    agent = [sys.executable, "-m", "agentd", "--name", "new", "--cpus", "1", "--stop-workers"]
    cluster.daemons["new"] = Daemon(agent, with_logs(cluster, "new"), cluster.home / "new/new.log")
    assert duplicate(net, first) == "new"
    (second,) = net.send("p.held", [2])
    assert claim_of(net, second).worker.startswith("new.")
    finish(net, 1)
    assert net.values([first]) == [1]
    assert duplicate(net, second) == "old"
    assert net.executions() == ["1", "0", "2", "0"]

    # Both workers confirm a cancellation and answer a backup.
    assert len(store.worker_reports.processes()) == 2
    delayed = net.command("send", "p.held", "0", "--delay", "1h").strip()
    cancelled = json.loads(net.command("cancel", delayed, "-o", "json"))
    assert cancelled["unconfirmed"] == []
    position = store.traffic.cancels.last_cancellation()
    assert store.worker_reports.unconfirmed_workers(position) == []
    cluster.flowctl("backup", str(tmp_path / "backup"))

    # Commands of both releases get the logs of both agents.
    until(lambda: '"source":"new"' in followed.read_text(), "the former command")
    words, elsewhere = ("logs", "-o", "jsonl", "--limit", "0"), with_logs(cluster, "reader")
    until(
        lambda: {"old", "new"} <= sources(cluster.invoke(*words, env=elsewhere).stdout),
        "the present command",
    )

    # The former scheduler returns the claim of a present worker that has died.
    (worker,) = (worker for worker in store.fleet.workers() if worker.agent == "new")
    os.kill(worker.pid, signal.SIGKILL)
    finish(net, 2)
    assert net.values([second]) == [2]
