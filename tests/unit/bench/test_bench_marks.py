"""What follows from the notes of a race."""

import pytest

from tests.bench.race.marks import Nap, Stage, flows, idle, makespan, rate, time_to_join

SECOND = 1_000_000_000


def test_the_first_tenth_of_a_run_does_not_count() -> None:
    slow_start = [0, 5 * SECOND]
    steady = [5 * SECOND + n * SECOND // 10 for n in range(1, 19)]
    assert rate([*slow_start, *steady]) == pytest.approx(10, rel=0.01)


def test_flows_count_from_the_first_call_to_the_last() -> None:
    ran = [Stage(n * SECOND, 1, n) for n in range(4)]
    ran += [Stage((n + 5) * SECOND, 2, n) for n in range(4)]
    assert flows(ran, 4) == pytest.approx(4 / 8)


@pytest.mark.parametrize(
    "ran",
    [
        [Stage(1, 1, 0), Stage(2, 1, 0)],
        [Stage(1, 2, 0), Stage(2, 2, 0)],
        [Stage(2, 1, 0), Stage(1, 2, 0)],
    ],
    ids=["no second", "no first", "second before first"],
)
def test_flow_that_skipped_a_stage_gives_no_figure(ran: list[Stage]) -> None:
    with pytest.raises(AssertionError, match="1 of 1 flows did not run both stages"):
        flows(ran, 1)


def test_idle_time_is_unused_capacity_while_calls_were_waiting() -> None:
    naps = [Nap(0, 4 * SECOND, 1), Nap(0, SECOND, 2), Nap(4 * SECOND, 5 * SECOND, 1)]
    assert makespan(naps) == 5
    assert idle(naps, 2) == 3


def test_added_worker_counts_as_joined_at_its_first_call() -> None:
    naps = [Nap(0, SECOND, 1), Nap(2 * SECOND, 3 * SECOND, 1), Nap(5 * SECOND, 6 * SECOND, 2)]
    assert time_to_join(naps, SECOND) == 4
    assert time_to_join(naps[:2], SECOND) is None
