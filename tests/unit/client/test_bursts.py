"""Calls that coroutines make at once are sent together, and each has its own outcome."""

import asyncio
import json
from collections.abc import Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import pytest

from flowctl.client import Flow
from flowctl.errors import BrokerUnavailable, InvalidInput, PublishFailed
from flowctl.services.calls import queued
from tests.support.stores import migrate_home

RECIPE = """\
version: 1
network: shop
processors:
  p:
    source: {code: "def f(x): return x"}
    sockets:
      f: f
      g: f
      short: {task: f, queue: {max_length: 5}}
      daily: {task: f, period: day}
"""


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Flow]:
    for name in ("STATE", "BROKER", "NETWORK", "CONFIG", "READONLY"):
        monkeypatch.delenv(f"FLOWCTL_{name}", raising=False)
    monkeypatch.setenv("FLOWCTL_HOME", str(tmp_path))
    migrate_home(tmp_path)
    (tmp_path / "shop.yaml").write_text(RECIPE)
    with Flow("shop") as opened:
        opened.apply(tmp_path / "shop.yaml")
        yield opened


def at_once(*sends: Any) -> list[Any]:
    async def gather() -> list[Any]:
        return await asyncio.gather(*sends, return_exceptions=True)

    return asyncio.run(gather())


def queued_as(shop: Flow, handle: Any) -> tuple[str, Any]:
    found = queued.find(shop._session.control, handle.id)
    assert found.given is not None
    return found.call.socket, json.loads(found.given.body)


def count_waiting(shop: Flow, queue: str) -> int:
    return shop._session.control.broker.depth([queue])[queue].ready


@pytest.mark.slow
def test_each_call_has_its_socket_and_its_value(
    shop: Flow, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.p.f.send(0)  # creates the queues
    shop.p.g.send(0)
    broker = type(shop._session.control.broker)
    publish = broker.publish_soon
    batches = []

    def note(self: Any, batch: Any) -> Any:
        batches.append(len(batch))
        return publish(self, batch)

    monkeypatch.setattr(broker, "publish_soon", note)
    sends = [(f"p.{name}", n) for n in range(6) for name in "fg"]
    handles = at_once(*(shop.p[name[-1]].asend(n) for name, n in sends))

    assert [queued_as(shop, handle) for handle in handles] == sends
    assert sorted(batches) == [1, 1, 5, 5]


@pytest.mark.slow
def test_the_call_of_a_period_has_the_id_of_that_period(shop: Flow) -> None:
    days = ["2025-01-01", "2025-01-02", "2025-01-03"]
    handles = at_once(*map(shop.p.daily.asend, days))
    assert [handle.id for handle in handles] == [shop.p.daily.send(day).id for day in days]


@pytest.mark.slow
def test_a_wrong_value_fails_only_its_own_call(shop: Flow) -> None:
    first, second, wrong, large = at_once(*map(shop.p.f.asend, [1, 2, object(), [b"x"]]))
    assert isinstance(wrong, InvalidInput)
    assert [queued_as(shop, first), queued_as(shop, second)] == [("p.f", 1), ("p.f", 2)]
    assert large.status == "queued"
    assert count_waiting(shop, "shop.p.f") == 3


@pytest.mark.slow
def test_a_full_queue_refuses_only_the_calls_that_do_not_fit(shop: Flow) -> None:
    shop.p.short.send(0)
    outcomes = at_once(*map(shop.p.short.asend, range(1, 9)))

    refused = [outcome for outcome in outcomes if isinstance(outcome, PublishFailed)]
    assert [error.outcomes for error in refused] == [("unsent",)] * 4
    assert count_waiting(shop, "shop.p.short") == 5


@pytest.mark.slow
def test_an_unconfirmed_call_is_reported_and_not_sent_again(
    shop: Flow, monkeypatch: pytest.MonkeyPatch
) -> None:
    shop.p.f.send(0)
    broker = type(shop._session.control.broker)
    publish = broker.publish_soon

    def lose_confirm(self: Any, batch: Any) -> Any:
        publish(self, batch).result()
        error = BrokerUnavailable("the connection was lost")
        error.unconfirmed = tuple(sent.message.id for sent in batch)
        (confirm := Future[None]()).set_exception(error)
        return confirm

    monkeypatch.setattr(broker, "publish_soon", lose_confirm)
    errors = at_once(*map(shop.p.f.acall, range(4)))

    assert [error.outcomes for error in errors] == [("unconfirmed",)] * 4
    assert len({error.unconfirmed for error in errors}) == 4
    assert count_waiting(shop, "shop.p.f") == 5


@pytest.mark.slow
def test_a_call_that_is_cancelled_before_its_burst_is_not_sent(shop: Flow) -> None:
    async def send() -> None:
        sends = [asyncio.create_task(shop.p.f.asend(n)) for n in range(3)]
        await asyncio.sleep(0)
        sends.pop().cancel()
        await asyncio.gather(*sends)

    asyncio.run(send())
    assert count_waiting(shop, "shop.p.f") == 2
