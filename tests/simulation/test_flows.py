"""The seeds of `seeds.py` keep the laws."""

import pytest

from tests.simulation import report
from tests.simulation.seeds import TESTED

SEEDS_PER_TEST = 25


def groups():
    """Yield the parameters of each test."""
    for tested in TESTED:
        for seeds, marks in ((tested.quick, ()), (tested.slow, pytest.mark.slow)):
            for start in range(0, len(seeds), SEEDS_PER_TEST):
                group = seeds[start : start + SEEDS_PER_TEST]
                yield pytest.param(tested, group, marks=marks, id=f"{tested.name}-{group[0]}")


def assert_only_known_faults(outcomes):
    failed = list(map(report.failure_text, report.failed(outcomes)))
    assert not failed, "\n\n".join(failed)


@pytest.mark.parametrize(("tested", "seeds"), list(groups()))
def test_generated_flows_keep_the_laws(tested, seeds):
    outcomes = [report.simulate(tested.draw(seed)) for seed in seeds]
    assert_only_known_faults(outcomes)
    if tested.is_substantial:
        assert tested.is_substantial(outcomes)
