"""The status of a run and the progress of its parts, as its handle shows them, in both databases."""

import asyncio
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from flowctl import App, LocalFlow, Retry, parallel
from flowctl.model.ids import new_id
from flowctl.output.presenters import kinds
from flowctl.portable.tasks.run_summaries import Parts
from flowctl.services.runs.run_progress import RunProgress
from flowctl.state.store import Store
from tests.apps.scoped_app import (
    BROKEN,
    PLANS,
    after,
    entry,
    flow,
    inner,
    retry,
    review,
    waiting,
    work,
)

__all__ = ["flow"]
trips = App("trips")


@trips.task(limit={"concurrency": 1}, tags={"trip": "name"})
def book(name: str) -> None:
    raise Retry(after="1h")


def send_batch() -> Any:
    """Send three documents with two pages each; the last document waits for a person."""
    PLANS["batch"] = lambda: inner.map(["plain", "plain", "risky"]) | after
    PLANS["plain"] = lambda: work.map(["one", "two"])
    PLANS["risky"] = lambda: work.map(["one", "two"]) | review.s("risky")
    return entry.send("batch")


def test_parts_are_counted_before_during_and_after_a_run(flow: LocalFlow) -> None:
    flow.pause()
    handle = send_batch()
    queued = handle.run_summary()
    assert (queued.id, queued.status, queued.has_ended) == (handle.id, "queued", False)
    assert (queued.waiting, queued.parts_of(inner)) == ({"queued": 1}, Parts(0, 0))
    flow.resume()
    open_ = entry.handle(handle.id).run_summary()
    assert (open_.status, open_.waiting, open_.has_ended) == ("approval", {"approval": 1}, False)
    assert open_.reason == "1 call waiting for a decision at approvals.review"
    assert open_.parts == {"tasks.inner": Parts(2, 3), "tasks.work": Parts(6, 6)}
    assert inner.handle(waiting(flow)["risky"].handle.id).run_summary() == open_
    waiting(flow)["risky"].approve()
    done = asyncio.run(handle.arun_summary())
    assert (done.status, done.has_ended, done.reason, done.waiting) == ("done", True, "", {})
    assert (str(done.parts_of(inner)), done.finished) == ("3 of 3", len(handle.trace()))


def test_commands_show_the_parts(flow: LocalFlow) -> None:
    handle = send_batch()
    line = "tasks.inner 2 of 3, tasks.work 6 of 6"
    assert RunProgress(flow._control, handle.id).check().sentence.endswith(f"review; {line}")
    sheet = kinds.sheet(flow._control, "run", handle.id)
    assert ("parts", line) in sheet.properties
    assert sheet.document["parts"]["tasks.inner"] == {"done": 2, "total": 3, "failed": 0}


@pytest.mark.slow
def test_an_omitted_part_is_done_and_a_dead_letter_is_not(flow: LocalFlow) -> None:
    BROKEN.add("bad")
    omitting = work.map(["good", "bad"], on_failure="omit").send()
    assert str(omitting.run_summary().parts_of(work)) == "2 of 2 (1 failed)"
    failing = work.map(["good", "bad"]).send()
    summary = failing.run_summary()
    assert (summary.status, summary.failed, summary.parts_of(work)) == ("failed", 1, Parts(1, 2))
    BROKEN.clear()
    retry(flow)
    assert failing.run_summary().parts_of(work) == Parts(2, 2)
    assert omitting.run_summary().parts_of(work) == Parts(2, 2, 1)


def test_a_kept_failure_is_a_failed_part_of_a_run_that_is_done(flow: LocalFlow) -> None:
    BROKEN.add("bad")
    summary = work.map(["good", "bad"], on_failure="keep").send().run_summary()
    assert (summary.status, summary.failed, summary.caught) == ("done", 0, 1)
    assert summary.parts_of(work) == Parts(2, 2, 1)


def test_a_list_of_lists_counts_only_its_items(flow: LocalFlow) -> None:
    handle = parallel((work | after).map(["a", "b", "c"]), work.map([]), after.s(1)).send()
    assert handle.run_summary().parts == {"tasks.work": Parts(3, 3), "tasks.after": Parts(1, 1)}


def test_runs_without_a_record(flow: LocalFlow) -> None:
    assert work.handle(new_id()).run_summary().status == "unknown"
    delayed = work.options(delay="1h").send("later")
    assert delayed.run_summary().waiting == {"delayed": 1}
    delayed.cancel()
    summary = delayed.run_summary()
    assert (summary.status, summary.has_ended) == ("cancelled", True)


def test_a_run_whose_first_call_is_held_is_shown(flow: LocalFlow) -> None:
    control = flow._control
    book.send("rome")
    held = book.send("oslo")
    sheet = kinds.sheet(control, "run", held.id)
    assert held.run_summary().status == sheet.document["run"]["status"] == "held"
    assert ("status", "held") in sheet.properties


def test_only_the_duration_of_an_open_run_grows(flow: LocalFlow) -> None:
    ended = work.send("good")
    open_ = book.send("rome")
    flow.advance("10m")
    seconds = {run["id"]: run["seconds"] for run in kinds.page(flow._control, "run").items}
    assert seconds[ended.id] < 60
    assert 600 <= seconds[open_.id] < 660


def test_the_rows_do_not_grow_with_the_lists(flow: LocalFlow, store: Store) -> None:
    PLANS["plain"] = lambda: work.map(["one", "two"])
    handle = inner.map(["plain"] * 8).send()
    assert handle.run_summary().parts_of(work) == Parts(16, 16)
    assert len(store.dump()["part_count"]) <= 3  # two tasks, and the sender may be another writer


def test_the_counts_expire_with_the_last_call(flow: LocalFlow, store: Store) -> None:
    work.map(["one", "two"]).send()
    assert store.dump()["part_count"]
    while store.traffic.calls.expire(datetime.now(UTC) + timedelta(days=9), 100):
        pass
    assert store.dump()["part_count"] == []
