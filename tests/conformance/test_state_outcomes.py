"""What many calls came to is read in one look, on both databases."""

from flowctl.model.calls.inputs import keep
from flowctl.model.calls.values import MAX_RECORDED_INPUT, Value
from flowctl.model.states import CallStatus
from flowctl.state.store import Store
from tests.support.stores import call, finished_commit, ids


def test_finished_calls_are_returned_with_their_results(store: Store) -> None:
    store.traffic.recorder.commit(
        [
            finished_commit("c1", result=b"[1]"),
            finished_commit("c2", result=None, status=CallStatus.FAILED),
            finished_commit("c3", result=None, status=CallStatus.RETRYING),
            finished_commit("c4", result=b"4"),
        ]
    )
    found = {
        call.id: result for call, result in store.traffic.calls.outcomes(["c1", "c2", "c3", "no"])
    }
    assert sorted(found) == ["c1", "c2"]
    assert found["c2"] is None
    assert found["c1"] == store.traffic.calls.result("c1")
    assert store.traffic.calls.outcomes([]) == []


def test_call_input_is_stored_with_the_call(store: Store) -> None:
    made = finished_commit("c1")
    made.given = keep(Value(b'{"a": "\\u0000 \xc3\xa9"}'))
    odd = finished_commit("c2", replays="c1")
    odd.given = keep(Value(b"\x00\xff", "application/octet-stream"))
    large = finished_commit("c3")
    large.given = keep(Value(b"x" * (MAX_RECORDED_INPUT + 1), "text/plain"))
    store.traffic.recorder.commit([made, odd, large])
    assert store.traffic.calls.input("c1") == Value(
        content_type="application/json", body=b'{"a": "\\u0000 \xc3\xa9"}'
    )
    assert store.traffic.calls.input("c2") == Value(
        content_type="application/octet-stream", body=b"\x00\xff"
    )
    assert store.traffic.calls.input("c3") is None
    assert store.traffic.calls.input("nobody") is None
    assert ids(store.traffic.calls.replays(["c1", "c3"])) == ["c2"]
    assert store.traffic.calls.get("c2").replays == "c1"


def test_input_of_a_running_call_is_stored_with_its_outcome(store: Store) -> None:
    store.traffic.recorder.begin([call("c1", status=CallStatus.RUNNING, finished_at=None)])
    assert store.traffic.calls.input("c1") is None
    made = finished_commit("c1")
    made.given = keep(Value(b"7"))
    store.traffic.recorder.commit([made])
    assert store.traffic.calls.input("c1") == Value(content_type="application/json", body=b"7")
