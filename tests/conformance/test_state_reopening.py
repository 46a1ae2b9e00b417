"""Failures that are taken back, so that a dead letter that is sent again has an outcome."""

from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.calls.messages import Failure
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.state.store import Store
from tests.support.stores import call, finished_commit, message

BAD = Failure(type="ValueError", message="bad row")


def fail(store: Store, id_: str, worker: str = "w") -> None:
    item = finished_commit(id_, result=None, status=CallStatus.FAILED, failure=BAD, worker=worker)
    store.traffic.recorder.commit([item])


def test_the_next_outcome_of_a_reopened_call_counts(store: Store) -> None:
    fail(store, "c1")
    assert store.traffic.recorder.commit([finished_commit("c1", worker="late")]).won == set()
    assert store.traffic.retries.reopen(["c1", "unknown"]) == 1
    open_ = store.traffic.calls.get("c1")
    assert (open_.status, open_.failure) == (CallStatus.QUEUED, None)
    assert store.traffic.recorder.known_calls(["c1"]) == {}
    assert store.traffic.recorder.commit([finished_commit("c1", result=b"2")]).won == {"c1"}
    assert store.traffic.calls.result("c1").body == b"2"
    (event,) = store.events.list(object="c1")
    assert (event.action, event.note) == ("sent again", "after ValueError: bad row")


def test_reopening_leaves_calls_that_did_not_fail_unchanged(store: Store) -> None:
    store.traffic.recorder.commit([finished_commit("c1", result=b"1")])
    assert store.traffic.retries.reopen(["c1"]) == 0
    assert store.traffic.calls.get("c1").status is CallStatus.FINISHED


def test_many_are_reopened(store: Store) -> None:
    many = [f"c{number}" for number in range(1100)]
    failures = [
        finished_commit(id_, result=None, status=CallStatus.FAILED, failure=BAD) for id_ in many
    ]
    store.traffic.recorder.commit(failures)
    assert store.traffic.retries.reopen(many) == 1100


def arrival(id_: str, argument: str) -> Arrival:
    slot = Slot(socket="shop.add.pair", key="", argument=argument, message=message(id_))
    return Arrival(
        slot=slot, call=call(id_, status=CallStatus.WAITING), mode="zip", needs=("left", "right")
    )


def test_a_join_that_failed_gets_the_same_values_again(store: Store) -> None:
    store.traffic.joins.arrive([arrival("l1", "left")])
    fired = store.traffic.joins.arrive([arrival("r1", "right")])
    fail(store, "r1")
    store.traffic.retries.reopen(["r1"])
    assert store.traffic.joins.arrive([arrival("r1", "right")]) == fired
    store.traffic.recorder.commit([finished_commit("r1")])
    assert store.traffic.joins.arrive([arrival("r1", "right")]) == {CallId("r1"): None}
