"""The start of a call that came back often is recorded first; one that ends every worker is given up."""

from collections.abc import Iterator
from concurrent.futures import Future
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any

import pytest

from agentd.worker.call.active_call import SUSPECT_AFTER, ActiveCall
from agentd.worker.commit.commits import CommitterCallbacks
from agentd.worker.commit.committer import Committer
from agentd.worker.commit.start_counts import MAX_STARTS, start_event
from flowctl.base.clock import SystemClock
from flowctl.model.states import CallStatus
from flowctl.state.store import Store, open_store
from tests.support.flows import NOW, item, route
from tests.support.stores import migrate

TIMEOUT = 90.0


@pytest.fixture
def store(tmp_path: Any) -> Iterator[Store]:
    store = open_store(f"sqlite:///{tmp_path / 'state.db'}")
    migrate(store)
    yield store
    store.close()


@pytest.fixture
def runnable() -> SimpleQueue[list[ActiveCall]]:
    """What the core is to run."""
    return SimpleQueue()


@pytest.fixture
def released() -> SimpleQueue[list[ActiveCall]]:
    return SimpleQueue()


@pytest.fixture
def keeper(
    store: Store, runnable: SimpleQueue[list[ActiveCall]], released: SimpleQueue[list[ActiveCall]]
) -> Iterator[Committer]:
    control: Any = SimpleNamespace(clock=SystemClock(), store=store, broker=Broker())
    consumer: Any = SimpleNamespace(ack=lambda _: None, queues=frozenset)
    answers = CommitterCallbacks(
        on_counted=lambda _filled: None,
        post=lambda work: work(),
        resume_stream=lambda _stream, _portions: None,
        on_long_queues=lambda _queue: None,
        run_taken=lambda _calls: None,
        set_intake=lambda _queues: None,
        assignment=lambda: pytest.fail("no call streams"),
        run=runnable.put, release=released.put, on_error=lambda _: None, on_full_queues=lambda _: None, tick=lambda: None,
        tick_interval=lambda: 3600.0, run_step=lambda *_: False,
    )  # fmt: skip
    made = Committer(control, answers, "w1", consumer)
    made.start()
    yield made
    made.stop(TIMEOUT)


class Broker:
    """Takes everything."""

    def publish_soon(self, _messages: object) -> Future[None]:
        taken: Future[None] = Future()
        taken.set_result(None)
        return taken


def came_back(times: int) -> ActiveCall:
    return item(route(), redelivered=True, deliveries=times)


def test_suspect_call_starts_after_its_start_is_recorded(
    keeper: Committer, store: Store, runnable: SimpleQueue[list[ActiveCall]]
) -> None:
    one = came_back(SUSPECT_AFTER + 1)
    keeper.count_starts([one])
    assert runnable.get(timeout=TIMEOUT) == [one]
    assert len(store.events.lost_starts(["c1"])["c1"]) == 1


@pytest.mark.parametrize("was_claimed", [False, True])
def test_call_that_always_loses_its_worker_is_abandoned(
    was_claimed: bool,
    keeper: Committer,
    store: Store,
    runnable: SimpleQueue[list[ActiveCall]],
    released: SimpleQueue[list[ActiveCall]],
) -> None:
    events = [start_event(came_back(9), NOW) for _ in range(MAX_STARTS - 1)]
    store.events.add(events)
    one = item(route(), attempt=MAX_STARTS, again=True) if was_claimed else came_back(99)
    keeper.look_up([one])
    assert runnable.get(timeout=TIMEOUT) == [one]
    assert one.suspect  # so that it starts apart from its batch
    store.events.add(events[:1])
    keeper.look_up([one])
    assert runnable.get(timeout=TIMEOUT) == []
    assert released.get(timeout=TIMEOUT) == [one]
    call = store.traffic.calls.get("c1")
    assert call.status is CallStatus.FAILED
    assert call.failure is not None
    assert call.failure.type == "poison"
