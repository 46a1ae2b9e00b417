"""Outcomes that nobody waits for are committed together."""

from collections.abc import Iterator, Sequence
from queue import Empty, SimpleQueue
from threading import Event
from types import SimpleNamespace
from typing import Any

import pytest

from agentd.worker.commit.commits import Commit, CommitterCallbacks
from agentd.worker.commit.committer import Committer
from agentd.worker.commit.long_calls import CallToNote
from flowctl.base.clock import SystemClock
from flowctl.errors import StateUnavailable
from flowctl.model.calls.calls import Event as LogLine
from flowctl.model.calls.commits import CallNotes, Committed, Finished
from flowctl.model.calls.messages import Outgoing
from tests.support.flows import NOW, item, route
from tests.support.stores import finished_commit

AGES = 3600.0
TIMEOUT = 90.0


class Traffic:
    """A state that remembers which calls were committed together."""

    def __init__(self) -> None:
        self.batches: list[list[str]] = []
        self.notes: list[CallNotes | None] = []
        self.is_away, self.attempted = False, Event()
        self.reported: SimpleQueue[LogLine] = SimpleQueue()

    def add(self, events: Sequence[LogLine]) -> None:
        self.attempted.set()
        if self.is_away:
            raise StateUnavailable("the database is away")
        for event in events:
            self.reported.put(event)

    def commit(
        self,
        batch: Sequence[Finished],
        *,
        sent: Sequence[Outgoing] = (),
        notes: CallNotes | None = None,
    ) -> Committed:
        self.batches.append([finished.call.id for finished in batch])
        self.notes.append(notes)
        return Committed(
            {outcome.call.id for outcome in batch}, leased={*notes.leased} if notes else set()
        )


@pytest.fixture
def traffic() -> Traffic:
    return Traffic()


@pytest.fixture
def done() -> Event:
    return Event()


@pytest.fixture
def ticks() -> SimpleQueue[str]:
    return SimpleQueue()


@pytest.fixture
def keeper(traffic: Traffic, done: Event, ticks: SimpleQueue[str]) -> Iterator[Committer]:
    outbox = SimpleNamespace(set_publisher=lambda _process: None)
    store: Any = SimpleNamespace(
        traffic=SimpleNamespace(recorder=traffic, outbox=outbox, preload=lambda: None),
        events=traffic,
    )
    control: Any = SimpleNamespace(clock=SystemClock(), store=store, broker=None)
    consumer: Any = SimpleNamespace(ack=lambda _: None, queues=frozenset)
    ignore: Any = lambda *_: None  # noqa: E731
    callbacks = CommitterCallbacks(
        on_counted=lambda _filled: None,
        post=lambda work: work(),
        resume_stream=lambda _stream, _portions: None,
        on_long_queues=lambda _queue: None,
        run_taken=lambda _calls: None,
        set_intake=lambda _queues: None,
        assignment=lambda: pytest.fail("no call streams"),
        run=ignore, release=lambda _: done.set(), on_error=ignore, on_full_queues=ignore, tick=lambda: ticks.put("tick"),
        tick_interval=lambda: AGES, run_step=ignore,
    )  # fmt: skip
    made = Committer(control, callbacks, "w1", consumer)
    made.start()
    yield made
    made.stop(TIMEOUT)


def outcome(id_: str) -> Commit:
    return Commit(item(route(), call_id=id_), finished_commit(id_))


def test_urgent_commit_includes_delayed_records(
    keeper: Committer, traffic: Traffic, done: Event
) -> None:
    keeper.commit([outcome("a")], AGES)
    keeper.commit([outcome("b")], AGES)
    keeper.commit([outcome("c")])
    assert done.wait(TIMEOUT)
    assert traffic.batches == [["a", "b", "c"]]


def test_a_long_call_takes_no_commit_of_its_own(
    keeper: Committer, traffic: Traffic, done: Event
) -> None:
    keeper.commit([outcome("a")], AGES, [CallToNote("long")])
    assert done.wait(TIMEOUT)
    keeper.commit([outcome("long")])
    keeper.stop(TIMEOUT)

    assert traffic.batches == [["a"], ["long"]]
    assert [(notes.leased, notes.released) for notes in traffic.notes] == [
        (["long"], []),
        ([], ["long"]),
    ]


def test_delayed_records_are_committed_in_time(
    keeper: Committer, traffic: Traffic, done: Event
) -> None:
    keeper.commit([outcome("a")], 0.01)
    assert done.wait(TIMEOUT)
    assert traffic.batches == [["a"]]


def test_delayed_records_are_flushed_when_the_worker_stops(
    keeper: Committer, traffic: Traffic
) -> None:
    keeper.commit([outcome("a")], AGES)
    keeper.stop(TIMEOUT)
    assert traffic.batches == [["a"]]


def test_committer_ticks_periodically_and_on_wakeup(
    keeper: Committer, done: Event, ticks: SimpleQueue[str]
) -> None:
    assert ticks.get(timeout=TIMEOUT) == "tick"
    keeper.commit([outcome("a")])
    assert done.wait(TIMEOUT)
    with pytest.raises(Empty):
        ticks.get_nowait()
    keeper.wake()
    assert ticks.get(timeout=TIMEOUT) == "tick"


def test_committer_lags_until_call_events_are_stored(keeper: Committer, traffic: Traffic) -> None:
    event = LogLine(id=0, at=NOW, kind="call", object="c1", action="log", note="{}")
    traffic.is_away = True
    keeper.record_running([], emitted=[event])
    assert traffic.attempted.wait(TIMEOUT)
    assert not keeper.has_unwritten_events
    keeper.record_running([], emitted=[event])
    assert keeper.has_unwritten_events
    traffic.is_away = False
    for _ in range(2):
        assert traffic.reported.get(timeout=TIMEOUT) == event
    assert not keeper.has_unwritten_events
