"""`db migrate` refuses real daemons and workers of old releases, until its advice has been followed."""

import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.released.table import RELEASES
from tests.support.cluster import Cluster, Daemon, until
from tests.support.cluster_fixtures import prepare_cluster
from tests.support.previous_release import PREVIOUS, RELEASE, PreviousRelease, shared_release

pytestmark = pytest.mark.slow("releases")


RECIPE = """
network: shop
processors:
  p:
    source: {code: "def double(n): return 2 * n"}
    sockets: {double: double}
"""


@pytest.fixture
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    made = prepare_cluster(request, home=tmp_path / "home")
    yield made
    made.invoke("down", "--force")


def apply(release: PreviousRelease, cluster: Cluster) -> None:
    recipe = cluster.home / "shop.yaml"
    recipe.write_text(RECIPE)
    release.flowctl(cluster.env, "apply", str(recipe), "-y", "--wait")


def start(release: PreviousRelease, cluster: Cluster, name: str, *words: str) -> None:
    command = [*release.python, "-m", *words, "--name", name]
    log = cluster.home / f"{name}.log"
    cluster.daemons[name] = Daemon(command, release.env(cluster.env), log)


def refused_processes(cluster: Cluster, *words: str) -> list[tuple[str, str, str]]:
    """Return kind, pid and release of the processes for which a command is refused."""
    refused = cluster.invoke(*words)
    assert refused.returncode == 5, refused.stderr
    return re.findall(r"^ +(\w+) .*?(\d*), release (.*)$", refused.stderr, re.MULTILINE)


def test_daemons_are_refused_until_they_have_stopped(cluster: Cluster) -> None:
    old = shared_release(RELEASE["0.5.0"])
    old.flowctl(cluster.env, "up", "-d")
    apply(old, cluster)
    for words in (("db", "migrate"), ("up", "-d")):
        refused = cluster.invoke(*words)
        assert refused.returncode == 5, refused.stderr
        kinds = re.findall(r"^ +(scheduler|agent|worker) ", refused.stderr, re.MULTILINE)
        assert kinds == ["scheduler", "agent", "worker"]
        assert "release 0.5.0" in refused.stderr
        assert "flowctl down" in refused.stderr
    assert old.flowctl(cluster.env, "call", "shop/p.double", "2").strip() == "4"
    cluster.flowctl("down")
    assert "0044_" in cluster.invoke("db", "migrate").stderr


def test_the_release_before_the_previous_one_never_runs_beside_this_one(cluster: Cluster) -> None:
    excluded = RELEASES[-2]
    old, following = shared_release(excluded), shared_release(PREVIOUS)
    old.flowctl(cluster.env, "db", "migrate")
    start(old, cluster, "s1", "schedulerd")
    start(old, cluster, "a1", "agentd")
    apply(old, cluster)
    running = refused_processes(cluster, "db", "migrate")
    assert [(kind, release) for kind, _, release in running] == [
        (kind, excluded.version) for kind in ("scheduler", "agent", "worker")
    ]
    sent = cluster.invoke("send", "shop/p.double", "2")
    assert sent.returncode != 0
    assert "upgrade the cluster first" in sent.stderr

    following.flowctl(cluster.env, "db", "migrate")
    for words in (("db", "migrate"), ("up", "-d")):
        assert refused_processes(cluster, *words) == running

    # The worker outlives the upgrade of its agent.
    for daemon in cluster.daemons.values():
        daemon.stop()
    start(following, cluster, "s1", "schedulerd")
    start(following, cluster, "a1", "agentd", "--stop-workers")
    until(
        lambda: PREVIOUS.version in following.flowctl(cluster.env, "ls", "agents", "-o", "json"),
        "the agent runs",
    )
    ((kind, pid, _),) = refused_processes(cluster, "db", "migrate")
    assert kind == "worker"
    os.kill(int(pid), signal.SIGTERM)
    until(lambda: cluster.invoke("db", "migrate").returncode == 0, "the worker is replaced")
    assert cluster.flowctl("call", "shop/p.double", "2").strip() == "4"

    start(old, cluster, "s2", "schedulerd")
    start(old, cluster, "a2", "agentd")
    for log in (cluster.home / "s2.log", cluster.home / "a2.log"):
        until(lambda log=log: "upgrade flowctl on this host" in log.read_text(), "it is refused")
    with cluster.control() as control:
        assert [agent.name for agent in control.store.fleet.agents()] == ["a1"]
        assert [scheduler.name for scheduler in control.store.schedulers.schedulers()] == ["s1"]
    for name in ("s2", "a2"):  # they have nothing to finish
        cluster.daemons[name].abandon()
        cluster.daemons.pop(name).kill()
