"""Finds the conditions that failed calls meet more often than chance explains.

The test is Fisher's exact one. `FALSE_ALARMS` is divided among the families, and the part of each
among its conditions (Bonferroni), so of two conditions that select the same calls the one from
fewer choices wins: a version before a time. A combination pays for all its conditions, and each
must be significant among the calls that the others select. The calls of a cause are removed before
the next is searched, so correlated conditions make one cause.

A set of calls is an integer with a bit for each call. The *surprise* of a set is -log p of its
failures, and a family costs the logarithm of its correction. A condition is significant if its
surprise less that cost reaches `_NEEDED`.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import reduce
from itertools import accumulate
from math import inf, log
from operator import and_, itemgetter
from typing import NamedTuple

from flowctl.model.calls.causes import CallCondition
from flowctl.planning.causes.candidates import LEAST_CALLS, Candidate, Family, Thresholds, as_set

FALSE_ALARMS = 0.01
"""Upper bound of the probability that failures at random get a cause."""
MOST_CONDITIONS = 3
"""Of one cause; a period of time takes two."""
MOST_CAUSES = 4
_LEAST_SHARE = 0.05
"""Of all failed calls, that a cause explains."""
_LEAST_ODDS = 3
"""Factor by which a condition raises the odds of a failure; among thousands of calls, less is
significant, too.
"""
_BEAM = 6
"""Combinations that are extended by a further condition."""
_FINE_CUTS = 1_000
_ALIKE = 0.9
"""Part of the calls of a cause on which another condition must agree to count as alike."""
_MOST_ALIKE = 2
_NEEDED = log(MOST_CONDITIONS / FALSE_ALARMS)

Combination = tuple[Candidate, ...]


class FoundCause(NamedTuple):
    """Conditions, the set of calls that meet them, and other conditions for nearly that set."""

    conditions: tuple[CallCondition, ...]
    calls: int
    alike: tuple[CallCondition, ...]


class CauseSearch:
    """The search among calls; `failed` is the set of failed ones, and `runs` has each one's run."""

    def __init__(self, families: Sequence[Family], failed: int, runs: Sequence[str]) -> None:
        self._families = families
        self._failed = failed
        self._open = (1 << len(runs)) - 1
        """The calls that no cause has selected."""
        self._least = max(LEAST_CALLS, _LEAST_SHARE * failed.bit_count())
        self._log_factorials = [0.0, *accumulate(map(log, range(1, len(runs) + 1)))]
        self._costs = {family: log(len(families) * family.size) for family in families}
        members = defaultdict[str, list[int]](list)
        for call, run in enumerate(runs):
            members[run].append(call)
        self._runs = [as_set(calls) for calls in members.values() if len(calls) > 1]

    def causes(self, error: str = "") -> Iterator[FoundCause]:
        """Yield the causes, the clearest first.

        The message of an `error` decides between equal conditions.
        """
        for _ in range(MOST_CAUSES):
            failed = self._failed & self._open
            if failed.bit_count() < self._least:
                return

            pool = [
                candidate
                for family in self._families
                for candidate in family.candidates(failed)
                if (candidate.calls & failed).bit_count() >= self._least
            ]
            if not (best := self._best(pool)):
                return

            best = self._named_by(error, self._refined(best), pool)
            calls = reduce(and_, (part.calls for part in best))
            conditions = (self._rounded(part, self._select(best, part)) for part in best)
            yield FoundCause(tuple(conditions), calls, self._alike(best, pool))
            self._open &= ~calls

    def _best(self, pool: Sequence[Candidate]) -> Combination:
        """Return the significant combination with the highest score; empty if there is none."""
        best: Combination = ()
        best_score = _NEEDED
        beam = [best]
        for _ in range(MOST_CONDITIONS):
            extended = [extension for start in beam for extension in self._extensions(start, pool)]
            extended.sort(key=itemgetter(0), reverse=True)
            by_calls: dict[int, Combination] = {}
            for score, parts in extended:
                by_calls.setdefault(self._select(parts), parts)
                if score > best_score and self._is_significant(parts):
                    best_score = score
                    best = parts
            beam = [*by_calls.values()][:_BEAM]
        return best

    def _extensions(
        self, start: Combination, pool: Sequence[Candidate]
    ) -> list[tuple[float, Combination]]:
        """Return the best extension by each family and test, with its score."""
        among = self._select(start)
        cost = sum(self._costs[part.family] for part in start)
        before = self._surprise(among, self._open) if start else 0.0
        best: dict[tuple[Family, str], tuple[float, Candidate | None]] = {}
        for candidate in pool:
            key = candidate.family, candidate.condition.test
            surprise = self._surprise(among & candidate.calls, self._open, self._least)
            if surprise > best.get(key, (before,))[0]:
                best[key] = surprise, candidate
        return [
            (surprise - cost - self._costs[added.family], (*start, added))
            for surprise, added in best.values()
            if added
        ]

    def _select(self, parts: Combination, without: Candidate | None = None) -> int:
        return reduce(and_, (part.calls for part in parts if part is not without), self._open)

    def _surprise(self, calls: int, among: int, least: float = LEAST_CALLS) -> float:
        """Return -log p of so many failures in a part of some calls; -inf if they are too few."""
        # Fisher's table: `a` failed and `b` successful calls in the part, `c` and `d` outside it.
        a = (calls & self._failed).bit_count()
        failed = (among & self._failed).bit_count()
        b = calls.bit_count() - a
        others = among.bit_count() - failed
        c = failed - a
        d = others - b
        if a < least or a * d <= _LEAST_ODDS * b * c:
            return -inf
        logs = self._log_factorials
        table = logs[failed] + logs[others] + logs[a + b] + logs[c + d]
        table -= logs[failed + others] + logs[a] + logs[b] + logs[c] + logs[d]
        # The probabilities of more extreme tables fall faster than a geometric series.
        return log(1 - b * c / ((a + 1) * (d + 1))) - table

    def _is_significant(self, parts: Combination) -> bool:
        calls = self._select(parts)
        for part in parts:
            among = self._select(parts, part)
            if part.condition.subject == "input":
                among = self._independent(part.calls, among)
            if self._surprise(calls & among, among) - self._costs[part.family] < _NEEDED:
                return False
        return True

    def _independent(self, meeting: int, among: int) -> int:
        """Keep one failed and one successful call per run if a condition never differs in a run.

        The calls of a run inherit such a field, and often share their fate: they are one
        observation.
        """
        if any(run & meeting not in (0, run) for run in self._runs):
            return among
        for run in self._runs:
            for side in (run & among & self._failed, run & among & ~self._failed):
                among ^= side & (side - 1)  # all but the lowest bit
        return among

    def _refined(self, parts: Combination) -> Combination:
        """Return a combination whose thresholds are the best of all values."""
        for index, part in enumerate(parts):
            if isinstance(part.family, Thresholds):
                among = self._select(parts, part)
                bounds = part.family.candidates(self._failed & among, _FINE_CUTS)
                bounds = [part, *(b for b in bounds if b.condition.test == part.condition.test)]
                scores = [self._surprise(among & b.calls, self._open, self._least) for b in bounds]
                parts = (*parts[:index], bounds[scores.index(max(scores))], *parts[index + 1 :])
        return parts

    def _named_by(self, error: str, parts: Combination, pool: Sequence[Candidate]) -> Combination:
        """Return a condition for the same calls whose value or field is a word of the error.

        If there is none, return `parts`.
        """
        calls = self._select(parts)
        error_words = set(re.findall(r"[\w@-]+", error))
        for other in pool:
            about = other.condition
            telling_word = (
                about.field.rpartition(".")[2] if about.test == "missing" else about.value
            )
            if (
                isinstance(telling_word, str)
                and telling_word in error_words
                and other.calls & self._open == calls
            ):
                return (other,)
        return parts

    def _rounded(self, part: Candidate, among: int) -> CallCondition:
        if isinstance(part.family, Thresholds):
            return part.family.rounded(part.condition, among)
        return part.condition

    def _alike(self, parts: Combination, pool: Sequence[Candidate]) -> tuple[CallCondition, ...]:
        """Return conditions on other things that select nearly the same calls of both outcomes."""
        calls = self._select(parts)
        failed = self._failed
        subjects = {(part.condition.subject, part.condition.field) for part in parts}

        alike: list[CallCondition] = []
        for other in sorted(
            pool, key=lambda candidate: (candidate.calls & self._open ^ calls).bit_count()
        ):
            differing = other.calls & self._open ^ calls
            is_near = differing.bit_count() <= (1 - _ALIKE) * calls.bit_count()
            if not is_near or len(alike) == _MOST_ALIKE:
                break

            about = other.condition.subject, other.condition.field
            lost = (differing & failed).bit_count()
            if about not in subjects and lost <= (1 - _ALIKE) * (calls & failed).bit_count():
                subjects.add(about)
                alike.append(self._rounded(other, self._open))

        return tuple(alike)
