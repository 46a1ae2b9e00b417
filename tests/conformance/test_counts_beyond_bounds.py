"""On both databases, counts and selections include the calls beyond the newest ones."""

from datetime import timedelta

import pytest

from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.states import CallStatus
from flowctl.state.calls import recent_failures
from flowctl.state.store import Store
from tests.support.stores import NOON, finished_commit, ids


def _record(store: Store, outputs: list[str], status: CallStatus = CallStatus.FINISHED) -> None:
    for number, output in enumerate(outputs):
        at = NOON + timedelta(seconds=number)
        commit = finished_commit(
            f"c{number}", output=output, status=status, received_at=at, result=None
        )
        store.traffic.recorder.commit([commit])


def test_printed_output_is_selected_with_the_time_of_what_is_not_read(store: Store) -> None:
    _record(store, ["old", "", "", "new", ""])
    read = store.traffic.calls.with_output

    calls, unread_before = read(CallFilter(limit=5))
    assert ([call.output for call in calls], unread_before) == (["new", "old"], None)

    calls, unread_before = read(CallFilter(limit=3))
    assert (ids(calls), unread_before) == (["c3"], NOON + timedelta(seconds=1))


def test_all_calls_that_wait_for_a_retry_are_counted(
    store: Store, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recent_failures, "MOST_READ", 2)
    _record(store, [""] * 5, CallStatus.RETRYING)

    assert [row.calls for row in store.traffic.recent_failures.retrying("shop")] == [5]
