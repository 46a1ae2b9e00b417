"""Taking changes back where there is much else."""

from collections.abc import Iterable
from typing import Any

import pytest

from flowctl.model.cluster.journal import DesiredState
from flowctl.recipe.changes import diff as module
from flowctl.recipe.changes.diff import diff, differences, revert
from tests.support.stores import processor, shop


def desired_state(count: int, concurrency: int) -> DesiredState:
    made = (
        processor(f"p{number:04}", "a", "b", concurrency=concurrency) for number in range(count)
    )
    return DesiredState(spec=shop(processors=tuple(made), plugs=()), requested={})


def test_a_large_network_is_not_sorted_for_each_of_its_processors(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    sorts = []

    def record_sort(values: Iterable[object], **options: Any) -> list[object]:
        sorts.append(1)
        return sorted(values, **options)

    needed = []
    for count in (2, 200):
        before, after = desired_state(count, 1), desired_state(count, 2)
        changed = differences(diff(before.spec, after.spec))
        sorts.clear()
        with monkeypatch.context() as patched:
            patched.setattr(module, "sorted", record_sort, raising=False)
            assert revert(after, changed) == before
        needed.append(len(sorts))
    assert needed[0] == needed[1]
