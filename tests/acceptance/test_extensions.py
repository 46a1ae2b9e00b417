"""The package of the guide on real daemons, and scaling by the CPU use of real workers."""

from pathlib import Path

import pytest

from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.extension_packages import from_guide, install_example

CODE = """\
import os, subprocess, sys

def total(stop):
    if not os.path.exists(stop):  # a child process: its use of CPU must count
        subprocess.run([sys.executable, "-Sc", "sum(range(5_000_000))"], check=True)
"""
BY_CPU = """\
network: render
processors:
  frames:
    source: {path: ., module: price}
    scale: {min: 0, max: 2, policy: cpu, target: 8, cooldown: 1s, queue: 100000}
    sockets: {total: total}
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """Three agents in different zones; a3 is in maintenance."""
    home = tmp_path_factory.mktemp("extensions")
    install_example(home / "site")
    (home / "price.py").write_text(CODE)
    env = {"PYTHONPATH": str(home / "site"), "FLOWCTL_TIME_SCALE": "0.2"}
    found = start_cluster(request, home=home, agents=0, env=env)
    (home / "a3.notice").touch()
    for name, zone in (("a1", "east"), ("a2", "west"), ("a3", "north")):
        found.env = found.env | {"ZONE": zone, "MAINTENANCE_FILE": str(home / f"{name}.notice")}
        found.start_agent(name)
    return found


def apply(cluster: Cluster, text: str) -> None:
    (recipe := Path(cluster.home, "recipe.yaml")).write_text(text)
    cluster.flowctl("apply", str(recipe))


def test_the_example_of_the_guide(cluster: Cluster) -> None:
    with cluster.control() as control:
        fleet = control.store.fleet

        def is_known() -> bool:
            states = [item for agent in fleet.agents() for item in agent.resources.extensions]
            ready = [item for item in states if item.facts or item.kind == "check"]
            return len(ready) == 6 and not any(item.is_pending for item in ready)

        until(is_known, "all facts and checks have results")
        apply(cluster, from_guide("yaml"))
        until(lambda: len(fleet.deployments("orders")) == 2, "the policy adds an executor")
        assert {item.agent for item in fleet.deployments("orders")} == {"a1", "a2"}
        assert not control.store.scheduling.extensions().faults
    reason = f"{cluster.home}/a3.notice exists"
    text = f'agent a3 gets no new work: health check "maintenance" fails: {reason}'
    assert text in " ".join(cluster.invoke("doctor").stdout.split())
    assert "system=linux, zone=north" in cluster.flowctl("show", "agent", "a3")


def test_the_concurrency_follows_the_use_of_cpu(cluster: Cluster) -> None:
    apply(cluster, BY_CPU)
    stop = cluster.home / "stop"
    cluster.flowctl("send", "render/frames.total", "-", "--each", stdin=f'"{stop}"\n' * 2000)
    with cluster.control() as control:

        def concurrency() -> int:
            return control.store.flows.processor("frames", "render").spec.concurrency

        until(lambda: concurrency() == 2, "it grows beyond what the backlog needs")
        stop.touch()
        until(lambda: concurrency() < 2, "it shrinks without load")
