"""Delays of plugs and joins by a field: with real daemons, and in a local flow."""

import json
import re
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from flowctl.client.local_flow import LocalFlow
from flowctl.errors import CallFailed, InvalidInput
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

RECIPE = """
version: 1
network: shop
processors:
  order:
    source:
      code: |
        def take(order): return order
        def ship(order, payment): return [order["item"], payment["amount"]]
        def abandon(failure): return [failure["type"], failure["input"], failure["details"]]
    sockets:
      take: take
      plan: take
      remind: take
      later: take
      ship: {task: ship, join: {by: id, timeout: 3d}}
      abandon: abandon
  quick:
    idle_after: 1s
    source: {code: "def ship(order, payment): return 1"}
    sockets:
      ship: {task: ship, join: {by: id, timeout: 2s}}
      alone: {task: ship, join: {by: id, timeout: 1s}}
  sync:
    source: {code: "def update(change): return change['n']"}
    sockets: {update: {task: update, limit: {by: account, rate: 1/h}}}
plugs:
  - {from: order.take, to: order.ship, argument: order}
  - {from: order.plan, to: order.remind, delay: {until: at}}
  - {from: order.remind, to: order.later, delay: 1s}
  - order.ship !> order.abandon
  - quick.ship !> order.abandon
"""


@pytest.fixture(scope="module", params=BACKENDS)
def cluster(request: pytest.FixtureRequest) -> Cluster:
    made = start_cluster(request, request.param, slots=6)
    made.flowctl("apply", "-", "-y", "--wait", "--timeout", "3m", stdin=RECIPE)
    return made


def items(cluster: Cluster, *arguments: str) -> list[dict[str, Any]]:
    found: Any = cluster.json(*arguments)
    return list(found.get("items") or found.get("calls") or ())


def send(cluster: Cluster, socket: str, value: object, argument: str = "") -> str:
    data = ("--arg", f"{argument}={json.dumps(value)}") if argument else (json.dumps(value),)
    return cluster.flowctl("send", socket, *data).strip()


def wait_for_join(cluster: Cluster, key: str) -> dict[str, Any]:
    return until(lambda: [j for j in items(cluster, "ls", "joins") if j["key"] == key], key)[0]


@pytest.mark.parametrize("first", ["order", "payment"])
def test_the_run_of_the_order_continues_whichever_comes_first(cluster: Cluster, first: str) -> None:
    key = 7 if first == "order" else 8
    other = send(cluster, "order.take", {"id": key * 10, "item": "other"})
    senders = {
        "order": lambda: send(cluster, "order.take", {"id": key, "item": "tea"}),
        "payment": lambda: send(cluster, "order.ship", {"id": str(key), "amount": 5}),
    }
    ids = {first: senders.pop(first)()}
    assert wait_for_join(cluster, str(key))["missing"] == list(senders)
    ids |= {name: send_it() for name, send_it in senders.items()}
    assert json.loads(cluster.flowctl("result", ids["payment"], "--wait")) == ["tea", 5]
    cluster.flowctl("wait", f"run/{ids['order']}", "--timeout", "2m")
    by_order, by_payment = (items(cluster, "trace", ids[name]) for name in ("order", "payment"))
    assert {call["id"] for call in by_order} == {call["id"] for call in by_payment}
    (shipped,) = (c for c in by_order if (c["socket"], c["status"]) == ("order.ship", "finished"))
    assert shipped["run_id"] == ids["order"]
    wait_for_join(cluster, str(key * 10))
    assert f"waits for payment with id {key * 10}" in cluster.flowctl("trace", other)
    cluster.flowctl("cancel", items(cluster, "trace", other)[-1]["id"])
    assert not items(cluster, "ls", "waits", "--processor", "order")


def test_values_time_out_over_the_error_plug_or_to_the_dead_letters(cluster: Cluster) -> None:
    run = send(cluster, "quick.ship", {"id": 1}, "order")
    alone = send(cluster, "quick.alone", {"id": 2}, "order")
    cluster.flowctl("wait", f"run/{run}", "--timeout", "2m")
    report = items(cluster, "trace", run)[-1]
    details = {"argument": "order", "missing": ["payment"], "by": "id", "value": "1"}
    assert json.loads(cluster.flowctl("result", report["id"])) == [
        "join_timeout",
        {"id": 1},
        details,
    ]
    until(lambda: items(cluster, "queue", "peek", "shop.quick.alone.dead"), "a dead letter")
    cluster.flowctl("update", "socket", "quick.alone", "--join-timeout", "0")
    send(cluster, "quick.alone", {"id": 2}, "payment")
    cluster.flowctl("queue", "retry", "quick.alone")
    until(lambda: "finished" in cluster.flowctl("trace", alone), "the value joins after all")


