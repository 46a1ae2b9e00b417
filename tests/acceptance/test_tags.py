"""`flowctl find` answers where the run of an order is, whoever gave its tags."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from flowctl import Flow
from flowctl.base import exit_codes
from flowctl.services.records import tags
from tests.support.api import Api
from tests.support.cluster import Cluster, until
from tests.support.cluster_fixtures import start_cluster
from tests.support.uncompared_sends import send_uncompared

RECIPE = """network: shop
processors:
  p:
    concurrency: 3
    source: &code
      code: |
        import os, time
        def take(order): return {"id": order["id"], "parcel": f"P{order['id']}"}
        def fail(order): raise ValueError("no stock")
        def pair(left, right): return left
        def run_while(path):
            while os.path.exists(path): time.sleep(0.05)
    sockets:
      take: {tags: {order: order.id}}
      fail: fail
      again: {task: fail, retry: {max: 1, backoff: 1m}}
      pair: {join: zip}
      slow: {task: run_while, limit: {concurrency: 1}}
      turn: {task: run_while, limit: {concurrency: 1}, tags: {path: path}}
      small: {task: take, queue: {max_length: 1001}}
  ship:
    source: *code
    sockets: {take: {tags: {parcel: parcel}}}
  review: {type: approval, sockets: {claim: {tags: {claim: id}}}}
