"""The lasting records of due times, and backfills, in both databases."""

from datetime import UTC, datetime, timedelta

from msgspec.structs import replace

from flowctl.model.addresses import QueueName
from flowctl.model.calls.values import JSON, Value
from flowctl.model.cluster.due_records import Backfill, DueOutcome, DueRecord, StepOutcome
from flowctl.state.store import Store

NAME = QueueName("shop.tasks.daily")
DAY = datetime(2026, 12, 29, tzinfo=UTC)
FIRST = DueRecord(socket=NAME, due_at=DAY, period="2026-12-29", run_id="a1", sent_at=DAY)


def test_a_record_is_replaced_only_as_it_was_read(store: Store) -> None:
    records = store.due_records
    assert records.start(FIRST, [], replaces=None)
    assert not records.start(replace(FIRST, run_id="b2"), [], replaces=None)
    assert records.running() == [FIRST]

    step = StepOutcome(socket="tasks.daily", outcome=DueOutcome.GOOD, seconds=1.5)
    good = replace(FIRST, outcome=DueOutcome.GOOD, result=Value(b"7", JSON), steps=(step,))
    records.end([good])
    assert records.get(NAME, DAY, with_payloads=True) == good
    assert records.running() == []

    second = replace(FIRST, run_id="b2")
    assert not records.start(second, [], replaces=FIRST)
    assert records.start(second, [], replaces=good)
    records.end([good])
    assert records.of_runs(["a1", "b2"]) == {"b2": second}


def test_a_backfill_releases_nothing_after_its_pause(store: Store) -> None:
    times = [DAY, DAY + timedelta(days=1)]
    read = Backfill(id="f1", socket=NAME, total=2, at_once=1, requested_at=DAY, resumed_at=DAY)
    store.backfills.add(read, times)
    assert store.backfills.times("f1") == times
    assert store.backfills.release(read, 1, [(FIRST, [], None)], term=None) == [(FIRST, [], None)]

    [read] = store.backfills.find(NAME)
    store.backfills.pause(["f1"], paused=True)
    second = replace(FIRST, due_at=times[1], run_id="b2")
    assert store.backfills.release(read, 2, [(second, [], None)], term=None) is None
    assert store.due_records.between(NAME, *times) == [FIRST]
