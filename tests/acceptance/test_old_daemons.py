"""`db migrate` refuses real daemons and workers of 0.5.0, until its advice has been followed."""

from __future__ import annotations

import os
import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster import Cluster, Daemon, until
from tests.cluster_fixtures import prepare_cluster
from tests.previous_release import PreviousRelease, shared_release
from tests.released.table import RELEASES

pytestmark = pytest.mark.slow("releases")


RELEASE = {release.version: release for release in RELEASES}
RECIPE = """
network: shop
processors:
  p:
    source: {code: "def double(n): return 2 * n"}
    sockets: {double: double}
"""


@pytest.fixture
def old() -> PreviousRelease:
    return shared_release(RELEASE["0.5.0"])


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


def test_daemons_are_refused_until_they_have_stopped(
    old: PreviousRelease, cluster: Cluster
) -> None:
    old.flowctl(cluster.env, "up", "-d")
    apply(old, cluster)
    for words in (("db", "migrate"), ("up", "-d")):
        refused = cluster.invoke(*words)
        assert refused.returncode == 5, refused.stderr
        kinds = re.findall(r"^ +(\w+) .*, release (.*)$", refused.stderr, re.MULTILINE)
        assert kinds == [
            ("scheduler", "before 0.6.0"),
            ("agent", "0.5.0"),
            ("worker", "before 0.6.0"),
        ]
        assert "flowctl down" in refused.stderr
    assert old.flowctl(cluster.env, "call", "shop/p.double", "2").strip() == "4"
    cluster.flowctl("down")
    assert "0044_" in cluster.invoke("db", "migrate").stderr


def test_a_worker_that_outlived_the_upgrade_to_the_next_release_is_refused(
    old: PreviousRelease, cluster: Cluster
) -> None:
    following = shared_release(RELEASE["0.6.0"])
    old.flowctl(cluster.env, "db", "migrate")
    start(old, cluster, "s1", "schedulerd")
    start(old, cluster, "a1", "agentd")
    apply(old, cluster)
    following.flowctl(cluster.env, "db", "migrate")
    for daemon in cluster.daemons.values():
        daemon.stop()
    start(following, cluster, "s1", "schedulerd")
    start(following, cluster, "a1", "agentd", "--stop-workers")
    until(
        lambda: "0.6.0" in following.flowctl(cluster.env, "ls", "agents", "-o", "json"),
        "the agent runs",
    )

    refused = cluster.invoke("db", "migrate")
    assert refused.returncode == 5, refused.stderr
    ((kind, pid),) = re.findall(r"^ +(\w+) .*?(\d*), release ", refused.stderr, re.MULTILINE)
    assert kind == "worker"
    os.kill(int(pid), signal.SIGTERM)
    until(lambda: cluster.invoke("db", "migrate").returncode == 0, "the worker is replaced")
    assert cluster.flowctl("call", "shop/p.double", "2").strip() == "4"
