"""A worker that starts while it cannot reach a server waits for the server, and is no crash."""

import json
import os
import signal
from contextlib import closing, nullcontext
from pathlib import Path
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any
from urllib.parse import urlsplit

import pytest

from agentd.machine.inputs import Key, MessageArrived
from agentd.supervisor.idle_queues import IdleQueues
from flowctl import Flow
from flowctl.broker.base import QueueSpec
from flowctl.broker.connect import open_broker
from flowctl.model.states import DeploymentStatus
from tests.servers.proxy import Proxy
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import prepare_cluster
from tests.support.inbox import publish

RECIPE = """
network: outage
processors:
  p: {source: {code: "def f(x): return x"}, sockets: {f: f}, concurrency: 1}
"""


def waiting_pid(cluster: Cluster, killed: int) -> int:
    """Return the pid of a new worker that reports an outage to its agent; 0 if there is none."""
    for file in cluster.settings.paths.run.glob("agentd-a1/*.status"):
        report = json.loads(file.read_bytes())
        if report["pid"] != killed and report["status"] == "unreachable":
            return int(report["pid"])
    return 0


@pytest.mark.parametrize("server", ["broker", "state"])
def test_a_worker_that_starts_without_a_server_waits_for_it(
    request: pytest.FixtureRequest,
    tmp_path: Path,
    postgres_migrated_url: str,
    rabbit_url: str,
    server: str,
) -> None:
    urls = {"state": postgres_migrated_url, "broker": rabbit_url}
    port = urlsplit(urls[server]).port or 0
    proxy = Proxy(port)
    request.addfinalizer(proxy.close)
    of_agent = {f"FLOWCTL_{server.upper()}": urls[server].replace(f":{port}", f":{proxy.port}")}

    class CutOff(Cluster):
        def env_of(self, module: str) -> dict[str, str]:
            return self.env | (of_agent if module == "agentd" else {})

    cluster = prepare_cluster(request, kind=CutOff, **urls).start()
    (recipe := tmp_path / "outage.yaml").write_text(RECIPE)
    with Flow("outage", **urls) as flow, cluster.control() as control:
        flow.apply(recipe, wait=True)
        (first,) = until(lambda: cluster.workers(control), "a worker")
        proxy.cut(refuse=True)
        os.kill(first.pid, signal.SIGKILL)
        handle = flow.p.f.send(7)
        pid = until(lambda: waiting_pid(cluster, first.pid), "a worker that waits")
        if server == "broker":
            fleet = control.store.fleet
            until(lambda: "127.0.0.1" in fleet.deployments()[0].reason, "the reason")
            until(lambda: fleet.deployments()[0].status is DeploymentStatus.STARTING, "starting")
            until(lambda: "cannot work" in cluster.invoke("status").stdout, "the status")
        proxy.restore()
        assert handle.result(60) == 7
        until(lambda: [w.pid for w in cluster.workers(control)] == [pid], "the same worker")


def test_idle_deployments_are_watched_soon_after_an_outage_of_the_broker(
    rabbit_url: str, caplog: pytest.LogCaptureFixture
) -> None:
    port = urlsplit(rabbit_url).port or 0
    reports: SimpleQueue[Any] = SimpleQueue()
    keys = {f"shop.idle{number}": Key("shop", f"idle{number}.deploy1") for number in range(10)}

    with closing(Proxy(port)) as proxy, closing(open_broker(rabbit_url)) as direct:
        direct.declare([QueueSpec(name=queue) for queue in keys])
        proxy.cut(refuse=True)
        url = rabbit_url.replace(f":{port}", f":{proxy.port}")

        with closing(open_broker(url, connect_timeout=0.1)) as broker:
            control: Any = SimpleNamespace(broker=broker)
            idle = IdleQueues(lambda: nullcontext(control), reports, "agentd h1")
            for queue, key in keys.items():
                idle.watch(key, frozenset([queue]))
                publish(direct, queue, 1)
            until(lambda: "retry in" in caplog.text, "a failed attempt")

            proxy.restore()
            woken = {reports.get(timeout=10) for _ in keys}
            assert woken == set(map(MessageArrived, keys.values()))
