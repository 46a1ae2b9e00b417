"""Canvases through crash windows and random kills: right values, each step on record once."""

from pathlib import Path

import pytest

from tests.chaos.canvases import CANVASES, Canvases, has_ended, judge, recipe
from tests.chaos.pairs import Servers, pair
from tests.chaos.runner import wreak
from tests.support.cluster import until
from tests.support.cluster_fixtures import start_cluster

WINDOWS = ("worker.executed", "worker.committed", "worker.published")


def test_canvases_finish_correctly_whichever_process_is_killed(
    name: str, servers: Servers | None, tmp_path: Path
) -> None:
    kills = {"embedded": 4, "servers": 8}[name]  # the eighth is an outage of the broker
    with pair(name, tmp_path, servers) as (cluster, outages):
        verdict = wreak(
            CANVASES, cluster, seconds=300, kills=kills, pause=1.0, seed=20261124, outages=outages
        )
    assert (verdict.lost, verdict.doubled, verdict.wrong) == ([], [], []), verdict.sentence()
    assert verdict.accepted > 0


@pytest.mark.parametrize("point", WINDOWS)
def test_a_crash_window_loses_no_branch(
    request: pytest.FixtureRequest, point: str, tmp_path: Path
) -> None:
    """The worker that passes the window for the fifth time ends there, with canvases in its hands."""
    mark = tmp_path / "killed"
    env = {"FLOWCTL_FAILPOINT": f"{point}:kill:5:{mark}"}
    cluster = start_cluster(request, home=tmp_path, slots=8, env=env)
    (tmp_path / "recipe.yaml").write_text(recipe(tmp_path / "journal", concurrency=1))
    cluster.flowctl("apply", str(tmp_path / "recipe.yaml"), "-y", "--wait")
    with cluster.control() as control:
        producer = Canvases(control, rate=1.0)
        for number in range(12):
            producer.send(number)
        until(mark.exists, f"{point} is reached")
        until(lambda: has_ended(control, producer), "canvases end")
        verdict = judge(control, producer, tmp_path / "journal")
    assert (verdict.lost, verdict.doubled, verdict.wrong) == ([], [], []), verdict.sentence()
