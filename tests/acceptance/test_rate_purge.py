"""What waits for a rate limit stays in its queue: it can be seen there, and purged before it runs."""

from pathlib import Path

import pytest

from flowctl.features.monitoring.services import why
from flowctl.services.queues import queues
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.command import Command

SENT = 60
RECIPE = """
version: 1
network: w
processors:
  p:
    rate: 1/s
    source:
      code: |
        def f(x):
            with open({ran!r}, "a") as file:
                file.write("ran\\n")
    sockets: {{f: f}}
"""
GATHERING = """
version: 1
network: w
processors:
  p:
    source:
      code: |
        def each(x):
            yield x
        def f(xs):
            with open({ran!r}, "a") as file:
                file.write("ran\\n")
    sockets: {{each: each, f: {{task: f, rate: 5/s}}}}
plugs:
  - {{from: p.each, to: p.f, gather: p.each, name: lists}}
"""


@pytest.fixture
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Cluster:
    return start_cluster(request, home=tmp_path / "home")


def test_calls_behind_a_rate_limit_are_seen_and_purged(cluster: Cluster, tmp_path: Path) -> None:
    ran, command = tmp_path / "ran", Command(cluster.home)
    command.ok("apply", "-", "-y", "--wait", stdin=RECIPE.format(ran=str(ran)))
    command.ok("-q", "send", "p.f", "--each", "-", stdin="1\n" * SENT)
    with cluster.control() as control:
        until(ran.exists, "the first call runs")
        reasons = {reason.text: reason.remedy for reason in why.why(control, "w/p")[1]}
        assert "the rate limit of p allows 1/s" in reasons
        assert not any("scale" in remedy for remedy in reasons.values())
        purged = queues.purge(control, "w.p.f")
        until(lambda: not queues.count_waiting(control, ["w.p.f"]), "nothing is left in the queue")
        until(lambda: len(ran.read_text().split()) + purged == SENT, "each call ran or was purged")
    assert purged > SENT // 2


def test_complete_gathers_behind_a_rate_limit_are_purged(cluster: Cluster, tmp_path: Path) -> None:
    ran, command = tmp_path / "ran", Command(cluster.home)
    command.ok("apply", "-", "-y", "--wait", stdin=GATHERING.format(ran=str(ran)))
    command.ok("-q", "send", "p.each", "--each", "-", stdin="1\n" * 200)

    with cluster.control() as control:
        until(lambda: ran.exists() and len(ran.read_text().split()) >= 10, "calls run")
        until(lambda: not queues.count_waiting(control, ["w.p.each"]), "all values are yielded")
        purged = queues.purge(control, "w.lists")
        assert purged > 20
        until(lambda: len(ran.read_text().split()) + purged == 200, "each call ran or was purged")
