"""The laws of compositions that the calls in the ledger do not show: results for programs, and the order around failures."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from tests.simulation import values
from tests.simulation.compositions import Entry, Failed, StepCall
from tests.simulation.guard_laws import GuardLaws
from tests.simulation.interpreter import Expected
from tests.simulation.laws import Violation
from tests.simulation.trial import Observed, Trial

_PASSING_ON = 5.0
"""Seconds within which a decision has its effect. On the simulated clock, any wait of a step takes longer."""
_DECIDED = ("rejected", "cancelled")


class CompositionLaws:
    def __init__(self, trial: Trial, expected: Expected, observed: Observed) -> None:
        self._trial = trial
        self._expected = expected
        self._observed = observed
        steps = (step for own in expected.compositions for step in own.steps.values())
        self._places = Counter(step.entry for step in steps)

    def violations(self) -> Iterator[Violation]:
        yield from self._results()
        yield from self._descriptions()
        yield from self._final_failures()
        yield from GuardLaws(self._trial, self._expected, self._observed.attempts).undisturbed()
        if not self._trial.is_repaired:
            yield from self._error_plugs()

    def _identifiable(self, steps: Iterable[StepCall]) -> set[Entry]:
        """Return the entries of those steps that the ledger can tell from all other calls."""
        entries = {step.entry for step in steps}
        return {e for e in entries if self._places[e] == 1 and self._expected.ledger[e] <= 1}

    def _results(self) -> Iterator[Violation]:
        """A program gets the result of the composition that it has sent, or its failure."""
        for index, found in self._observed.results.items():
            outcome = self._expected.sent[index].outcome
            required = "failed" if isinstance(outcome, Failed) else values.ordered_text(outcome)
            if found != required:
                yield Violation("result of a sent composition", f"{found} instead of {required}")

    def _descriptions(self) -> Iterator[Violation]:
        """That of a task whose composition has failed has the input of a failed step, and that of the task."""
        expected = self._expected
        for attempt in (attempt for attempt in self._observed.attempts if attempt.failure):
            socket, *fields = attempt.failure
            found = values.Described(*fields)
            node = self._trial.layout.node(self._trial.flow, socket)
            is_of_step = node and node.composes and (node.name, found.type) not in expected.failures
            if (is_of_step or found.task_input is not None) and found not in expected.descriptions:
                yield Violation("wrong description of a failed composition", f"{socket}: {found}")

    def _final_failures(self) -> Iterator[Violation]:
        """A failure that no retry can repair ends the other branches."""
        for composition in self._expected.compositions:
            for final in (step for step in composition.steps.values() if step.failure in _DECIDED):
                decided_at = self._trial.decided_at.get(final.entry)
                if decided_at is None or not self._identifiable([final]):
                    continue
                for start, end in self._trial.outages:
                    if start <= decided_at + _PASSING_ON and decided_at < end:
                        decided_at = end
                ended = self._identifiable(composition.ended_by(final))
                for attempt in self._observed.attempts:
                    is_late = attempt.start > decided_at + _PASSING_ON
                    if is_late and (attempt.socket, attempt.input) in ended:
                        detail = f"{attempt.socket} after {final.node.name} was {final.failure}"
                        yield Violation("step after a final failure", detail)

    def _error_plugs(self) -> Iterator[Violation]:
        """The error plug of a task fires when no step of its composition is left to run.

        Equal descriptions do not show their composition. But the first needs one that has ended, the second two, and so on.
        """
        for entry, ends in self._ends_by_description().items():
            starts: dict[str, int] = {}
            for line, attempt in enumerate(self._observed.attempts):
                if (attempt.socket, attempt.input) == entry:
                    starts.setdefault(attempt.call, line)
            if len(starts) != len(ends):  # some have expired, or were superseded or cancelled
                continue
            if any(start < end for start, end in zip(starts.values(), sorted(ends), strict=True)):
                yield Violation("error plug before the end of its composition", entry[0])

    def _ends_by_description(self) -> dict[Entry, list[int]]:
        """Return the last line in the ledger of each failed composition, by the call that its error plug causes."""
        flow = self._trial.flow
        last_lines = {(a.socket, a.input): line for line, a in enumerate(self._observed.attempts)}
        found = defaultdict(list)
        for composition in self._expected.compositions:
            if not (composition.node.composes and isinstance(composition.outcome, Failed)):
                continue
            entries = self._identifiable(composition.steps.values())
            end = max((last_lines.get(entry, -1) for entry in entries), default=-1)
            for plug in flow.leaving(composition.node.name, "error"):
                if len(flow.entering(plug.target)) == 1 and not plug.gather:
                    found[plug.target, values.text(composition.outcome.description())].append(end)
        return found
