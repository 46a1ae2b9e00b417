"""Calls read page by page come in the order of one long page, whatever they are sorted by."""

from datetime import timedelta

import pytest

from flowctl.model.calls.call_queries import SORTED_AT_ONCE, SORTED_IF_FEW, CallFilter
from flowctl.state.store import Store
from tests.support.stores import NOON, finished_commit, ids

COUNT = 17


@pytest.mark.parametrize("limit", [1, 5, COUNT, COUNT + 1])
@pytest.mark.slow
def test_pages_add_up_to_the_full_listing(store: Store, limit: int) -> None:
    store.traffic.recorder.commit(
        [
            finished_commit(
                f"c{number:02}",
                received_at=NOON + timedelta(seconds=number // 3),
                started_at=None if number % 5 == 0 else NOON - timedelta(seconds=number % 4),
                duration=None if number % 3 == 0 else 0.1 * (number % 4),
                attempt=number % 2,
                socket=f"parse.{'Zaz'[number % 3]}",
            )
            for number in range(COUNT)
        ]
    )
    for key in ("", *SORTED_AT_ONCE, *SORTED_IF_FEW):
        for sign in ("", "-") if key else ("",):
            call_filter = CallFilter(sort=sign + key, limit=limit, ascending=limit == 5)
            whole, _ = store.traffic.calls.page(CallFilter(sort=sign + key, ascending=limit == 5))
            found, place = store.traffic.calls.page_after(call_filter)
            while place is not None:
                some, place = store.traffic.calls.page_after(call_filter, place)
                assert len(some) <= limit
                found += some
            assert ids(found) == ids(whole), sign + key
