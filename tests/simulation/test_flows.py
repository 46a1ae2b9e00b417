"""The seeds of `seeds.py` keep the laws."""

import pytest

from tests.simulation import report
from tests.simulation.seeds import TESTED

pytestmark = pytest.mark.slow
SEEDS_PER_TEST = 25


def groups():
    """Yield the parameters of each test; `tests/mutants` tells the two selections apart by their marks."""
    for tested in TESTED:
        for seeds, marks in ((tested.quick, ()), (tested.slow, pytest.mark.slow)):
            for start in range(0, len(seeds), SEEDS_PER_TEST):
                group = seeds[start : start + SEEDS_PER_TEST]
                yield pytest.param(tested, group, marks=marks, id=f"{tested.name}-{group[0]}")


@pytest.mark.parametrize(("tested", "seeds"), list(groups()))
def test_generated_flows_keep_the_laws(tested, seeds):
    outcomes = [report.simulate(tested.draw(seed)) for seed in seeds]
    failed = [
        f"{report.failure_text(outcome)}\n{report.command(tested.name, outcome.flow.seed)}"
        for outcome in report.failed(outcomes)
    ]
    assert not failed, "\n\n".join(failed)
    if tested.is_substantial:
        assert tested.is_substantial(outcomes)
