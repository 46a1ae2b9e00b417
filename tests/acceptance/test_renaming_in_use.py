"""Sockets that other networks and gathers use are renamed while messages wait, on both brokers."""

import pytest

from tests.acceptance.network_driver import STEPS, Stage, stage
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

COUNT = 60
CODE = (
    STEPS
    + """
def many(n):
    yield from range(n)

def work(n):
    return n if n < 5 else gated(n)

def total(numbers):
    note("total")
    return sum(numbers)
"""
)


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    return start_cluster(request, request.param, slots=8)


def test_plugs_and_canvases_of_another_network_lose_and_repeat_nothing(cluster: Cluster) -> None:
    """The other network sends messages, gets the results, and has canvases under way."""
    with stage(cluster, "stock") as stock, stage(cluster, "depot"), stage(cluster, "desk") as desk:
        stock.apply({"price": stock.code_processor(CODE, "gated")})
        pipeline = {"type": "pipeline", "steps": ["stock/price.gated", "bill.step"]}
        desk.apply(
            {
                "order": desk.code_processor(CODE, "step"),
                "bill": desk.code_processor(CODE, "step"),
                "both": pipeline,
            },
            ["order.step -> stock/price.gated", "stock/price.gated -> bill.step"],
        )
        desk.send("order.step", list(range(COUNT)))
        canvases = desk.send("both.start", list(range(COUNT, 2 * COUNT)))
        stock.await_executions(1)  # the others wait
        cluster.flowctl("rename", "processor", "stock/price", "cost")
        cluster.flowctl("rename", "network", "stock", "depot")
        cluster.flowctl("rename", "processor", "desk/bill", "receipt")
        stock.open_gate()
        assert desk.values(canvases) == list(range(COUNT, 2 * COUNT))
        until(lambda: len(desk.executions()) >= 3 * COUNT, "all results arrive")
        assert sorted(map(int, stock.executions())) == list(range(2 * COUNT))
        assert len(desk.executions()) == 3 * COUNT
        recipe = desk.command("export")
        assert "depot/cost.gated" in recipe
        assert "stock/" not in recipe


def test_a_gather_gets_the_values_from_before_and_after_the_renaming(cluster: Cluster) -> None:
    with stage(cluster, "lists") as lists, stage(cluster, "sums"):
        steps = {
            "read": lists.code_processor(CODE, "many"),
            "do": lists.code_processor(CODE, "work"),
            "add": lists.code_processor(CODE, "total"),
        }
        gather = {"from": "do.work", "to": "add.total", "gather": "read.many"}
        lists.apply(steps, ["read.many -> do.work", gather])
        lists.send("read.many", [COUNT])
        traffic = lists.control.store.traffic
        until(
            lambda: [found.arrived for found in traffic.joins.gatherings("lists")] == [5], "5 wait"
        )
        for old, new in (("read", "source"), ("do", "job"), ("add", "sum")):
            lists.command("rename", "processor", old, new)
        cluster.flowctl("rename", "network", "lists", "sums")
        lists.open_gate()
        renamed = Stage(cluster, lists.control, "sums")
        (call,) = renamed.wait_for_finished("sum.total", 1)
        assert renamed.value(call.id) == sum(range(COUNT))
        assert lists.executions().count("total") == 1


def test_copies_of_a_network_lose_and_repeat_nothing(cluster: Cluster) -> None:
    """Messages wait in a copy while the network, its processors, and the one that stands for it are renamed."""
    with stage(cluster, "tax") as tax, stage(cluster, "duty"), stage(cluster, "kiosk") as kiosk:
        steps = {"rate": tax.code_processor(CODE, "gated"), "sum": tax.code_processor(CODE, "step")}
        tax.apply(steps, ["rate.gated -> sum.step"])
        order, bill = (kiosk.code_processor(CODE, "step") for _ in range(2))
        plugs = ["order.step -> vat.gated", "vat.gated -> bill.step"]
        kiosk.apply({"order": order, "vat": {"network": "tax"}, "bill": bill}, plugs)
        kiosk.send("order.step", list(range(COUNT)))
        tax.await_executions(1)  # the others wait
        cluster.flowctl("rename", "processor", "tax/rate", "find")
        cluster.flowctl("rename", "processor", "tax/sum", "total")
        cluster.flowctl("rename", "network", "tax", "duty")
        cluster.flowctl("rename", "processor", "kiosk/vat", "fee")
        tax.open_gate()
        until(lambda: len(kiosk.executions()) >= 2 * COUNT, "all results arrive")
        assert sorted(map(int, tax.executions())) == sorted([*range(COUNT)] * 2)
        assert len(kiosk.executions()) == 2 * COUNT
        assert {item.name for item in kiosk.control.store.flows.processors("kiosk")} == {
            "bill", "fee", "fee-find", "fee-total", "order",
        }  # fmt: skip


def test_incomplete_gathers_and_joins_in_a_copy_lose_and_repeat_nothing(cluster: Cluster) -> None:
    """Values wait in a gather, at a socket with `wait: all`, and in queues; only the copies run."""
    with stage(cluster, "stats") as stats, stage(cluster, "office") as office:
        code = CODE + "\ndef pair(size, total):\n    note('pair')\n    return [size, total]\n"
        code += "\ndef start(n):\n    return n\n"
        sockets = {name: name for name in ("start", "many", "total")}
        sockets |= {"pair": {"task": "pair", "wait": "all"}}
        steps = {
            "do": stats.code_processor(code, "work"),
            "main": stats.code_processor(code, sockets=sockets),
        }
        plugs = ["main.start -> main.many", "main.many -> do.work"]
        plugs += ["main.start -> main.pair", "main.total -> main.pair"]
        gather = {"from": "do.work", "to": "main.total", "gather": "main.many"}
        stats.command("apply", str(stats.write(steps, [*plugs, gather])), "-y")
        stats.command("stop", "network", "stats")
        office.apply({"sums": {"network": "stats"}})
        office.send("sums.start", [COUNT])
        traffic = office.control.store.traffic
        until(
            lambda: [found.arrived for found in traffic.joins.gatherings("office")] == [5], "5 wait"
        )
        until(
            lambda: [pile.count for pile in traffic.joins.piles("office")] == [1], "the size waits"
        )
        cluster.flowctl("rename", "processor", "stats/do", "job")
        cluster.flowctl("rename", "processor", "office/sums", "figures")
        stats.open_gate()
        (call,) = office.wait_for_finished("figures-main.pair", 1)
        assert office.value(call.id) == [COUNT, sum(range(COUNT))]
        assert sorted(stats.executions()) == sorted(["pair", "total", *map(str, range(5, COUNT))])
        assert traffic.joins.gatherings("office") == traffic.joins.piles("office") == []
