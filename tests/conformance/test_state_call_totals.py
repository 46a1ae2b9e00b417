"""Totals of calls are replaced together with the position in the events, by the leader only."""

from collections import Counter

import pytest

from flowctl.errors import Conflict
from flowctl.model.calls.call_events import BATCH, Mark, unpack
from flowctl.state.store import Store
from tests.support.stores import finished_commit

PLACE = ("shop", "parse")


def test_totals_and_position_are_stored_by_the_leader_only(store: Store) -> None:
    lease = store.scheduling.acquire("first", 60)
    assert lease is not None
    totals = {PLACE: Counter(finished=3, microseconds=2**40), ("shop", "gone"): Counter(failed=1)}
    store.call_totals.record(totals, Mark(4, 7), term=lease.term)
    store.call_totals.record({PLACE: Counter(finished=5)}, Mark(4, 9), term=lease.term)
    with pytest.raises(Conflict):
        store.call_totals.record({PLACE: Counter(finished=4)}, Mark(4, 8), term=lease.term + 1)
    found = store.call_totals.read()
    assert found[PLACE] == Counter(finished=5, microseconds=2**40)
    assert store.call_totals.mark() == Mark(4, 9)
    store.call_totals.forget(found, [("shop", "gone")])
    assert store.call_totals.read() == {PLACE: found[PLACE]}


def test_events_of_one_kind_continue_after_a_mark(store: Store) -> None:
    mark = store.events.mark()
    for name in ("c1", "c2", "c3"):
        store.traffic.recorder.commit([finished_commit(name)])
        store.scheduling.acquire(name, 0)
    first = store.events.stream(mark, kind=BATCH, limit=2)
    rest = store.events.stream(first[-1][0], kind=BATCH)
    calls = [unpack(event.note).attempts[0].call for _, event in (*first, *rest)]
    assert calls == ["c1", "c2", "c3"]