plugs: [p.take -> ship.take]
"""


@pytest.fixture(scope="module")
def cluster(request: pytest.FixtureRequest) -> Cluster:
    made = start_cluster(request, slots=5)
    made.flowctl("apply", "-", "-y", "--wait", stdin=RECIPE)
    return made


@pytest.fixture
def flow(cluster: Cluster) -> Iterator[Flow]:
    with Flow("shop", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


def places(flow: Flow, selector: object) -> list[tuple[str, str]]:
    return [(run.status, run.places[0].socket) for run in flow.find_runs(selector)]


def reaches(flow: Flow, value: object, status: str, socket: str) -> None:
    until(lambda: places(flow, value) == [(status, socket)], f"{value} is {status} at {socket}")


def test_a_run_is_found_at_each_step_of_its_way(cluster: Cluster, flow: Flow) -> None:
    cluster.flowctl("pause", "p", "ship", "--wait")
    run = cluster.flowctl("send", "p.take", '{"id": 4711}', "--tag", "shop=ch").strip()
    flow.p.take.options(tags={"shop": "de"}).send_many([{"id": "1"}, {"id": 2.0}])
    flow.p.take.send({}, key="first-try")
    for value in (4711, "4711", "order=4711", "ch", 1, "2", "first-try"):
        assert places(flow, value) == [("queued", "p.take")], value
    assert places(flow, ["de", "order=2"]) == [("queued", "p.take")]
    assert places(flow, ["ch", "order=2"]) == places(flow, {"shop": 4711}) == []
    assert "paused" in cluster.flowctl("find", "4711")

    cluster.flowctl("resume", "p")
    reaches(flow, 4711, "queued", "ship.take")
    cluster.flowctl("resume", "ship")
    reaches(flow, "P4711", "done", "ship.take")
    reaches(flow, "first-try", "dead letter", "p.take")
    last = flow.find_runs(4711)[0].places[0].call
    for command in (("trace", run), ("show", "run", run), ("show", "call", last)):
        assert "order=4711 parcel=P4711 shop=ch" in cluster.flowctl(*command)
    cluster.flowctl("replay", last)
    assert len(flow.find_runs("ch")) == 2


def test_each_kind_of_waiting_is_named(cluster: Cluster, flow: Flow, tmp_path: Path) -> None:
    (busy := tmp_path / "busy").touch()
    flow.p.slow.options(tags={"case": "a"}).send(str(busy))
    flow.p.slow.send(str(busy), key="b")
    flow.p.again.options(tags={"case": "c"}).send(1)
    flow.p.pair.options(tags={"case": "d"}).send(left=1)
    flow.review.claim.send({"id": "e"})
    flow.p.take.send({"id": "f"}, delay="1h")
    flow.p.take.send({"id": 0}, delay="1h", key="g")
    (flow.ship.take | flow.p.fail).options(tags={"case": "h"}).send({"id": 0})
    try:
        for case, status, socket in (
            ("a", "running", "p.slow"), ("b", "held", "p.slow"), ("c", "retrying", "p.again"),
            ("d", "join", "p.pair"), ("e", "approval", "review.claim"), ("f", "delayed", "p.take"),
            ("g", "delayed", "p.take"), ("h", "dead letter", "p.fail"),
        ):  # fmt: skip
            reaches(flow, case, status, socket)
    finally:
        busy.unlink()


def test_tags_and_keys_over_http(cluster: Cluster) -> None:
    token = cluster.flowctl(
        "token", "add", "web", "--role", "operator", "--network", "shop"
    ).strip()
    api, address = Api(cluster), "/v1/networks/shop/sockets/ship.take"
    try:
        sent = api(
            "POST", f"{address}?tag=web=1", token, json={"id": 0}, headers={"Idempotency-Key": "k9"}
        )
        found = api("GET", "/v1/find?tag=web=1&tag=k9", token).json()["items"]
        assert [(run["id"], run["status"]) for run in found] == [
            (sent.headers["flowctl-call"], "done")
        ]
        assert api("POST", f"{address}?tag=web", token, json={"id": 0}).status_code == 400
        assert api("DELETE", "/v1/runs?tag=web=1&ran_by=ship@9", token).status_code == 400
    finally:
        api.stop()


def repeat(flow: Flow, socket: str, value: object, key: str) -> None:
    send_uncompared(flow._session.control, f"shop/{socket}", value, key)


def test_the_input_of_a_repeated_key_gives_no_tags(cluster: Cluster, flow: Flow) -> None:
    cluster.flowctl("pause", "p", "--wait")
    flow.p.take.send({"id": 81}, key="twice")
    repeat(flow, "p.take", {"id": 82}, "twice")
    cluster.flowctl("resume", "p")
    reaches(flow, 81, "done", "ship.take")
    repeat(flow, "p.take", {"id": 83}, "twice")
    flow.p.take.send({"id": 84}, key="once")
    reaches(flow, 84, "done", "ship.take")
    (run,) = flow.find_runs("twice")
    assert [tag.value for tag in run.tags] == ["81", "P81"]


def test_a_repeated_key_gives_no_tags_to_a_held_call(flow: Flow, tmp_path: Path) -> None:
    (busy := tmp_path / "busy").touch()
    flow.p.turn.send(str(busy))
    flow.p.turn.send("first", key="held")
    flow.review.claim.send({"id": "first claim"}, key="open")
    try:
        reaches(flow, "first", "held", "p.turn")
        reaches(flow, "first claim", "approval", "review.claim")
        repeat(flow, "p.turn", "while held", "held")
        repeat(flow, "review.claim", {"id": "other claim"}, "open")
        flow.p.turn.send("behind")
        reaches(flow, "behind", "held", "p.turn")
    finally:
        busy.unlink()
    reaches(flow, "behind", "done", "p.turn")
    repeat(flow, "p.turn", "after its end", "held")
    flow.p.turn("last")
    flow.review.claim.send({"id": "last claim"}, key="another")
    reaches(flow, "last claim", "approval", "review.claim")
    runs = flow.find_runs("held") + flow.find_runs("open")
    assert [tag.value for run in runs for tag in run.tags] == ["first", "first claim"]


def test_refused_sends_leave_no_tags(cluster: Cluster, flow: Flow) -> None:
    done = cluster.invoke("send", "p.take", "1", "--tag", "order")
    assert (done.returncode, "expected NAME=VALUE" in done.stderr) == (exit_codes.USAGE, True)
    cluster.flowctl("pause", "p", "--wait")
    done = cluster.invoke("send", "p.small", "--each", "--tag", "load=x", "-", stdin="1\n" * 1003)
    assert done.returncode == exit_codes.PARTIAL
    with cluster.control() as control:
        found = sorted(tags.runs(control, ("load=x",), 2000))
    assert (len(found), found) == (1001, sorted(done.stdout.split()))
    cluster.flowctl("queue", "purge", "p.small", "-y")
    cluster.flowctl("resume", "p")
    assert cluster.invoke("find", "load=y").returncode == exit_codes.NOT_FOUND
