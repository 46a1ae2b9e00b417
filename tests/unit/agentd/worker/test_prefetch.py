"""How much work a worker holds."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agentd.worker.intake.prefetch import (
    MAX_AHEAD,
    MAX_PREFETCH,
    MeanDuration,
    ahead,
    serial_prefetch,
)


def test_nothing_is_held_without_executors() -> None:
    assert serial_prefetch(MeanDuration(), 0) == 0


def test_initial_prefetch_is_executors_plus_one() -> None:
    assert serial_prefetch(MeanDuration(), 4) == 5
    assert ahead(MeanDuration()) == 1


def test_one_long_call_narrows_the_prefetch_at_once() -> None:
    pace = MeanDuration()
    for _ in range(100):
        pace.observe(0.0001)
    assert serial_prefetch(pace, 2) == MAX_PREFETCH
    pace.observe(0.2)
    assert serial_prefetch(pace, 2) == 3


def test_nothing_is_prefetched_behind_a_stuck_call() -> None:
    assert serial_prefetch(MeanDuration(mean=0.001, seen=50), 2, stuck=True) == 2


@pytest.mark.slow
@given(st.lists(st.floats(1, 100), min_size=8), st.integers(1, 64))
def test_long_calls_are_never_prefetched_in_excess(durations: list[float], executors: int) -> None:
    pace = MeanDuration()
    for duration in durations:
        pace.observe(duration)
    assert serial_prefetch(pace, executors) == executors
    assert ahead(pace) == 1


@pytest.mark.slow
@given(st.lists(st.floats(0, 100)), st.integers(1, 64))
def test_the_prefetch_stays_within_its_bounds(durations: list[float], executors: int) -> None:
    pace = MeanDuration()
    for duration in durations:
        pace.observe(duration)
    assert executors <= serial_prefetch(pace, executors) <= MAX_PREFETCH
    assert 1 <= ahead(pace) <= MAX_AHEAD
