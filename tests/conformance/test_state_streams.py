"""The values of streams in both databases."""

from __future__ import annotations

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.commits import Yielded
from flowctl.model.calls.values import BYTES, Value
from flowctl.model.ids import CallId
from flowctl.state.store import Store
from tests.stores import finished_commit, outgoing

ID = CallId("a")


def test_values_are_read_in_limited_pages_and_deleted_with_their_call(store: Store) -> None:
    streams, values = store.traffic.streams, [Value(bytes([n]) * 600_000, BYTES) for n in range(2)]
    values.append(Value(b"1"))
    for _ in range(2):  # the answer of a commit may be lost
        streams.commit([Yielded(ID, 0, values, [outgoing("m")])], (), lambda: None)
    assert streams.lengths([ID, CallId("b")]) == {"a": 3, "b": 0}
    assert store.traffic.outbox.unsent_message("m") == outgoing("m")
    pages = [streams.page([ID], start) for start in (0, 1, 3)]
    assert pages == [(values[:1], True), (values[1:], False), ([], False)]
    streams.commit(
        [Yielded(ID, 3, values[2:] * 4500, ())], (), lambda: None
    )  # several transactions
    store.traffic.recorder.commit([finished_commit(ID)])
    assert store.traffic.calls.delete(CallFilter()) == 1
    assert streams.lengths([ID]) == {"a": 0}


@pytest.mark.quick
def test_unrecorded_stream_keeps_only_its_position(store: Store) -> None:
    streams = store.traffic.streams
    for start in (0, 2):
        streams.commit([Yielded(ID, start, [Value(b"1")] * 2, (), record=False)], (), lambda: None)
    assert (streams.lengths([ID]), streams.page([ID], 0)) == ({"a": 4}, ([], False))
    assert len(store.dump()["stream_value"]) == 1
