"""Networks are stopped, renamed and copied while calls run and messages wait."""

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus, Desired
from tests.acceptance.network_driver import STEPS, Stage
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster

COUNT = 300
PAIR = "def pair(left, right): return left + right"


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, slots=12)


def finished_calls(net: Stage, socket: str) -> list[str]:
    """Return the calls of a socket that finished, also under its former names."""
    call_filter = CallFilter(socket=socket, status=(CallStatus.FINISHED,), limit=5000)
    return [call.id for call in net.control.store.traffic.calls.page(call_filter)[0]]


def test_no_call_is_lost_while_names_change(cluster: Cluster) -> None:
    with cluster.control() as control:
        net = Stage(cluster, control, "shop")
        steps = {"a": net.code_processor(STEPS, "step"), "b": net.code_processor(STEPS, "step")}
        net.apply(steps, ["a.step -> b.step"])
        pid = net.pid("b")
        sent = net.send("a.step", list(range(COUNT)))
        net.command("rename", "processor", "b", "c")
        sent += net.send("a.step", list(range(COUNT)))
        until(lambda: len(finished_calls(net, "c.step")) == 2 * COUNT, "all calls finish")
        assert net.pid("c") == pid  # the worker continues
        net.command("stop", "network", "shop", "--wait", "--timeout", "120s")
        found = control.store.flows.processors("shop")
        assert {item.requested_status for item in found} == {Desired.STOPPED}
        waiting = net.send("a.step", list(range(COUNT)))
        cluster.flowctl("rename", "network", "shop", "store")
        cluster.flowctl("start", "network", "store", "--wait", "--timeout", "180s")
        until(lambda: len(finished_calls(net, "c.step")) == 3 * COUNT, "all calls finish")
        assert len({*sent, *waiting}) == 3 * COUNT
        assert len(net.executions()) == 6 * COUNT


def test_values_wait_for_their_partners_under_the_new_name(cluster: Cluster) -> None:
    with cluster.control() as control:
        net = Stage(cluster, control, "joins")
        steps = {
            "a": net.code_processor(STEPS, "step", "gated"),
            "b": net.code_processor(PAIR) | {"sockets": {"pair": {"join": "zip"}}},
        }
        plugs = [
            {"from": "a.step", "to": "b.pair", "argument": "left"},
            {"from": "a.gated", "to": "b.pair", "argument": "right"},
        ]
        net.apply(steps, plugs)
        net.open_gate()
        net.values(net.send("a.step", [1, 2, 3]))
        until(
            lambda: sum(pile.count for pile in control.store.traffic.joins.piles("joins")) == 3,
            "wait",
        )
        net.command("rename", "processor", "b", "sum", "--force")
        cluster.flowctl(
            "rename", "network", "joins", "sums", "--force", "--wait", "--timeout", "180s"
        )
        moved = Stage(cluster, control, "sums")
        moved.send("a.gated", [10, 20, 30])
        calls = moved.wait_for_finished("sum.pair", 3)
        assert sorted(moved.values([call.id for call in calls])) == [11, 22, 33]


def test_a_join_by_plug_loses_no_value_while_its_source_is_renamed(cluster: Cluster) -> None:
    lefts, rights = list(range(COUNT)), list(range(500, 500 + COUNT))
    code = "def pair(left, right): return left * 1000 + right"
    with cluster.control() as control:
        net = Stage(cluster, control, "pairs")
        joined = {**net.code_processor(code), "sockets": {"pair": {"join": "zip", "wait": "all"}}}
        steps = {
            "a": net.code_processor(STEPS, "step"),
            "b": net.code_processor(STEPS, "step"),
            "add": joined,
        }
        net.apply(steps, ["a.step -> add.pair", "b.step -> add.pair"])
        net.send("a.step", lefts)
        net.send("b.step", rights[:100])
        net.command("rename", "processor", "a", "first")
        net.send("b.step", rights[100:])
        found = net.values([call.id for call in net.wait_for_finished("add.pair", COUNT)])
        assert sorted(value // 1000 for value in found) == lefts
        assert sorted(value % 1000 for value in found) == rights


def test_a_copied_network_runs_beside_the_first(cluster: Cluster) -> None:
    with cluster.control() as control:
        net = Stage(cluster, control, "first")
        net.apply({"a": net.code_processor(STEPS, "step")})
        cluster.flowctl("copy", "network", "first", "second", "--wait", "--timeout", "180s")
        copy = Stage(cluster, control, "second")
        assert copy.values(copy.send("a.step", [7])) == [7]
        assert net.calls("a.step") == []
