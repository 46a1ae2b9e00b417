"""Verdicts on canaries, with real daemons."""

import json
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from flowctl import CallFailed, Flow
from flowctl.base import exit_codes
from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from tests.support.api import Api
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

RECIPE = """
network: shop
processors:
  price:
    source: {{code: "def total(x): return {result}"}}
    sockets: {{total: total}}
    {more}
"""


@pytest.fixture
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Cluster:
    return start_cluster(request, home=tmp_path, env={"FLOWCTL_TIME_SCALE": "0.2"})


@pytest.fixture
def api(cluster: Cluster) -> Iterator[Api]:
    server = Api(cluster)
    yield server
    server.stop()


def test_a_bad_canary_is_withdrawn_and_one_without_traffic_waits_for_a_person(
    cluster: Cluster, api: Api
) -> None:
    def apply(result: str, *options: str, more: str = "") -> int:
        recipe = RECIPE.format(result=result, more=more)
        return cluster.invoke("apply", "-", *options, stdin=recipe).returncode

    def finished() -> int:
        with cluster.control() as control:
            return control.store.traffic.calls.count(CallFilter(status=(CallStatus.FINISHED,)))

    def alerts() -> str:
        return cluster.flowctl("alerts", "-o", "name")

    settings = cluster.settings
    assert apply("x", "--wait") == 0
    with Flow("shop", state=settings.state, broker=settings.broker) as flow:
        assert apply("1 / 0", more="canary: 50%") == 0
        sent = 0
        while flow.find_rollout().status == "running":
            assert sent < 100_000, "no verdict"
            with suppress(CallFailed):
                flow.price.total(sent := sent + 1)
        done = cluster.invoke("rollout", "status", "--wait", "-o", "json")
        assert done.returncode == exit_codes.WITHDRAWN
        (sides,) = json.loads(done.stdout)["sides"]
        assert (sides["old"]["failed"], sides["new"]["failed"]) == (0, sides["new"]["calls"])
        until(lambda: "canary-withdrawn:shop@2" in alerts(), "the alert")
        assert "flowctl errors retry --ran-by shop@2" in done.stderr
        cluster.flowctl("errors", "retry", "--ran-by", "shop@2")
        until(lambda: finished() == sent, "the failed calls succeed on the old version")
        assert apply("1 / 0") == exit_codes.CONFLICT
        assert flow.price.total(4) == 4

        options = "--canary", "10%", "--decide-within", "1s", "--wait"
        assert apply("2 * x", *options) == exit_codes.UNDECIDED
        assert apply("2 * x", "--wait") == exit_codes.UNDECIDED
        until(lambda: "canary-undecided" in alerts(), "the alert")
        viewer, developer = (
            cluster.flowctl("token", "add", role, "--role", role).strip()
            for role in ("viewer", "developer")
        )
        assert api("GET", "/v1/rollouts/shop", viewer).json()["status"] == "undecided"
        assert api("POST", "/v1/rollouts/shop/promote", viewer).status_code == 403
        assert api("POST", "/v1/rollouts/shop@2/promote", developer).status_code == 409
        decided = api(
            "POST", "/v1/rollouts/shop/promote", developer, json={"comment": "checked by hand"}
        )
        assert decided.json()["status"] == "promoted"
        cluster.flowctl("rollout", "promote")
        with pytest.raises(Refused, match=r"was promoted: decided by .*: checked by hand"):
            flow.find_rollout().abort()
        assert apply("2 * x", "--wait") == 0
        assert flow.price.total(4) == 8
        until(lambda: "canary" not in alerts(), "the alerts end")
