"""The start of a call that came back often is recorded first; one that ends every worker is given up."""

from collections.abc import Iterator
from concurrent.futures import Future
from datetime import timedelta
from queue import SimpleQueue
from types import SimpleNamespace
from typing import Any

import pytest

from agentd.worker.call.active_call import SUSPECT_AFTER, ActiveCall
from agentd.worker.commit.commits import CommitterCallbacks
from agentd.worker.commit.committer import Committer
from agentd.worker.commit.start_counts import (
    MAX_STARTS,
    crash_loop_failure,
    plan_trial,
    start_event,
    trial_seconds,
)
from flowctl.base.clock import SystemClock
from flowctl.errors import StateUnavailable
from flowctl.model.calls.call_events import LostStart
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
    consumer: Any = SimpleNamespace(ack=lambda _: None, nack=lambda _: None, queues=frozenset)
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


def test_only_a_worker_after_a_crash_suspects_every_redelivered_call(
    keeper: Committer, runnable: SimpleQueue[list[ActiveCall]]
) -> None:
    for age, follows_crash in ((100, False), (1, True)):
        keeper.crashes = [SystemClock().monotonic() - age]
        keeper.look_up([one := came_back(1)])
        assert runnable.get(timeout=TIMEOUT) == [one]
        assert one.suspect is follows_crash


def test_a_counted_call_that_returns_to_its_queue_has_lost_no_start(
    keeper: Committer, store: Store, runnable: SimpleQueue[list[ActiveCall]]
) -> None:
    one = came_back(SUSPECT_AFTER + 1)
    keeper.count_starts([one])
    runnable.get(timeout=TIMEOUT)

    keeper.give_up([one])
    keeper.stop(TIMEOUT)
    assert store.events.lost_starts(["c1"]) == {}


def test_a_delivery_returns_only_after_its_lease_has_ended(
    keeper: Committer, store: Store, runnable: SimpleQueue[list[ActiveCall]]
) -> None:
    was_leased = []
    keeper._consumer.nack = lambda _tags: was_leased.append(store.traffic.owners.is_attended("c1"))
    keeper.look_up([one := came_back(1)])
    runnable.get(timeout=TIMEOUT)
    assert store.traffic.owners.is_attended("c1")

    keeper.give_up([one])
    keeper.stop(TIMEOUT)
    assert was_leased == [False]


def test_a_delivery_returns_with_its_lease_while_the_database_is_down(
    keeper: Committer, store: Store, runnable: SimpleQueue[list[ActiveCall]], monkeypatch
) -> None:
    returned = SimpleQueue()
    keeper._consumer.nack = returned.put
    keeper.look_up([one := came_back(1)])
    runnable.get(timeout=TIMEOUT)
    tags = list(one.tags)

    def refuse(*_arguments):
        raise StateUnavailable("the connection was refused")

    monkeypatch.setattr(type(store.traffic.owners), "release", refuse)
    keeper.give_up([one])
    assert returned.get(timeout=TIMEOUT) == tags


@pytest.mark.parametrize(
    ("seconds", "trial"),
    [([0], 0), ([0, 1], 2), ([0, 40, 60], 30), ([0, 3600, 7200], 0), (range(0, 1000, 100), 150)],
)
def test_a_trial_follows_quick_or_many_losses_and_outlasts_the_shortest(
    seconds: list[int], trial: float
) -> None:
    lost = [LostStart(NOW + timedelta(seconds=second)) for second in seconds]
    assert trial_seconds(lost) == trial
    assert crash_loop_failure(lost) is None


def after(history: str) -> ActiveCall:
    """Return a call after one crash every 4 s: of its start (s), its trial (t), or without it (x)."""
    times = [NOW + timedelta(seconds=4 * number) for number in range(len(history))]
    lost = [
        LostStart(at, kind == "t") for at, kind in zip(times, history, strict=True) if kind != "x"
    ]
    plan_trial(call := came_back(9), lost, [at + timedelta(seconds=1) for at in times])
    return call


@pytest.mark.parametrize("history", ["sstt", "xxsstt", "ssxttt", "sstxttt"])
def test_a_call_fails_if_its_last_trials_explain_all_crashes(history: str) -> None:
    verdict = after(history).verdict
    assert verdict is not None
    assert verdict.type == "poison"


@pytest.mark.parametrize("history", ["ss", "sst", "ssttx", "sstxt", "ssxtt", "sstxtt", "sstttx"])
def test_a_call_is_tried_again_if_workers_also_die_without_it(history: str) -> None:
    call = after(history)
    assert call.verdict is None
    assert call.trial == 6


def test_after_a_lost_trial_the_worker_must_outlive_its_predecessors() -> None:
    assert [after(history).calm for history in ("s", "ss", "sst", "sstt")] == [0, 6, 12, 12]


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
