"""Tags survive backups and dumps."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl import Flow
from tests.api import Api
from tests.cluster import Cluster, until

pytestmark = pytest.mark.process

RECIPE = """network: shop
processors:
  p:
    source: &code {code: "def take(order): return {'parcel': order['id']}\\ndef ship(parcel): pass"}
    sockets: {take: {tags: {order: id}, webhook: true}}
  post:
    source: *code
    sockets: {ship: {tags: {parcel: parcel}}}
plugs: [p.take -> post.ship]
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    made = Cluster(tmp_path_factory.mktemp("tags"))
    try:
        made.start().flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
        yield made
    finally:
        made.stop()


def found(cluster: Cluster, *selector: str) -> list[tuple[str, str]]:
    with Flow("shop", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        return [(run.id, run.status) for run in flow.find_runs(selector)]


def test_the_tags_of_a_webhook_are_in_backups_and_dumps(cluster: Cluster, tmp_path: Path) -> None:
    with cluster.control() as control:
        (hook,) = [item.id for item in control.store.flows.sockets("shop") if item.name == "p.take"]
    api = Api(cluster)
    try:
        assert api("POST", f"/hooks/{hook}", json={"id": "w1"}).ok
    finally:
        api.stop()
    until(lambda: [run[1] for run in found(cluster, "order=w1", "parcel=w1")] == ["done"], "done")
    cluster.flowctl("pause", "p", "--wait")
    cluster.flowctl("send", "p.take", '{"id": "w2"}', "--tag", "shop=ch")
    cluster.flowctl("backup", backup := str(tmp_path / "backup"))
    recovered, loaded = Cluster(tmp_path / "recovered"), Cluster(tmp_path / "loaded")
    recovered.flowctl("recover", backup, "-y")
    loaded.flowctl("db", "load", "-", stdin=cluster.flowctl("db", "dump"))
    for selector in ("order=w1", "parcel=w1"), ("order=w2", "shop=ch"):
        (run,) = found(cluster, *selector)
        for copy in recovered, loaded:
            assert [run_id for run_id, _ in found(copy, *selector)] == [run[0]]
    cluster.flowctl("resume", "p")
    until(lambda: [run[1] for run in found(cluster, "parcel=w2")] == ["done"], "done")
