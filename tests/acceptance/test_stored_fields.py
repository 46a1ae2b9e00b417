"""Workers read the fields that limits, joins, tags and delays name inside stored values."""

import time
from collections.abc import Iterator

import pytest

from flowctl import Flow
from flowctl.model.calls.tags import tags_text
from tests.support.cluster import until
from tests.support.cluster_fixtures import BACKENDS, start_cluster

RECIPE = """network: shop
processors:
  p:
    concurrency: 3
    source:
      code: |
        import time
        def same(rows): return rows
        def now(rows): return time.time()
        def sync(rows):
            began = time.time()
            time.sleep(0.2)
            return [began, time.time()]
        def ship(order, payment): return order[0]["name"] + payment[0]["name"]
    sockets:
      take: same
      plan: same
      remind: now
      sync: {task: sync, limit: {by: "[0].id", concurrency: 1}}
      ship: {task: ship, join: {by: "[0].id"}, tags: {order: "[0].id"}}
plugs:
  - {from: p.take, to: p.ship, argument: order}
  - {from: p.plan, to: p.remind, delay: {until: "[0].id"}}
"""
STORED = 1_500_000


@pytest.fixture(params=BACKENDS)
def flow(request: pytest.FixtureRequest) -> Iterator[Flow]:
    cluster = start_cluster(request, request.param)
    cluster.flowctl("apply", "-", "-y", "--wait", "--timeout", "3m", stdin=RECIPE)
    with Flow("shop", state=cluster.settings.state, broker=cluster.settings.broker) as opened:
        yield opened


def rows(id_: object, name: str = "", size: int = STORED) -> list[object]:
    return [{"id": id_, "name": name}, "x" * size]


def test_limits_joins_tags_and_delays_see_stored_fields(flow: Flow) -> None:
    synced = flow.p.sync.send_many([rows(1, size=size) for size in (STORED, 1000, STORED, 100_000)])
    times = [moment for handle in synced for moment in handle.result(60)]
    assert times == sorted(times), "the calls of a partition run one at a time, in their order"

    first, second = flow.p.take.send(rows(1, "a")), flow.p.take.send(rows(2, "b"))
    assert flow.p.ship(rows(2, "B"), timeout=60) == "bB"
    assert flow.p.ship(rows(1, "A", size=1000), timeout=60) == "aA"
    assert [tags_text(sent.trace().tags) for sent in (first, second)] == ["order=1", "order=2"]

    planned = flow.p.plan.send(rows(due := time.time() + 3))
    (reminder,) = until(
        lambda: [c.id for c in planned.trace() if (c.socket, c.status) == ("p.remind", "finished")],
        "the reminder has run",
    )
    assert flow.handle(reminder).result(60) >= due
