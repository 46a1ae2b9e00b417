"""Finds out which changes the cases of a suite notice."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from itertools import zip_longest

from tests.mutants import child, compiling
from tests.mutants.changes import Change
from tests.mutants.child import Order, Suite

FIRST_CASES = 3
"""Each change runs alone on so many of the cases that it affects."""


@dataclass(frozen=True)
class Verdict:
    affected: int
    """The number of cases in which the change makes a difference at its own place."""
    case: str = ""
    """The first that noticed it."""
    law: str = ""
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
            if self._import.laws:
                raise ImportError(f"cannot import {suite.module}: {self._import.laws[0]}")
            self.unchanged = {result.case: result for result in results}

    def verdicts(self, jobs: int = 1) -> Iterator[tuple[int, Verdict]]:
        """Yield the verdict on each change as soon as it is known.

        Most changes that are noticed at all are noticed at once. The others share one pass of their cases. One of them may hide
        another there, so the count can be too low. It cannot be too high, since a change is only noticed alone.
        """
        left = []
        with ThreadPoolExecutor(jobs) as pool:
            first = pool.map(self._judge_first_cases, self._changes)
            for number, verdict in zip(self._changes, first, strict=True):
                if verdict.case or verdict.doubt or verdict.affected <= FIRST_CASES:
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
        ]

    def _judge_first_cases(self, number: int) -> Verdict:
        return self._run([number], self._affected(number)[:FIRST_CASES])

    def _groups(self, numbers: list[int]) -> list[list[int]]:
        """Separate the changes of one function, because one could lie within another."""
        by_function = defaultdict(list)
        for number in numbers:
            change = self._changes[number]
            by_function[change.file, change.function].append(number)
        return [list(filter(None, group)) for group in zip_longest(*by_function.values())]

    def _judge_together(self, numbers: list[int]) -> Iterator[tuple[int, Verdict]]:
        done: set[str] = set()
        while cases := [case for case in self._affected(*numbers) if case not in done]:
            together = self._run(numbers, cases)
            if together.case not in cases:
                if together.case or together.doubt:
                    yield from ((own, self._run([own], self._affected(own))) for own in numbers)
                    return
                break
            done.update(cases[: cases.index(together.case) + 1])
            suspects = [number for number in numbers if together.case in self._affected(number)]
            noticed = dict(self._noticed_by(together.case, suspects))
            yield from noticed.items()
            numbers = [number for number in numbers if number not in noticed]
        yield from ((number, Verdict(len(self._affected(number)))) for number in numbers)

    def _noticed_by(self, case: str, numbers: list[int]) -> Iterator[tuple[int, Verdict]]:
        """Find by halving which of some changes break a law in a case."""
        middle = len(numbers) // 2
        for half in filter(None, (numbers[:middle], numbers[middle:])):
            verdict = self._run(half, [case])
            if verdict.case and len(half) == 1:
                yield half[0], verdict
            elif verdict.case:
                yield from self._noticed_by(case, half)

    def _run(self, numbers: list[int], cases: list[str]) -> Verdict:
        """Run cases with changes, until one breaks a law that it keeps without them."""
        affected = len(self._affected(*numbers))
        if not cases:
            return Verdict(affected)
        spare = self._suite.spare_seconds
        limits = {case: spare + 10 * self.unchanged[case].seconds for case in cases}
        modules = compiling.changed(self._suite.root, *(self._changes[own] for own in numbers))
        try:
            with closing(child.run(Order(self._suite, modules, limits))) as results:
                for result in results:
                    before = self.unchanged.get(result.case, self._import)
                    if new := [law for law in result.laws if law not in before.laws]:
                        return Verdict(affected, result.case or "the import", new[0])
        except child.Undecided as reason:
            return Verdict(affected, doubt=str(reason))
        return Verdict(affected)
