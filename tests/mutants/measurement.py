"""Finds out which changes the cases of a suite notice."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from itertools import accumulate, zip_longest

from tests.mutants import child, compiling
from tests.mutants.changes import Change
from tests.mutants.child import Order, Suite

FIRST_SECONDS = 3.0
"""Each change runs alone on the cheapest cases that it affects, for so much CPU time."""
_BATCH_SECONDS = 40.0
"""One child gets cases for so much CPU time. It must collect them all, although it stops at the first failure."""


@dataclass(frozen=True)
class Verdict:
    affected: int
    """The number of cases in which the change makes a difference at its own place."""
    case: str = ""
    """The first that noticed it."""
    failure: str = ""
    doubt: str = ""
    """Why the cases could not all be run. The change then counts as missed."""


class Measurement:
    """Runs all cases once without a change, and with the probes of all changes."""

    def __init__(self, suite: Suite, changes: Mapping[int, Change]) -> None:
        self._suite = suite
        self._changes = changes
        order = Order(suite, compiling.probed(suite.root, changes))
        with closing(child.run(order)) as results:
            self._import = next(results)
            if self._import.failures:
                raise ImportError(f"cannot import {suite.module}: {self._import.failures[0]}")
            self.unchanged = {result.case: result for result in results}

    def verdicts(self, jobs: int = 1) -> Iterator[tuple[int, Verdict]]:
        """Yield the verdict on each change as soon as it is known.

        Most changes that are noticed at all are noticed at once. The others share one pass of their cases. One of them may hide
        another there, so the count can be too low. It cannot be too high, since a change is only noticed alone.
        """
        first_cases = {number: self._cheapest(number) for number in self._changes}
        left = []
        with ThreadPoolExecutor(jobs) as pool:
            first = pool.map(self._judge_alone, first_cases, first_cases.values())
            for number, verdict in zip(first_cases, first, strict=True):
                if verdict.case or verdict.doubt or verdict.affected <= len(first_cases[number]):
                    yield number, verdict
                else:
                    left.append(number)
        for group in self._groups(left):
            yield from self._judge_together(group)

    def _affected(self, *numbers: int) -> list[str]:
        """Return the cases in which one of these changes makes a difference."""
        return [
            case
            for case, result in self.unchanged.items()
            if (result.differing | self._import.differing).intersection(numbers)
            if not result.failures
        ]

    def _cheapest(self, number: int) -> list[str]:
        cases = sorted(self._affected(number), key=lambda case: self.unchanged[case].seconds)
        return self._leading(cases, FIRST_SECONDS)

    def _leading(self, cases: list[str], seconds: float) -> list[str]:
        """Return the cases that start within some CPU time."""
        starts = accumulate((self.unchanged[case].seconds for case in cases), initial=0.0)
        return [case for case, start in zip(cases, starts, strict=False) if start < seconds]

    def _judge_alone(self, number: int, cases: list[str]) -> Verdict:
        """Run cases with one change. A failure counts if the case passes in the same way without the change."""
        while (verdict := self._run([number], cases)).case in cases:
            position = cases.index(verdict.case) + 1
            control = self._run([number], cases[:position], is_control=True)
            if not (control.case or control.doubt):
                break
            self.unchanged[verdict.case].failures.append("it depends on other cases or on chance")
            cases = cases[position:]
        return verdict

    def _groups(self, numbers: list[int]) -> list[list[int]]:
        """Separate the changes of one function, because one could lie within another."""
        by_function = defaultdict(list)
        for number in numbers:
            change = self._changes[number]
            by_function[change.file, change.function].append(number)
        return [list(filter(None, group)) for group in zip_longest(*by_function.values())]

    def _judge_together(self, numbers: list[int]) -> Iterator[tuple[int, Verdict]]:
        done: set[str] = set()
        while left := [case for case in self._affected(*numbers) if case not in done]:
            cases = self._leading(left, _BATCH_SECONDS)
            together = self._run(numbers, cases)
            if together.case in cases:
                done.update(cases[: cases.index(together.case) + 1])
                suspects = [own for own in numbers if together.case in self._affected(own)]
                ended = dict(self._noticed_by(together.case, suspects))
            else:
                done.update(cases)
                is_unclear = together.case or together.doubt
                ended = dict(self._judge_each(numbers, cases)) if is_unclear else {}
            yield from ended.items()
            numbers = [number for number in numbers if number not in ended]
        yield from ((number, Verdict(len(self._affected(number)))) for number in numbers)

    def _judge_each(self, numbers: list[int], cases: list[str]) -> Iterator[tuple[int, Verdict]]:
        """Find which of some changes break the import or block the child."""
        for number in numbers:
            own = [case for case in self._affected(number) if case in cases]
            verdict = self._judge_alone(number, own)
            if verdict.case or verdict.doubt:
                yield number, verdict

    def _noticed_by(self, case: str, numbers: list[int]) -> Iterator[tuple[int, Verdict]]:
        """Find by halving which of some changes let a case fail."""
        middle = len(numbers) // 2
        for half in filter(None, (numbers[:middle], numbers[middle:])):
            if len(half) > 1:
                if self._run(half, [case]).case:
                    yield from self._noticed_by(case, half)
            elif (verdict := self._judge_alone(half[0], [case])).case:
                yield half[0], verdict

    def _run(self, numbers: list[int], cases: list[str], *, is_control: bool = False) -> Verdict:
        """Run cases with changes, until one fails. A control loads the same modules without the changes."""
        affected = len(self._affected(*numbers))
        if not cases:
            return Verdict(affected)
        spare = self._suite.spare_seconds
        limits = {case: spare + 10 * self.unchanged[case].seconds for case in cases}
        compiled = compiling.unchanged if is_control else compiling.changed
        modules = compiled(self._suite.root, *(self._changes[own] for own in numbers))
        try:
            with closing(child.run(Order(self._suite, modules, limits))) as results:
                for result in results:
                    if result.failures not in ([], [child.SKIPPED]):
                        return Verdict(affected, result.case or "the import", result.failures[0])
        except child.Undecided as reason:
            return Verdict(affected, doubt=str(reason))
        return Verdict(affected)
