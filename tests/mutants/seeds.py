"""The seeds of the simulation as the cases of a measurement. Only child processes import this module, and so the engine."""

from functools import partial

from tests.mutants.child import Cases, Runner
from tests.simulation import known_faults, report
from tests.simulation.seeds import TESTED, Seeds


def run(runner: Runner) -> None:
    runner.run(cases(includes_slow="--slow" in runner.arguments))


def cases(*, includes_slow: bool) -> Cases:
    """Return, by name, functions that run a seed and return the laws that it breaks. The quick seeds come first."""
    seeds = [(tested, seed) for tested in TESTED for seed in tested.quick]
    if includes_slow:
        seeds += [(tested, seed) for tested in TESTED for seed in tested.slow]
    return {f"{tested.name} {seed}": partial(_broken_laws, tested, seed) for tested, seed in seeds}


def _broken_laws(tested: Seeds, seed: int) -> list[str]:
    outcome = report.simulate(tested.draw(seed))
    return [violation.law for violation in known_faults.unexplained(outcome)]
