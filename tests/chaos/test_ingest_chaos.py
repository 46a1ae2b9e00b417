"""Each batch of the example ends complete or cleaned up; `make chaos` runs hundreds of them."""

from pathlib import Path

from tests.chaos.ingest import FATES, INGEST
from tests.chaos.pairs import pair
from tests.chaos.runner import wreak


def test_each_batch_ends_complete_or_cleaned_up(tmp_path: Path) -> None:
    with pair("embedded", tmp_path) as (cluster, _):
        verdict = wreak(INGEST, cluster, seconds=300, count=len(FATES), pause=0.7, rate=2, seed=5)
    assert (verdict.lost, verdict.wrong) == ([], []), verdict.sentence()
    assert verdict.ends.keys() == {"complete", "failed", "deadline", "cancelled"}
