import pytest

from flowctl.model.networks.limits import Scale
from flowctl.planning.autoscale import Demand, autoscale, needed_concurrency

SCALE = Scale(min=0, max=5, queue=100, cooldown=60)


@pytest.mark.parametrize(
    ("demand", "concurrency"),
    [
        (Demand(), 0),
        (Demand(ready=1), 1),
        (Demand(ready=99), 1),
        (Demand(ready=100), 2),
        (Demand(ready=350), 4),
        (Demand(ready=99999), 5),
        (Demand(unacked=3), 1),
        (Demand(busy=3), 3),
        (Demand(busy=9), 5),
    ],
)
def test_required_concurrency(demand, concurrency):
    assert needed_concurrency(SCALE, demand) == concurrency


def test_with_a_queue_of_one_no_message_waits_for_a_running_call():
    assert needed_concurrency(Scale(max=8, queue=1), Demand(ready=1, unacked=3, busy=3)) == 4


def test_the_lower_bound_holds():
    assert needed_concurrency(Scale(min=2, max=4), Demand()) == 2


def walk(concurrency, *steps):
    """Run (seconds, ready) steps and return the cpus after each."""
    memory, seen = None, []
    for now, ready in steps:
        concurrency, memory = autoscale(SCALE, concurrency, Demand(ready=ready), memory, now)
        seen.append(concurrency)
    return seen


def test_scales_from_zero_at_once_and_back_after_the_cooldown():
    assert walk(0, (0, 0), (5, 1), (10, 250), (15, 0), (69, 0), (70.5, 0), (131, 0)) == [
        0,
        1,
        3,
        3,
        3,
        0,
        0,
    ]


def test_scale_in_uses_the_recent_peak_demand():
    steps = [(0, 450), (30, 0), (50, 150), (65, 0), (115, 0)]
    assert walk(5, *steps) == [5, 5, 5, 2, 2]


def test_a_square_wave_does_not_flap():
    steps = [(second, 400 if second % 40 < 20 else 0) for second in range(0, 600, 5)]
    assert set(walk(0, *steps)) == {5}


def test_a_new_leader_watches_a_whole_cool_down_first():
    assert walk(4, (1000, 0), (1059, 0), (1060, 0)) == [4, 4, 0]


def test_concurrency_outside_the_bounds_is_clamped():
    assert walk(9, (0, 9999)) == [5]
    assert walk(9, (0, 0)) == [5]
