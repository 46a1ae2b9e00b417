"""Joins under random kills: each value is used once, and meets what it may meet."""

from pathlib import Path

from tests.chaos.joins import JOINED
from tests.chaos.pairs import Servers, pair
from tests.chaos.runner import wreak


def test_values_are_joined_once_whichever_process_is_killed(
    name: str, servers: Servers | None, tmp_path: Path
) -> None:
    kills = {"embedded": 5, "servers": 8}[name]  # the eighth is an outage of the broker
    with pair(name, tmp_path, servers) as (cluster, outages):
        verdict = wreak(
            JOINED, cluster, seconds=300, kills=kills, pause=1.0, rate=60, seed=20261124,
            outages=outages,
        )  # fmt: skip
    assert (verdict.lost, verdict.doubled, verdict.wrong) == ([], [], []), verdict.sentence()
    assert verdict.accepted > 0
