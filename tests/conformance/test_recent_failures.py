"""The failed and the retrying calls of each task, on both databases."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from flowctl.model.calls.messages import Failure
from flowctl.model.states import CallStatus
from flowctl.state.store import Store
from tests import stores
from tests.stores import NOON


def record(store: Store, name: str, status: CallStatus, error: str, **fields: Any) -> None:
    failure = Failure(type=error, message="no")
    commit = stores.finished_commit(name, status=status, failure=failure, **fields)
    store.traffic.recorder.commit([commit])


def test_failed_calls_are_counted_with_their_runs(store: Store) -> None:
    for name, run, seconds in (("old", "r0", -90), ("a", "r1", 2), ("b", "r1", 1), ("c", "r2", 0)):
        end = NOON + timedelta(seconds=seconds)
        record(store, name, CallStatus.FAILED, "KeyError", run_id=run, finished_at=end)
    record(store, "caught", CallStatus.FAILED, "KeyError", canvas="c:0?+", finished_at=NOON)
    since = NOON - timedelta(minutes=1)
    for limited, network in ((store, ""), (store, "shop"), (store.limit_to(("shop",)), "")):
        rows = limited.traffic.recent_failures.failed(network, since)
        assert rows == [("shop", "parse.rows", 3, 2, 3, "a")]
    assert store.traffic.recent_failures.failed("mail", since) == []
    assert store.limit_to(("mail",)).traffic.recent_failures.failed("", since) == []


def test_polls_and_interrupted_calls_do_not_count_as_retrying(store: Store) -> None:
    record(store, "poll", CallStatus.RETRYING, "Retry", canvas="c:0@")
    record(store, "stopped", CallStatus.RETRYING, "interrupted")
    assert store.traffic.recent_failures.retrying("") == []
    record(store, "a", CallStatus.RETRYING, "OSError", canvas="c:0@", attempt=3)
    record(store, "b", CallStatus.RETRYING, "Retry")
    (row,) = store.traffic.recent_failures.retrying("shop")
    assert (row.calls, row.attempts) == (2, 4)
    assert store.traffic.recent_failures.retrying("mail") == []