def test_a_repeat_of_a_value_that_has_timed_out_does_not_wait_again(cluster: Cluster) -> None:
    words = ("send", "quick.ship", "--arg", 'payment={"id": 3}', "--key", "paid")
    run = cluster.flowctl(*words).strip()
    cluster.flowctl("wait", f"run/{run}", "--timeout", "2m")
    cluster.flowctl(*words)
    order = send(cluster, "quick.ship", {"id": 3}, "order")
    cluster.flowctl("wait", f"run/{order}", "--timeout", "2m")
    for id_ in (run, order):
        assert [call["status"] for call in items(cluster, "trace", id_)] == ["failed", "finished"]


def test_a_run_lasts_while_its_plugs_delay_it(cluster: Cluster) -> None:
    at = datetime.now(UTC) + timedelta(seconds=2)
    run = send(cluster, "order.plan", {"at": at.isoformat()})
    cluster.flowctl("wait", f"run/{run}", "--timeout", "2m")
    _, remind, later = (
        datetime.fromisoformat(c["started_at"]) for c in items(cluster, "trace", run)
    )
    assert remind >= at
    assert later >= remind + timedelta(seconds=1)


def test_held_calls_are_listed_cancelled_purged_and_restored(cluster: Cluster) -> None:
    def held() -> dict[str, int]:
        found = items(cluster, "ls", "waits", "--processor", "sync")
        return {part["name"]: part["count"] for wait in found for part in wait["partitions"]}

    def peek() -> list[str]:
        return [message["id"] for message in items(cluster, "queue", "peek", "sync.update")]

    lines = [json.dumps({"account": account, "n": n}) for n, account in enumerate("abaaaba")]
    ids = cluster.flowctl("send", "sync.update", "-", "--each", stdin="\n".join(lines)).split()
    until(lambda: held() == {"a": 4, "b": 1}, "the first call of each partition has run")
    assert peek() == ids[2:]
    assert "partitions a (4), b (1)" in cluster.flowctl("why", "sync")
    assert "5 calls at sync.update wait for the limit" in cluster.invoke("status").stdout
    for command in (("show", "call"), ("trace",)):
        shown = cluster.flowctl(*command, ids[5])
        assert re.search(r"waits for the limit; held for \S+ in partition b", shown)
    cluster.flowctl("cancel", ids[3])
    cluster.flowctl("cancel", "--run", ids[4])
    until(lambda: peek() == [ids[2], *ids[5:]], "the cancelled calls have ended")
    cluster.flowctl("queue", "purge", "sync.update", "-y")
    assert (held(), peek()) == ({}, [])
    assert "purged" in cluster.flowctl("trace", ids[2])
    cluster.flowctl("undo")
    until(lambda: held() == {"a": 2, "b": 1}, "they are held again")
    assert peek() == [ids[2], *ids[5:]]
    cluster.flowctl("queue", "rm", "sync.update", ids[5], "--for-good")
    cluster.flowctl("queue", "purge", "sync.update", "-y", "--for-good")
    assert (held(), peek()) == ({}, [])
    assert all("purged" in cluster.flowctl("trace", id_) for id_ in ids[5:])


@pytest.fixture
def flow(tmp_path: Path) -> Iterator[LocalFlow]:
    (recipe := tmp_path / "shop.yaml").write_text(RECIPE)
    with LocalFlow() as made:
        made.load(recipe)
        yield made


def test_a_repeated_or_late_answer_waits_like_an_early_one(flow: LocalFlow) -> None:
    flow.send("order.take", {"id": 1, "item": "tea"})
    flow.send("order.take", {"id": 2, "item": "milk"})
    assert flow.send("order.ship", {"id": 2, "amount": 5}).result() == ["milk", 5]
    flow.advance("1d")
    repeated = flow.send("order.ship", {"id": 2, "amount": 6}, argument="payment")
    flow.advance("2d")
    assert [report[1] for report in flow.results("order.abandon")] == [{"id": 1, "item": "tea"}]
    flow.send("order.ship", {"id": 1, "amount": 7})
    with pytest.raises(CallFailed, match="no value for order within 3d"):
        repeated.result()
    flow.advance("3d")
    assert flow.results("order.ship") == [["milk", 5]]
    assert [report[1].get("amount") for report in flow.results("order.abandon")] == [None, 6, 7]


def test_a_value_without_the_field_or_the_time_fails_alone(flow: LocalFlow) -> None:
    with pytest.raises(InvalidInput, match="joins by id"):
        flow.send("order.ship", {"amount": 5})
    flow.send("order.take", {"item": "tea"})
    flow.send("order.plan", {"at": "soon"})
    flow.send("order.plan", {"at": (datetime.now(UTC) + timedelta(hours=2)).timestamp()})
    assert [(call.socket, call.failure and call.failure.type) for call in flow.failures()] == [
        ("order.ship", "malformed"),
        ("order.remind", "malformed"),
    ]
    flow.advance("1h")
    assert not flow.results("order.remind")
    flow.advance("61m")
    assert len(flow.results("order.later")) == 1
