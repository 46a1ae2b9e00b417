"""The values of streams in both databases."""

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.commits import Passed, Yielded
from flowctl.model.calls.values import BYTES, Value
from flowctl.model.ids import CallId
from flowctl.state.store import Store
from tests.support.stores import finished_commit, outgoing

ID = CallId("a")


def test_values_are_read_in_limited_pages_and_deleted_with_their_call(store: Store) -> None:
    streams, values = store.traffic.streams, [Value(bytes([n]) * 600_000, BYTES) for n in range(2)]
    values.append(Value(b"1"))
    for _ in range(2):  # the answer of a commit may be lost
        streams.commit(
            [Yielded(ID, 0, values, [[outgoing("m")]], checksum=b"ab")], (), lambda: None
        )
    assert streams.passed([ID, CallId("b")]) == {"a": Passed(3, 3, b"ab"), "b": Passed()}
    assert store.traffic.outbox.unsent_message("m") == outgoing("m")
    pages = [streams.page([ID], start) for start in (0, 1, 3)]
    assert pages == [(values[:1], True), (values[1:], False), ([], False)]
    streams.commit(
        [Yielded(ID, 3, values[2:] * 4500, ())], (), lambda: None
    )  # several transactions
    store.traffic.recorder.commit([finished_commit(ID)])
    assert store.traffic.calls.delete(CallFilter()) == 1
    assert streams.passed([ID]) == {"a": Passed()}


def test_unrecorded_stream_keeps_only_its_position_and_checksum(store: Store) -> None:
    streams = store.traffic.streams
    for start in (0, 2):
        part = Yielded(ID, start, [Value(b"1")] * 2, (), record=False, checksum=b"%d" % start)
        streams.commit([part], (), lambda: None)
    assert streams.passed([ID]) == {"a": Passed(4, 4, b"2")}
    assert streams.page([ID], 0) == ([], False)
    assert len(store.dump()["stream_value"]) == 2


def test_a_repeated_commit_stores_no_timer_that_has_fired(store):
    streams, timers = store.traffic.streams, store.timers
    first, second = [outgoing("m1", delay=1e-6)], [outgoing("m2", delay=1e-6)]
    streams.commit([Yielded(ID, 0, [Value(b"1")], [first])], (), lambda: None)
    assert [timer.message.id for timer in timers.fire(10)] == ["m1"]

    streams.commit([Yielded(ID, 0, [Value(b"1")] * 2, [first, second])], (), lambda: None)
    assert [timer.message.id for timer in timers.fire(10)] == ["m2"]
    assert timers.seconds_left() is None
