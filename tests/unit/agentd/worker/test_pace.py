"""The measured duration of calls."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from agentd.worker.intake.pace import (
    LONGEST_COUNTED,
    MAX_AHEAD,
    RECENT,
    MeanDuration,
    RecentEnds,
    ahead,
)


def pace_of(durations: list[float]) -> MeanDuration:
    pace = MeanDuration()
    for duration in durations:
        pace.observe(duration)
    return pace


def test_one_long_call_ends_the_queueing_in_executors_at_once() -> None:
    assert ahead(MeanDuration()) == 1
    assert ahead(pace_of([0.0001] * 100)) == MAX_AHEAD
    assert ahead(pace_of([0.0001] * 100 + [0.2])) == 1


@pytest.mark.slow
@given(st.lists(st.floats(1, 100), min_size=8))
def test_nothing_is_queued_behind_long_calls(durations: list[float]) -> None:
    assert ahead(pace_of(durations)) == 1


@pytest.mark.slow
@given(st.lists(st.floats(0, 100)))
def test_the_calls_of_an_executor_stay_within_their_bounds(durations: list[float]) -> None:
    assert 1 <= ahead(pace_of(durations)) <= MAX_AHEAD


def test_calls_are_recent_only_for_a_moment() -> None:
    recent = RecentEnds()
    recent.add([60.0], now=0.0)
    recent.add([0.01, 0.02], now=RECENT / 2)
    assert (recent.count, recent.seconds) == (3, pytest.approx(LONGEST_COUNTED + 0.03))

    recent.forget_old(1.2 * RECENT)
    assert (recent.count, recent.seconds) == (2, pytest.approx(0.03))
