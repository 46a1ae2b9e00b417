"""Calls during the deletion of the cache, and the cache of a stopped processor."""

import json
from pathlib import Path

import pytest

from tests.acceptance.test_allowed_sources import repository
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

CODE = """
import shutil
from pathlib import Path

def work(paths):
    ledger, cache = paths
    with open(ledger, "a") as file:
        file.write("x")
    starts = Path(ledger).stat().st_size

    if starts == 1:
        shutil.rmtree(cache + "/checkouts")
    __import__(Path(ledger).name)

    if starts == 2:
        raise ValueError("this needs the only retry")
    return starts
"""
CAUSE = "its environment was deleted from the cache"


@pytest.fixture
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Cluster:
    repository(tmp_path / "origin", CODE, again="", once="")
    (tmp_path / "home").mkdir()
    cluster = start_cluster(request, home=tmp_path / "home")

    sockets = {
        "again": {"task": "work", "retry": {"max": 1, "backoff": 0.01}},
        "once": {"task": "work", "at_most_once": True},
    }
    processor = {
        "source": {"git": f"file://{tmp_path}/origin", "module": "work"},
        "sockets": sockets,
    }
    recipe = {"version": 1, "network": "shop", "processors": {"price": processor}}
    cluster.flowctl("apply", "-", "-y", "--wait", stdin=json.dumps(recipe))
    return cluster


def test_a_deleted_cache_uses_no_retry_and_a_stop_keeps_the_cache(
    cluster: Cluster, tmp_path: Path
) -> None:
    cache = cluster.settings.paths.cache

    def arguments(ledger: str) -> str:
        return json.dumps([str(tmp_path / ledger), str(cache)])

    def checkouts_after_gc() -> list[Path]:
        cluster.flowctl("gc", "caches")
        return list(cache.glob("checkouts/[!.]*/work.py"))

    assert cluster.flowctl("call", "price.again", arguments("again")).strip() == "3"
    assert CAUSE in cluster.flowctl("events", "-o", "json")

    failed = cluster.invoke("call", "price.once", arguments("once"))
    assert failed.returncode
    assert f"No module named 'once'; {CAUSE}" in failed.stderr
    assert cluster.flowctl("call", "price.once", arguments("again")).strip() == "4"
    assert (tmp_path / "once").read_text() == "x"

    cluster.flowctl("stop", "price", "--wait")
    with cluster.control() as control:
        until(lambda: not control.store.fleet.deployments(), "the deployment is removed")
    assert checkouts_after_gc()

    cluster.flowctl("delete", "network", "shop", "-y", "--purge")
    until(lambda: not checkouts_after_gc(), "the checkout is removed")
