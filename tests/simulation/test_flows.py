"""The first seeds of `make simulate`."""

import pytest

from tests.simulation import histories, local, operations, report
from tests.simulation.grammar import draw

SEEDS_PER_TEST = 25


def first_seeds(count):
    """Return the first seed of each test; only the first test is quick."""
    later = range(SEEDS_PER_TEST, count, SEEDS_PER_TEST)
    return [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in later)]


def assert_only_known_faults(outcomes):
    failed = list(map(report.failure_text, report.failed(outcomes)))
    assert not failed, "\n\n".join(failed)


@pytest.mark.parametrize("first", first_seeds(250))
def test_generated_flows_keep_the_laws(first):
    outcomes = [local.simulate(draw(seed)) for seed in range(first, first + SEEDS_PER_TEST)]
    assert_only_known_faults(outcomes)
    assert sum(bool(outcome.refusal) for outcome in outcomes) < SEEDS_PER_TEST / 3


@pytest.mark.parametrize("first", first_seeds(50))
def test_operations_leave_the_results_unchanged(first):
    flows = [histories.with_operations(draw(seed)) for seed in range(first, first + SEEDS_PER_TEST)]
    outcomes = list(map(histories.simulate, flows))
    assert_only_known_faults(outcomes)
    assert sum(outcome.operations for outcome in outcomes) > SEEDS_PER_TEST / 2


@pytest.mark.parametrize("seed", [8471, 10092, 12909, 17709, 19319])
def test_rare_flows_that_once_broke_a_law(seed):
    outcome = local.simulate(draw(seed))
    assert_only_known_faults([outcome])


@pytest.mark.parametrize("seed", [480, 577, 646, 1470, 1718, 2604, 2991])
def test_rare_histories_that_once_broke_a_law(seed):
    names = operations.NAMES
    if seed < 2500:  # they were found before this operation existed
        names = tuple(name for name in names if name != "purge_processor")
    outcome = histories.simulate(histories.with_operations(draw(seed), names))
    assert_only_known_faults([outcome])
