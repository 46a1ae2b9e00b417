"""`python -m tests.mutants`: draws one-line changes of the engine, and counts how many the simulation notices.

Neither of the usual tools fits. mutmut 3 skips decorated classes and functions, such as dataclasses and properties, selects
tests and not seeds, and has a limit of wall time. cosmic-ray writes each change into the checkout, runs a whole command for it,
and counts a timeout as noticed. Their operators need libcst or parso, and do not tell whether a seed takes the changed
expression to another value, which saves most of the runs here.
"""

from __future__ import annotations

import argparse
import os
import random
import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.mutants import changes, population
from tests.mutants.changes import Change
from tests.mutants.child import Suite
from tests.mutants.measurement import Measurement, Verdict

ROOT = Path(__file__).parents[2]


def main() -> None:
    options = _options()
    possible = changes.possible(ROOT, population.FILES)
    drawn = draw(possible, options.seed, options.only or range(1, options.changes + 1))
    print(f"commit {_commit()}, seed {options.seed}: {len(drawn)} of {len(possible)} changes")
    suite = Suite(ROOT, "tests.mutants.suite", includes_slow=options.slow)
    measurement = Measurement(suite, drawn)
    targets = "`make test` and `make test-slow`" if options.slow else "`make test`"
    seconds = sum(result.seconds for result in measurement.unchanged.values())
    print(f"{len(measurement.unchanged)} seeds of {targets}, {seconds:.0f} CPU seconds", flush=True)
    for case, result in measurement.unchanged.items():
        if result.laws:
            print(f"not counted, because the unchanged engine breaks it: {case}: {result.laws}")
    verdicts = []
    for number, verdict in measurement.verdicts(options.jobs):
        print("", *describe(number, drawn[number], verdict), sep="\n", flush=True)
        verdicts.append(verdict)
    print("", *summary(verdicts), sep="\n")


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
    parser.add_argument("--slow", action="store_true", help="add the seeds of `make test-slow`")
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


def describe(number: int, change: Change, verdict: Verdict) -> Iterator[str]:
    yield f"{number}. {change.file}:{change.line} in {change.function}"
    yield f"   - {change.before}"
    yield f"   + {change.after}"
    if verdict.case:
        yield f"   noticed by {verdict.case}: {verdict.law}"
    elif verdict.doubt:
        yield f"   MISSED: undecided, {verdict.doubt}"
    elif verdict.affected:
        yield f"   MISSED: no law is broken; seeds in which it makes a difference: {verdict.affected}"
    else:
        yield "   MISSED: no seed reaches it with values for which it makes a difference"


def summary(verdicts: Sequence[Verdict]) -> Iterator[str]:
    counts = Counter(map(_kind, verdicts))
    noticed = sum(bool(verdict.case) for verdict in verdicts)
    yield f"noticed {noticed} of {len(verdicts)} changes"
    for kind, count in sorted(counts.items()):
        yield f"{count:7}  {kind}"


def _kind(verdict: Verdict) -> str:
    if verdict.case:
        is_crash = verdict.law.startswith("exception")
        return "noticed: exception" if is_crash else "noticed: broken law"
    if verdict.doubt:
        return "missed: undecided"
    return "missed: no law is broken" if verdict.affected else "missed: not reached"


if __name__ == "__main__":
    main()
