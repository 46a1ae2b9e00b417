"""The laws of `catch` and `always`: work that has begun is complete or cleaned up, and none follows its clean-up."""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator

from tests.simulation.compositions import GuardCall, StepCall
from tests.simulation.functions import Attempt
from tests.simulation.interpreter import Expected
from tests.simulation.laws import Violation
from tests.simulation.trial import Trial


class GuardLaws:
    def __init__(
        self,
        trial: Trial,
        expected: Expected,
        attempts: list[Attempt],
        repeated: Collection[str] = (),
    ) -> None:
        """The ledger cannot tell apart the calls of the `repeated` sockets, so they are left out."""
        runs = {attempt.run for attempt in attempts}
        self._flow = trial.flow
        self._is_repaired = trial.is_repaired
        self._attempts = [attempt for attempt in attempts if attempt.socket not in repeated]
        lost = (attempt for attempt in trial.ledger.lost() if attempt.run in runs)
        self._lost = [attempt for attempt in lost if attempt.socket not in repeated]
        steps = (step for own in expected.compositions for step in own.steps.values())
        self._places = Counter(step.entry for step in steps)
        guards = [guard for own in expected.compositions for guard in own.guards.values()]
        self._catching = {guard.handler.entry for guard in guards if guard.form == "catch"}
        self._guards = [guard for guard in guards if self._identifiable([guard.handler])]

    def undisturbed(self) -> Iterator[Violation]:
        """Yield what contradicts the laws in a flow without cancellations and purges."""
        yield from self.after_losses(set())
        for guard in self._guards:
            steps = [guard.handler, *guard.body]
            for attempt in self._of([guard.handler], self._attempts):
                is_certain = guard.handler.is_certain and "deadline" not in guard.causes
                is_known = is_certain or all(step.is_certain for step in steps)
                if is_known and attempt.cause not in guard.causes:
                    detail = f"{attempt.socket}: {attempt.cause!r} instead of {guard.causes}"
                    yield Violation("wrong failure for a handler", detail)

    def after_losses(self, lost: set[str]) -> Iterator[Violation]:
        """Yield the same for a run in which calls of these sockets were cancelled or purged."""
        for guard in self._guards:
            yield from self._order(guard, lost)
            if guard.handler.node.name not in lost:
                yield from self._cleaned_up(guard)

    def _identifiable(self, steps: Iterable[StepCall]) -> list[StepCall]:
        """Return those steps that the ledger can tell from all other calls."""
        return [step for step in steps if self._places[step.entry] == 1 and step.node.is_step]

    def _of(self, steps: Iterable[StepCall], attempts: list[Attempt]) -> list[Attempt]:
        entries = {step.entry for step in self._identifiable(steps)}
        return [attempt for attempt in attempts if (attempt.socket, attempt.input) in entries]

    def _order(self, guard: GuardCall, lost: set[str]) -> Iterator[Violation]:
        """A clean-up that was purged in a closed part runs after its undo, as after a retry."""
        may_be_late = self._is_repaired and any(self._flow.nodes[name].cleans_up for name in lost)
        body = [step for step in guard.body if not (may_be_late and step.node.cleans_up)]
        for first in self._of([guard.handler], self._attempts)[:1]:
            later = self._attempts[self._attempts.index(first) :]
            later += [a for a in (*self._attempts, *self._lost) if a.end > first.start]
            if late := self._of(body, later):
                yield Violation("step after its clean-up", f"{late[0].socket} after {first.socket}")

    def _cleaned_up(self, guard: GuardCall) -> Iterator[Violation]:
        has_begun = self._of(guard.body, [*self._attempts, *self._lost])
        succeeded = [attempt for attempt in self._attempts if attempt.succeeded]
        if not has_begun or self._of([guard.handler], succeeded):
            return
        if guard.form == "always" or not self._may_be_complete(guard, succeeded):
            yield Violation("work is neither complete nor cleaned up", guard.handler.node.name)

    def _may_be_complete(self, guard: GuardCall, succeeded: list[Attempt]) -> bool:
        """Return whether all its functions have run, or an inner part may have continued with other values."""
        if any(step.extent != guard.extent for step in guard.body):
            return True
        functions = (step for step in guard.body if step.node.kind != "approval")
        needed = (step for step in functions if step.entry not in self._catching)
        needed = (step for step in needed if not step.is_spare)
        return all(self._of([step], succeeded) for step in self._identifiable(needed))
