"""An older debounced call never runs after or beside a newer one, and the newest is not lost."""

from collections.abc import Iterator

import pytest

from flowctl import App, CallFailed, LocalFlow
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls
from flowctl.services.repairs import replays
from flowctl.state.store import Store
from tests.apps.scoped_app import local_flow_on, retry

app = App("prices")
PUBLISHED: list[tuple[str, int]] = []
BROKEN: set[int] = set()
DEBOUNCE = {"by": "item", "wait": "20ms"}


def _publish(item: str, price: int) -> int:
    if price in BROKEN:
        raise ConnectionError("down")
    PUBLISHED.append((item, price))
    return price


@app.task(debounce=DEBOUNCE)
def publish(item: str, price: int) -> int:
    return _publish(item, price)


@app.task(debounce=DEBOUNCE, retry={"max": 1, "backoff": "2m"})
def publish_or_retry(item: str, price: int) -> int:
    return _publish(item, price)


@app.task(debounce=DEBOUNCE, limit={"rate": "1/h"})
def publish_slowly(item: str, price: int) -> int:
    return _publish(item, price)


@pytest.fixture(autouse=True)
def _reset() -> None:
    PUBLISHED.clear()
    BROKEN.clear()


@pytest.fixture
def flow(store: Store, state_url: str, monkeypatch: pytest.MonkeyPatch) -> Iterator[LocalFlow]:
    with local_flow_on(state_url, monkeypatch) as opened:
        opened.load(app)
        yield opened
        opened.failures()


@pytest.fixture
def local() -> Iterator[LocalFlow]:
    with LocalFlow() as opened:
        opened.load(app)
        yield opened
        opened.failures()


def fail(item: str, price: int) -> str:
    BROKEN.add(price)
    handle = publish.send(item, price)
    with pytest.raises(CallFailed):
        handle.result()
    BROKEN.remove(price)
    return handle.id


def test_an_automatic_retry_is_superseded_by_a_newer_call(local: LocalFlow) -> None:
    BROKEN.add(1)
    old, bystander = publish_or_retry.send("tea", 1), publish_or_retry.send("cup", 1)
    local.advance("1m")
    BROKEN.clear()
    publish_or_retry.send("tea", 2)
    local.advance("2h")

    assert PUBLISHED == [("tea", 2), ("cup", 1)]
    assert calls.find(local._control, old.id).status is CallStatus.SUPERSEDED
    assert (old.result(), bystander.result()) == (2, 1)


@pytest.mark.slow
def test_a_manual_retry_runs_only_the_newest_failure(flow: LocalFlow) -> None:
    ids = [fail("tea", 1), fail("tea", 2), fail("cup", 1)]
    retry(flow)

    assert [publish.handle(id_).result() for id_ in ids] == [2, 2, 1]
    assert sorted(PUBLISHED) == [("cup", 1), ("tea", 2)]


def test_a_retry_without_its_dead_letter_is_superseded_too(local: LocalFlow) -> None:
    fail("tea", 1)
    assert local._control.store.traffic.parked.clear("prices.tasks.publish.dead") == 1
    publish.call("tea", 2)
    retry(local)
    local.advance("1m")

    assert PUBLISHED == [("tea", 2)]


def test_a_retry_does_not_supersede_a_newer_call_that_waits(local: LocalFlow) -> None:
    fail("tea", 1)
    newer = publish.send("tea", 2)
    retry(local)

    assert (newer.result(), PUBLISHED) == (2, [("tea", 2)])


def test_a_newer_call_waits_for_the_one_before_it(local: LocalFlow) -> None:
    publish_slowly.call("cup", 1)
    publish_slowly.options(priority="low").send("tea", 1)
    local.advance("1m")
    publish_slowly.options(priority="high").send("tea", 2)
    local.advance("3h")

    assert PUBLISHED == [("cup", 1), ("tea", 1), ("tea", 2)]


def test_a_replay_runs_a_finished_call_again_but_no_outdated_failure(local: LocalFlow) -> None:
    failed = fail("tea", 1)
    finished = publish.send("tea", 2)
    finished.result()
    publish.call("tea", 3)

    for call_id in (failed, finished.id):
        replays.replay(local._control.for_user("python"), call_id)
        local.advance("1m")
    assert [price for _, price in PUBLISHED] == [2, 3, 2]
