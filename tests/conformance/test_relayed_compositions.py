"""Compositions whose outcomes return through the queue of their task, as those of 0.6.0 do.

Their records are relays, and steps without a position. Readers see neither difference.
"""

from typing import Any

import pytest

from flowctl import LocalFlow, parallel
from flowctl.errors import Refused
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.canvas import Canvas
from flowctl.model.calls.messages import RESULT_PLUG
from flowctl.model.calls.pointers import read_pointer
from flowctl.planning import canvas_transaction
from flowctl.services.calls import calls, queued
from flowctl.services.local import trials
from flowctl.services.queues import queues, unrun_calls
from flowctl.services.repairs import replays, retry_checks
from flowctl.state.calls import canvas_ends
from flowctl.state.db.drivers import Mode
from flowctl.state.store import Store
from tests.apps.scoped_app import (
    BROKEN,
    PLANS,
    RAN,
    after,
    calls_at,
    entry,
    flow,
    inner,
    on_error,
    retry,
    review,
    waiting,
    work,
)

__all__ = ["flow"]


@pytest.fixture(autouse=True)
def _relayed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(canvas_ends, "_read_exits", lambda *_: None)
    monkeypatch.setattr(canvas_ends, "_outer_step", lambda _: None)


def forget_positions(store: Store) -> None:
    database = store.scheduling.database
    database.run(lambda: database.execute("UPDATE call SET canvas = ''"), Mode.WRITE)


def relays(store: Store, task: str) -> list[str]:
    rows = store.dump()["call"]
    return [row["id"] for row in rows if (row["parent"], row["plug"]) == (task, RESULT_PLUG)]


def send_nested() -> Any:
    def send_and_compose() -> Any:
        work.send("sent")
        return parallel(work.s("a") | work, inner.s("below"))

    PLANS["top"] = send_and_compose
    PLANS["below"] = lambda: work.s("b")
    return entry.send("top")


@pytest.mark.slow
def test_readers_see_no_relays(flow: LocalFlow, store: Store) -> None:
    control = flow._control
    handle = send_nested()
    forget_positions(store)
    (relay,) = relays(store, handle.id)
    traced = handle.trace().calls
    assert len(traced) == len(store.dump()["call"]) - 2 == 8
    assert calls.page(control, CallFilter())[1] == 8
    assert store.traffic.calls.run_totals([handle.id])[0].calls == 8
    assert store.traffic.runs.state(handle.id).finished == 8
    assert handle.run_result(entry) == handle.run_result(after) == ["a", "b"]
    (follower,) = calls_at(handle, "after")
    assert follower.parent == calls.find(control, follower.id).parent == handle.id
    outputs = queued.records(control, handle.call).sent
    assert {call.id for call in outputs} == {call.id for call in traced if call.parent == handle.id}
    assert len(outputs) == next(call.outputs for call in traced if call.id == handle.id) == 4
    assert calls.find(control, relay).id == handle.id
    assert trials.input_of(control, relay) == trials.input_of(control, handle.id)
    assert replays.replay(control, relay).old.id == handle.id


def test_steps_are_recognised_without_their_positions(flow: LocalFlow, store: Store) -> None:
    def positions(found: Any) -> dict[str, Any]:
        return {call.id: read_pointer(call.canvas).text().rstrip("!") for call in found}

    handle = send_nested()
    recorded = positions(call for call in handle.trace() if call.canvas)
    forget_positions(store)
    assert len(recorded) == 4
    assert positions(call for call in handle.trace() if call.canvas) == recorded
    for call in calls.page(flow._control, CallFilter())[0]:
        expected = {call.id: recorded[call.id]} if call.id in recorded else {}
        assert positions(store.traffic.calls.find_steps([call])) == expected


@pytest.mark.slow
@pytest.mark.parametrize("named", ["all", "task", "relay"])
def test_a_relayed_failure_is_one_failure_and_is_retried_at_its_step(
    flow: LocalFlow, store: Store, named: str
) -> None:
    BROKEN.add("b")
    handle = send_nested()
    forget_positions(store)
    assert [call.socket for call in flow.failures()] == ["tasks.work"]
    assert [report["type"] for report in flow.results(on_error)] == ["ValueError"]
    BROKEN.clear()
    relay = store.traffic.calls.find(relays(store, handle.id))
    retry(flow, {"all": None, "task": [handle.call], "relay": relay}[named])
    assert (handle.run_result(after), RAN.count("a"), RAN.count("b")) == (["a", "b"], 2, 2)
    assert {call.status for call in handle.trace()} == {"finished"}


def test_a_step_below_an_omitted_part_is_not_retried(
    flow: LocalFlow, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    PLANS["top"] = lambda: inner.map(["middle"], on_failure="omit")
    PLANS["middle"] = lambda: parallel(inner.s("bottom"))
    PLANS["bottom"] = lambda: work.s("a")
    BROKEN.add("a")
    with monkeypatch.context() as patch:  # the pointers of inner steps did not tell it
        patch.setattr(Canvas, "is_tolerated", False)
        assert entry.send("top").result() == []
    forget_positions(store)
    assert retry_checks.retriable(flow._control, flow.failures())[0] == []
    with pytest.raises(Refused, match="that continued without it"):
        retry(flow, flow.failures())


@pytest.mark.slow
def test_an_outcome_that_its_task_has_not_taken_is_no_input(
    flow: LocalFlow, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    def pause_at_result(*arguments: Any) -> None:
        flow.pause()
        report_result(*arguments)

    control = flow._control
    report_result = canvas_transaction.CanvasChanges.report_result
    monkeypatch.setattr(canvas_transaction.CanvasChanges, "report_result", pause_at_result)
    PLANS["top"] = lambda: review.s("a")
    handle = entry.send("top")
    waiting(flow)["a"].approve()
    queue = "scopes.tasks.entry"
    unrun_calls.end_waiting(control, queue, [queues.all_messages(control, queue)])
    (left,) = relays(store, handle.id)
    for use in (replays.replay, trials.input_of):
        with pytest.raises(Refused, match="only passes on"):
            use(control, left)
    flow.resume()
    assert handle.run_result(after) == "a"
