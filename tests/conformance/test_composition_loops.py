"""A task that returns a call of itself, in both databases: each round replaces the one before."""

from typing import Any

import pytest

from flowctl import CallFailed, LocalFlow
from flowctl.errors import NotFound
from flowctl.model.calls.call_queries import CallFilter
from flowctl.output.render.calls.call_tables import summarize_run
from flowctl.output.render.calls.callpage import call_lines
from flowctl.output.render.calls.traces import branches
from flowctl.planning.descent import CAUSED, Descent
from flowctl.services.calls import cancellations, outcomes, queued, results
from flowctl.state.calls import long_runs
from flowctl.state.db.database import Database
from flowctl.state.store import Store
from tests.apps.scoped_app import (
    BROKEN,
    PLANS,
    RAN,
    after,
    calls_at,
    entry,
    flow,
    page,
    retry,
    waiting,
)
from tests.support.replays import replay

__all__ = ["flow"]


def test_all_rounds_are_children_of_the_first_call(flow: LocalFlow, store: Store) -> None:
    PLANS["loop"] = lambda: page.s(0, 5)
    handle = entry.send("loop")
    first, *later = calls_at(handle, "page")
    assert [call.parent for call in later] == [first.id] * 5
    assert [call.status for call in (first, *later)] == ["waiting", *["finished"] * 4, "waiting"]
    assert max(branch.depth for branch in branches(handle.trace().calls)) == 3
    waiting(flow)["last page"].approve()
    assert flow.results(after) == ["last page"]
    state = store.traffic.runs.state(handle.id)
    assert (state.has_ended, state.finished) == (True, len(handle.trace()))


def test_a_replaced_round_has_the_outcome_of_its_loop(flow: LocalFlow) -> None:
    control = flow._control
    handle = page.send(0, 3)
    replaced = calls_at(handle, "page")[2]
    with pytest.raises(NotFound, match=f"call {handle.id} is waiting"):
        outcomes.on_record(control, replaced)
    assert results.RecordedCall(replaced.id).poll(control) is None
    assert flow.results(page) == []
    text = "\n".join(line.text for line in call_lines(queued.records(control, replaced)))
    assert f"that of its loop, which began with call {handle.id}" in text
    waiting(flow)["last page"].approve()
    assert outcomes.on_record(control, replaced).result.body == b'"last page"'
    assert flow.results(page) == ["last page"] * 4


def test_the_replay_of_a_round_continues_the_loop_in_a_new_run(flow: LocalFlow) -> None:
    handle = page.send(0, 3)
    waiting(flow)["last page"].approve()
    RAN.clear()
    (repeat,) = replay(flow._control, calls_at(handle, "page")[2].id)
    flow.resume()
    assert (RAN, repeat.run_id) == (["page 2", "page 3"], repeat.id)


def test_later_rounds_follow_from_a_round(flow: LocalFlow) -> None:
    handle = page.send(0, 3)
    rounds = calls_at(handle, "page")
    followers = Descent(handle.trace().calls).origins([rounds[1].id], CAUSED)
    assert [call.id in followers for call in rounds] == [False, False, True, True]


@pytest.mark.slow
@pytest.mark.parametrize("named", ["first call", "step", "step without its dead letter"])
def test_a_failed_round_fails_the_loop_and_its_retry_continues(
    flow: LocalFlow, store: Store, named: str
) -> None:
    BROKEN.add("page 3")
    handle = page.send(0, 5)
    with pytest.raises(CallFailed, match=r"ValueError: step 1 \(tasks.work\): page 3"):
        handle.result()
    (step,) = flow.failures()
    if named == "step without its dead letter":
        flow._control.store.traffic.parked.delete_letters([step.id])
    BROKEN.clear()
    retry(flow, [handle.call if named == "first call" else step])
    waiting(flow)["last page"].approve()
    assert handle.result() == "last page"
    assert [f"page {number}" for number in (0, 1, 2, 3, 3, 4, 5)] == RAN
    assert {call.status for call in handle.trace()} == {"finished"}
    assert store.dump()["canvas"] == []


@pytest.mark.parametrize(("index", "status"), [(0, "cancelled"), (-1, "failed")])
def test_a_loop_is_cancelled_by_its_first_call_or_its_present_round(
    flow: LocalFlow, store: Store, index: int, status: str
) -> None:
    handle = page.send(0, 4)
    cancellations.request(flow._control, calls_at(handle, "page")[index].id)
    flow.resume()
    assert (handle.status, handle.call.failure.type, waiting(flow)) == (status, "cancelled", {})
    assert store.traffic.runs.state(handle.id).has_ended


def test_the_totals_of_a_long_loop_are_those_of_all_its_calls(
    flow: LocalFlow, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    def check_totals() -> None:
        assert store.traffic.calls.run_totals([handle.id]) == [summarize_run(handle.trace().calls)]

    monkeypatch.setattr(long_runs, "LONG", 20)
    PLANS["loop"] = lambda: page.s(0, 24)
    handle = entry.send("loop")
    check_totals()
    waiting(flow)["last page"].approve()
    check_totals()
    assert store.traffic.calls.last_call(handle.id).socket == "tasks.after"


@pytest.mark.slow
def test_round_200_costs_as_much_as_an_early_one(
    flow: LocalFlow, store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    def open_rows() -> dict[str, int]:
        records = {"call", "result", "event", "journal"}
        return {table: len(rows) for table, rows in store.dump().items() if table not in records}

    def cursor(database: Database) -> Any:
        rounds_of_statements.append(len(RAN))
        return real_cursor(database)

    rounds_of_statements: list[int] = []
    real_cursor = Database.cursor
    page.send(0, 5)
    before = open_rows()
    waiting(flow)["last page"].approve()
    RAN.clear()
    monkeypatch.setattr(Database, "cursor", cursor)
    page.send(0, 201)
    assert rounds_of_statements.count(200) == rounds_of_statements.count(5) > 0
    # The first run has left the count of its calls, and its decision.
    assert open_rows() == before | {"finished_count": 2, "decision": 1}
    assert store.traffic.calls.count(CallFilter(socket="tasks.page", status=("waiting",))) == 2
