"""Both databases leave caught failures out of listings, counts and rates."""

from datetime import timedelta

from msgspec import structs

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
from flowctl.state.store import Store
from tests.support.stores import finished_commit


def test_only_the_marks_of_a_pointer_make_a_failure_caught(store: Store) -> None:
    pointers = {"caught": "c:0?!+", "handler": "c:1?!+^*", "kept": "c+:0?!", "plain": ""}
    for name, pointer in pointers.items():
        outcome = finished_commit(name)
        outcome.call = structs.replace(
            outcome.call,
            status=CallStatus.FAILED,
            failure=Failure(type="record", message="refused"),
            canvas=pointer,
        )
        store.traffic.recorder.commit([outcome])
    calls = store.traffic.calls
    failed, _ = calls.page(CallFilter(status=(CallStatus.FAILED,)))
    assert {call.id for call in failed} == {"kept", "plain"}
    run_ids = sorted({call.run_id for call in calls.find(list(pointers))})
    assert sum(row.failed for row in calls.run_totals(run_ids)) == 2
    states = store.traffic.runs.states(run_ids).values()
    assert sum(state.failed for state in states) == sum(state.caught for state in states) == 2
    rates = store.traffic.rates.pace(
        failed[0].network, failed[0].finished_at - timedelta(seconds=1)
    )
    assert {rate.status: rate.calls for rate in rates} == {"failed": 2, "finished": 2}
    assert "plain" in store.traffic.silent_failures.newest("", 10)
