import pytest

from flowctl.extensions import Load, backlog, cpu
from flowctl.model.networks.limits import Scale
from flowctl.planning.autoscale import autoscale

SCALE = Scale(min=0, max=5, queue=100, cooldown=60)


@pytest.mark.parametrize(
    ("demand", "concurrency"),
    [
        (Load(), 0),
        (Load(waiting=1), 1),
        (Load(waiting=99), 1),
        (Load(waiting=100), 2),
        (Load(waiting=350), 4),
        (Load(waiting=99999), 5),
        (Load(received=3), 1),
        (Load(running=3), 3),
        (Load(running=9), 5),
    ],
)
def test_required_concurrency(demand, concurrency):
    assert autoscale(SCALE, 0, backlog(demand), None, 0)[0] == concurrency


def test_with_a_queue_of_one_no_message_waits_for_a_running_call():
    assert backlog(Load(queue=1, waiting=1, received=3, running=3)) == 4


def test_the_lower_bound_holds():
    assert autoscale(Scale(min=2, max=4), 2, 0, None, 0)[0] == 2


def walk(concurrency, *steps):
    """Run (seconds, ready) steps and return the cpus after each."""
    memory, seen = None, []
    for now, ready in steps:
        concurrency, memory = autoscale(
            SCALE, concurrency, backlog(Load(waiting=ready)), memory, now
        )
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


@pytest.mark.parametrize(
    ("fields", "concurrency"),
    [
        ({"concurrency": 0, "waiting": 1}, 1),
        ({"concurrency": 1, "running": 1, "cpu_percent": 99}, 2),
        ({"concurrency": 4, "running": 4, "cpu_percent": 400}, 6),
        ({"concurrency": 10, "running": 8, "cpu_percent": 765}, 10),
        ({"concurrency": 10, "running": 8, "cpu_percent": 780}, 12),
        ({"concurrency": 20, "running": 8, "cpu_percent": 1270}, 20),
        ({"concurrency": 4, "running": 4, "waiting": 9000, "cpu_percent": 3}, 1),
        ({"concurrency": 4, "cpu_percent": 30}, 1),
        ({"concurrency": 4, "cpu_percent": 0.5}, 0),
        ({"concurrency": 1, "running": 1, "cpu_percent": 97, "target": 90}, 2),
        ({"concurrency": 50, "running": 50, "cpu_percent": 99, "calls_per_executor": 50}, 100),
    ],
)
def test_concurrency_by_cpu(fields, concurrency):
    assert cpu(Load(**fields)) == concurrency


def test_executors_that_start_or_have_no_host_cause_no_further_growth():
    concurrency = 2
    for _ in range(10):
        concurrency = cpu(Load(concurrency=concurrency, executors=2, running=2, cpu_percent=200))
    assert concurrency == 3
