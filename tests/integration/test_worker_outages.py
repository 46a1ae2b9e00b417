"""A worker that starts while it cannot reach a server waits for the server, and is no crash."""

import json
import os
import signal
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from flowctl import Flow
from flowctl.model.states import DeploymentStatus
from tests.servers.proxy import Proxy
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import prepare_cluster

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
