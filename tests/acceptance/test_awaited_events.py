"""Events with real daemons: the shell, HTTP, tokens and listings."""

import contextlib
import json
import re
import shutil

import pytest

from tests.apps import event_app
from tests.support.api import Api
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Cluster:
    started = start_cluster(request)
    project = started.home / "billing"
    project.mkdir()
    shutil.copy(event_app.__file__, project / "billing.py")
    with contextlib.chdir(project):
        started.flowctl("apply", "billing:app", "-y", "--wait", "--timeout", "3m")
    return started


def waits(cluster: Cluster) -> dict[str, int]:
    return {item["reason"]: item["count"] for item in cluster.json("ls", "waits")["items"]}


def test_events_from_the_shell_and_over_http(cluster: Cluster) -> None:
    run = cluster.flowctl("send", "dun", '"INV-1"').strip()
    early = cluster.flowctl("send", "paid", '{"invoice": "INV-2", "amount": "2"}').strip()
    until(lambda: waits(cluster) == {"event": 1, "kept": 1}, "both wait")
    assert cluster.json("ls", "approvals")["items"] == []
    for status, run_id in (("event", run), ("kept", early)):
        assert [item["id"] for item in cluster.json("ls", "runs", "--waits", status)["items"]] == [
            run_id
        ]
    assert "awaits an event" in cluster.flowctl("graph")
    assert "INV-1" in cluster.flowctl("ls", "waits")
    assert "waiting for an event" in cluster.flowctl("show", "run", run)
    assert "waits for an event" in cluster.flowctl("why", "events")
    wrong = cluster.invoke("send", "paid", '{"invoice": "INV-1", "amount": "much"}')
    assert (wrong.returncode, "nothing was sent" in wrong.stderr) == (2, True)

    token = cluster.flowctl("token", "add", "bank", "--task", "billing/paid").strip()
    api = Api(cluster)
    try:
        sockets = "/v1/networks/billing/sockets"
        payment = {"invoice": "INV-1", "amount": "1"}
        assert api("POST", f"{sockets}/paid", token, json=payment).json() == run
        assert (
            api("POST", f"{sockets}/wait_for_paid", token, json={"name": "INV-2"}).status_code
            == 403
        )
        assert api("POST", f"/v1/approvals/{run}/approve", token, json={}).status_code == 403
        address = re.search(r"/\w+/[0-9a-f]{32}", cluster.flowctl("show", "socket", "paid"))[0]
        second = api("POST", address, json={"invoice": "INV-2", "amount": "2", "attempt": 2})
        assert second.headers["Flowctl-Call"] != early
    finally:
        api.stop()
    assert [json.loads(cluster.flowctl("call", "dun", '"INV-2"')) for _ in "ab"] == ["paid 2"] * 2
    until(lambda: not waits(cluster), "nothing waits")
