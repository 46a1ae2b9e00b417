"""Planned operations wait for running calls; `--force` and the limit of a signal interrupt them."""

import pytest

from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

CODE = f"""{STEPS}
def work(n):
    try:
        return gated(n)
    finally:
        note("clean")
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, env={"FLOWCTL_DRAIN_TIMEOUT": "0.1"})


def has_status(net: Stage, call_id: CallId, status: CallStatus) -> bool:
    call = net.call(call_id)
    return call is not None and call.status is status


def start_call(net: Stage) -> CallId:
    net.apply({"price": net.code_processor(CODE, "work")})
    (sent,) = net.send("price.work", [7])
    until(lambda: has_status(net, sent, CallStatus.RUNNING), "the call runs")
    net.await_executions(1)
    return sent


def test_restart_and_stop_wait_for_a_call_and_name_it(cluster: Cluster) -> None:
    with stage(cluster, "waiting") as net:
        sent = start_call(net)
        for verb in ("restart", "stop"):
            done = cluster.invoke(verb, "waiting/price", "--wait", "--timeout", "5s")
            assert done.returncode
            assert f"1 running call ({sent[:12]} of price.work)" in done.stderr
            assert "--force" in done.stderr
        net.open_gate()
        assert net.values([sent]) == [7]
        assert net.executions() == ["7", "clean"]


def test_force_interrupts_a_call_which_runs_again(cluster: Cluster) -> None:
    with stage(cluster, "forced") as net:
        sent = start_call(net)
        net.command("stop", "price", "--force", "--wait")
        assert net.executions() == ["7", "clean"]
        assert has_status(net, sent, CallStatus.RETRYING)
        net.open_gate()
        net.command("start", "price")
        assert net.values([sent]) == [7]
        assert net.wait_for_end([sent])[sent].attempt == 2


def test_a_call_outlives_its_network(cluster: Cluster) -> None:
    with stage(cluster, "deleted") as net:
        sent = start_call(net)
        assert sent[:12] in cluster.invoke("delete", "network", "deleted", "-y", "--force").stderr
        net.open_gate()
        assert net.values([sent]) == [7]
        assert net.executions() == ["7", "clean"]


def test_a_signal_to_the_agent_interrupts_a_call_after_the_limit(cluster: Cluster) -> None:
    with stage(cluster, "limited") as net:
        sent = start_call(net)
        cluster.daemons.pop("a1").stop()
        assert net.executions() == ["7", "clean"]
        net.open_gate()
        cluster.start_agent("a1")
        assert net.values([sent]) == [7]
        assert net.executions() == ["7", "clean", "7", "clean"]
