"""Runs that the database sums are those that are summed call by call."""

from datetime import timedelta

from flowctl.model.calls.calls import Call
from flowctl.model.ids import RunId
from flowctl.model.states import CallStatus
from flowctl.output.render.calls.call_tables import summarize_run
from flowctl.state.store import Store
from tests.support.stores import NOON, call, finished_commit


def test_totals_equal_the_sum_of_the_calls(store: Store) -> None:
    later = NOON + timedelta(seconds=5)
    calls = [
        call("a1", run_id=RunId("a"), parent="a0", socket="store.save", sent_at=NOON),
        call("a0", run_id=RunId("a"), sent_at=later, finished_at=later, status=CallStatus.FAILED),
        call(
            "a2", run_id=RunId("a"), parent="a0", socket="store.save", status=CallStatus.CANCELLED
        ),
        call("b0", run_id=RunId("b"), sent_at=None, received_at=None, started_at=None),
        call("c0", run_id=RunId("c"), socket="store.save"),
    ]
    store.traffic.recorder.commit([finished_commit(item.id, **_fields(item)) for item in calls])
    totals = {run.id: run for run in store.traffic.calls.run_totals(["a", "b", "c", "none"])}
    assert totals == {run: summarize_run(store.traffic.calls.run(run)) for run in ("a", "b", "c")}
    assert (totals["a"].socket, totals["a"].calls, totals["a"].failed) == ("parse.rows", 3, 1)


def test_the_earliest_call_names_a_run_with_no_or_several_first_calls(store: Store) -> None:
    later = NOON + timedelta(seconds=5)
    calls = [call("one", run_id=RunId("one"), socket="store.save")]
    for run, parent in ((RunId("none"), "deleted"), (RunId("two"), "")):
        calls += [
            call(f"{run}1", run_id=run, parent=parent, sent_at=later),
            call(f"{run}2", run_id=run, parent=parent, sent_at=NOON, socket="store.save"),
        ]
    store.traffic.recorder.commit([finished_commit(item.id, **_fields(item)) for item in calls])
    for ids in (["one", "none", "two"], ["none", "two"]):
        totals = store.traffic.calls.run_totals(ids)
        assert {run.id: run.socket for run in totals} == dict.fromkeys(ids, "store.save")


def _fields(call: Call) -> dict[str, object]:
    names = (
        "run_id",
        "parent",
        "socket",
        "sent_at",
        "received_at",
        "started_at",
        "finished_at",
        "status",
    )
    return {name: getattr(call, name) for name in names}
