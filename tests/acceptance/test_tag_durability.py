"""Tags survive killed processes, backups and dumps."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from flowctl import Flow
from flowctl.model.calls.call_queries import CallFilter
from tests.support.api import Api
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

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
SENDER = """
from flowctl import Flow
with Flow("shop") as flow:
    flow.p.take.options(tags={"load": "x"}).send_many([{"id": n} for n in range(50_000)])
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    made = start_cluster(request)
    made.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    return made


def found(cluster: Cluster, *selector: str) -> list[tuple[str, str]]:
    with Flow("shop", state=cluster.settings.state, broker=cluster.settings.broker) as flow:
        return [(run.id, run.status) for run in flow.find_runs(selector)]


def test_the_tags_of_a_webhook_are_in_backups_and_dumps(cluster: Cluster, tmp_path: Path) -> None:
    with cluster.control() as control:
        (hook,) = control.store.flows.webhook_addresses("shop").values()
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


def test_every_run_has_its_tags_after_sender_and_workers_were_killed(cluster: Cluster) -> None:
    with cluster.control() as control:
        store = control.store
        queues = ["shop.p.take", "shop.p.take-post.ship"]
        began = control.clock.now()

        def shipped() -> set[str]:
            which = CallFilter(tags=("load=x",), processor="post", limit=1)
            return {call.run_id for call in store.traffic.calls.page(which)[0]}

        with subprocess.Popen([sys.executable, "-c", SENDER], env=cluster.env) as sender:
            until(lambda: control.broker.depth(queues)[queues[0]].total > 100, "messages arrive")
            sender.kill()
        until(shipped, "calls run")
        for worker in cluster.workers(control):
            os.kill(worker.pid, signal.SIGKILL)
        until(
            lambda: not any(depth.total for depth in control.broker.depth(queues).values()),
            "the queues are empty",
        )
        calls = store.traffic.calls.page(CallFilter(processor="post", since=began, limit=10**5))[0]
        names = [tuple(tag.name for tag in store.tags.of_run(call.run_id, 9)) for call in calls]
        assert len(names) > 100
        assert set(names) == {("load", "order", "parcel")}
