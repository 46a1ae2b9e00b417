"""`python -m tests.mutants`: draws one-line changes of the engine, and counts how many the simulation and the written tests notice.

Neither of the usual tools fits. mutmut 3 skips decorated classes and functions, such as dataclasses and properties, selects
tests and not seeds, and has a limit of wall time. cosmic-ray writes each change into the checkout, runs a whole command for it,
and counts a timeout as noticed. Their operators need libcst or parso, and do not tell whether a seed or test takes the changed
expression to another value, which saves most of the runs here.
"""

import argparse
import os
import random
import subprocess
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from tests.mutants import changes, child, population, stages
from tests.mutants.changes import Change
from tests.mutants.child import Result, Suite
from tests.mutants.measurement import Measurement, Verdict
from tests.mutants.stages import SEEDS

ROOT = Path(__file__).parents[2]
_BY_SEEDS = "noticed by the simulation"
_BY_TESTS = "noticed by written tests"
_REACHED = "survived: reached, but nothing fails"
_UNREACHED = "survived: not reached"
_UNDECIDED = "survived: undecided"

Verdicts = dict[Suite, Verdict]
"""On one change, by the stages that it went through. Only the last can have noticed it."""


def main() -> None:
    options = _options()
    possible = changes.possible(ROOT, population.FILES)
    drawn = draw(possible, options.seed, options.only or range(1, options.changes + 1))
    print(f"commit {_commit()}, seed {options.seed}: {len(drawn)} of {len(possible)} changes")
    suites = stages.choose(ROOT, options.tests, includes_slow=options.slow)
    for line in measure(suites, drawn, options.jobs):
        print(line, flush=True)


def measure(suites: Iterable[Suite], drawn: Mapping[int, Change], jobs: int = 1) -> Iterator[str]:
    """Give each stage the changes that those before it have missed, and yield the lines of the report."""
    verdicts: dict[int, Verdicts] = {number: {} for number in drawn}
    left = dict(drawn)
    for suite in suites:
        if not left:
            break
        yield f"\n== {stages.title(suite)}"
        measurement = Measurement(suite, dict(left))
        yield from _counted(list(measurement.unchanged.values()))
        for number, verdict in measurement.verdicts(jobs):
            verdicts[number][suite] = verdict
            if verdict.case:
                yield from describe(number, left.pop(number), verdicts[number])
        yield f"\nleft: {' '.join(map(str, left)) or 'none'}"
    if left:
        yield "\n== survivors"
    for number, change in left.items():
        yield from describe(number, change, verdicts[number])
    yield ""
    yield from summary(list(verdicts.values()))


def _counted(results: Sequence[Result]) -> Iterator[str]:
    passed = sum(not result.failures for result in results)
    skipped = sum(result.failures == [child.SKIPPED] for result in results)
    seconds = sum(result.seconds for result in results)
    yield f"{passed} pass without a change, {skipped} are skipped; {seconds:.0f} CPU seconds"
    for result in results:
        if result.failures not in ([], [child.SKIPPED]):
            yield f"not counted, because it fails without a change: {result.case}: {result.failures[0]}"


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants")
    parser.add_argument("--changes", type=int, default=40, help="changes to draw (40)")
    parser.add_argument(
        "--seed",
        type=int,
        default=random.randrange(10**6),
        help="of the draw; by default a new one",
    )
    parser.add_argument(
        "--only", type=int, nargs="+", metavar="NUMBER", help="run only these changes of the draw"
    )
    parser.add_argument("--slow", action="store_true", help="add the slow seeds and further tests")
    parser.add_argument(
        "--tests", nargs="+", metavar="PATH", help="run only these tests, and no simulation"
    )
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="changes to run at once")
    return parser.parse_args()


def _commit() -> str:
    command = ["git", "describe", "--always", "--dirty", "--exclude=*"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    return done.stdout.strip() or "unknown"


def draw(possible: Sequence[Change], seed: int, numbers: Sequence[int]) -> dict[int, Change]:
    """Return changes by their number, from 1. A larger draw of the same seed begins with the smaller one."""
    shuffled = list(possible)
    random.Random(seed).shuffle(shuffled)
    if wrong := [number for number in numbers if not 1 <= number <= len(shuffled)]:
        raise SystemExit(f"there is no change {wrong[0]}; they go from 1 to {len(shuffled)}")
    return {number: shuffled[number - 1] for number in numbers}


def describe(number: int, change: Change, verdicts: Verdicts) -> Iterator[str]:
    yield f"\n{number}. {change.file}:{change.line} in {change.function}"
    yield f"   - {change.before}"
    yield f"   + {change.after}"
    *_, last = verdicts.values()
    seeds = sum(own.affected for suite, own in verdicts.items() if suite.module == SEEDS)
    tests = sum(own.affected for own in verdicts.values()) - seeds
    if last.case:
        yield f"   noticed by {last.case}: {last.failure}"
    elif doubts := [own.doubt for own in verdicts.values() if own.doubt]:
        yield f"   SURVIVED: undecided, {doubts[0]}"
    elif seeds or tests:
        yield f"   SURVIVED: it makes a difference at its line in {seeds} seeds and {tests} tests"
    else:
        yield "   SURVIVED: no seed and no test reaches it with values for which it makes a difference"


def summary(drawn: Sequence[Verdicts]) -> Iterator[str]:
    counts = Counter(map(_kind, drawn))
    noticed = counts[_BY_SEEDS] + counts[_BY_TESTS]
    yield f"noticed {noticed} of {len(drawn)} changes ({noticed / len(drawn):.0%})"
    for kind in (_BY_SEEDS, _BY_TESTS, _REACHED, _UNREACHED, _UNDECIDED):
        yield f"{counts[kind]:7}  {kind}"


def _kind(verdicts: Verdicts) -> str:
    for suite, verdict in verdicts.items():
        if verdict.case:
            return _BY_SEEDS if suite.module == SEEDS else _BY_TESTS
    if any(verdict.doubt for verdict in verdicts.values()):
        return _UNDECIDED
    return _REACHED if any(verdict.affected for verdict in verdicts.values()) else _UNREACHED


if __name__ == "__main__":
    main()
