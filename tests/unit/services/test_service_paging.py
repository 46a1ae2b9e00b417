"""What calls can be sorted by is said before anything is read."""

from typing import Any

import pytest

from flowctl.errors import InvalidInput
from flowctl.model.calls.call_queries import SORTED_IF_FEW, CallFilter
from flowctl.services.calls import calls

NOBODY: Any = None


@pytest.mark.parametrize("key", SORTED_IF_FEW)
def test_sort_that_would_read_all_calls_requires_a_filter(key: str) -> None:
    for sort in (key, f"-{key}"):
        with pytest.raises(InvalidInput, match="would read all calls") as caught:
            calls.page(NOBODY, CallFilter(sort=sort, processor="parse"))
        assert "received_at" in caught.value.remedy


def test_unknown_sort_order_lists_the_valid_ones() -> None:
    with pytest.raises(InvalidInput, match='cannot sort calls by "worker"') as caught:
        calls.page(NOBODY, CallFilter(sort="worker", run_id="r"))
    assert "duration" in caught.value.remedy
