"""Finds out which changes the cases of a suite notice."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass

from tests.mutants import child, compiling
from tests.mutants.changes import Change
from tests.mutants.child import Order, Suite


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

    def judge(self, number: int) -> Verdict:
        """Run the cases that a change affects, until one breaks a law that it keeps without the change."""
        limits = {
            case: self._suite.spare_seconds + 10 * result.seconds
            for case, result in self.unchanged.items()
            if number in result.differing or number in self._import.differing
        }
        if not limits:
            return Verdict(affected=0)
        modules = compiling.changed(self._suite.root, self._changes[number])
        try:
            with closing(child.run(Order(self._suite, modules, limits))) as results:
                for result in results:
                    before = self.unchanged.get(result.case, self._import)
                    if new := [law for law in result.laws if law not in before.laws]:
                        return Verdict(len(limits), result.case or "the import", new[0])
        except child.Undecided as reason:
            return Verdict(len(limits), doubt=str(reason))
        return Verdict(len(limits))
