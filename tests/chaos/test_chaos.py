"""Nothing is lost and nothing doubled, whatever is killed at random."""

from pathlib import Path

from tests.chaos.awaited import CALLS
from tests.chaos.messages import MESSAGES
from tests.chaos.pairs import Servers, pair
from tests.chaos.partitions import PARTITIONS
from tests.chaos.runner import wreak


def test_nothing_is_lost_whichever_process_is_killed(
    name: str, servers: Servers | None, tmp_path: Path
) -> None:
    kills = {"embedded": 10, "servers": 16}[name]  # every eighth is an outage of a server
    with pair(name, tmp_path, servers) as (cluster, outages):
        verdict = wreak(
            MESSAGES, cluster, seconds=300, kills=kills, pause=1.0, seed=20261123, outages=outages
        )
    assert not verdict.lost, verdict.sentence()
    assert not verdict.doubled, verdict.sentence()
    assert not verdict.wrong, verdict.sentence()
    assert verdict.accepted > 0


def test_no_awaited_call_is_lost_whichever_process_is_killed(tmp_path: Path) -> None:
    with pair("embedded", tmp_path) as (cluster, _):
        verdict = wreak(CALLS, cluster, seconds=300, kills=12, pause=0.7, seed=20261226)
    assert (verdict.lost, verdict.doubled, verdict.wrong) == ([], [], []), verdict.sentence()
    assert verdict.accepted > 0


def test_limits_and_order_hold_whichever_process_is_killed(tmp_path: Path) -> None:
    with pair("embedded", tmp_path) as (cluster, _):
        verdict = wreak(PARTITIONS, cluster, seconds=300, kills=8, pause=0.5, rate=100, seed=3)
    assert (verdict.lost, verdict.wrong) == ([], []), verdict.sentence()
    assert verdict.accepted > 0
