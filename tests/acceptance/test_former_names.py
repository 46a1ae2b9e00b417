"""Running senders reach a task by its former names, and its keys stay valid."""

import json

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.networks.flow import NetworkSpec
from tests.support import stores
from tests.support.api import Api
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

APP = """
from flowctl import App

app = App("shop")

@app.task(processor="pay")
def charge(order: int) -> int:
    return order

@app.task
def checkout(order: int) -> str:
    return charge.options(key=f"order-{order}").send(order).id

@app.task
def nightly() -> None:
    for order in 11, 12:
        charge.options(delay="1h", tags={"order": order}).send(order)
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """Run an app whose processor and network were renamed after the key `order-1` was used."""
    project = tmp_path_factory.mktemp("project")
    (project / "requirements.txt").touch()
    (project / "shop.py").write_text(APP)
    made = start_cluster(request)
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(project)
        made.flowctl("apply", "shop:app", "--wait", "--timeout", "120s")
    made.flowctl("call", "pay.charge", "1", "--key", "order-1")
    made.flowctl("rename", "processor", "pay", "bank")
    made.flowctl("rename", "network", "shop", "mall", "--wait", "--timeout", "120s")
    return made


def test_a_function_repeats_a_key_under_the_name_in_its_code(cluster: Cluster) -> None:
    first = cluster.flowctl("send", "shop/pay.charge", "1", "--key", "order-1").strip()
    assert json.loads(cluster.flowctl("call", "shop/tasks.checkout", "1")) == first
    assert cluster.flowctl("result", first).strip() == "1"
    other = json.loads(cluster.flowctl("call", "mall/tasks.checkout", "3"))
    assert cluster.flowctl("result", other, "--wait").strip() == "3"


def test_a_request_to_a_former_address_needs_the_right_for_the_present_one(
    cluster: Cluster,
) -> None:
    def token(name: str, network: str) -> str:
        return cluster.flowctl(
            "token", "add", name, "--role", "operator", "--network", network
        ).strip()

    own = token("own", "mall")
    with cluster.control() as control:
        stores.apply(control.store, NetworkSpec(name="other"))
    foreign, api = token("foreign", "other"), Api(cluster)
    try:
        address = "/v1/networks/shop/sockets/pay.charge"
        assert api("POST", address, own, json=5).json() == 5
        refused = api("POST", address, foreign, json=5)
        assert refused.status_code == 404
        assert "mall" not in refused.text
    finally:
        api.stop()


def test_a_cancellation_by_tag_can_spare_other_orders(cluster: Cluster) -> None:
    cluster.flowctl("call", "mall/tasks.nightly", "null")
    refused = cluster.invoke("cancel", "--tag", "order=12")
    assert refused.returncode
    assert "also ends order=11" in refused.stderr
    done = cluster.invoke("cancel", "--tag", "order=12", "--only-tagged")
    assert "1 tagged call" in done.stdout + done.stderr
    with cluster.control() as control:

        def statuses() -> list[str]:
            found = control.store.traffic.calls.page(
                CallFilter(socket="bank.charge", tags=("11",))
            )[0]
            return sorted(call.status for call in found)

        until(lambda: statuses() == ["cancelled", "queued"], "one reminder is cancelled")
