"""What a composition or canvas computes: "Compositions" of docs/reference/flows.md.

It imports nothing of flowctl.

A composition is evaluated from its root, as an expression is. It remembers each step by its place, so the evaluation
after a retry runs only the steps that have failed or were not reached.
"""

from collections import defaultdict
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any, NamedTuple

from tests.simulation import values
from tests.simulation.graph import GUARDS, OPTIONS, Flow, Node, Part
from tests.simulation.unspecified import Cause, TooLong, Unspecified
from tests.simulation.values import Arguments

Path = tuple[int, ...]
Entry = tuple[str, str]
"""A socket and its input, as in the ledger."""
_FAILURES_OF_VERDICTS = {
    "approve": "",
    "reject": "rejected",
    "cancel": "cancelled",
    "ignore": "timeout",
    "forget": "deadline",
}


@dataclass(eq=False)
class StepCall:
    node: Node
    arguments: Arguments
    extent: Path
    """The innermost part around it whose failure is omitted, kept or caught; empty for the whole composition."""
    failure: str
    """The type; empty if its function has succeeded, or its value was approved; "deadline" if it never ends."""
    is_caught: bool = False
    """Whether a part around it catches failures, so that its own is none of the run."""
    is_spare: bool = False
    """Whether it runs only if its `catch` is ended from outside."""
    is_certain: bool = True
    """False if the failure of another branch may have prevented it."""
    delays: int = 0
    """The number of the parts with a `delay` that begin with it."""
    is_urgent: bool = False
    """Whether a part around it, in its own composition, has a `priority`."""

    @property
    def entry(self) -> Entry:
        return self.node.name, values.input_text(self.arguments)

    @property
    def is_final(self) -> bool:
        """Whether it has failed so that no retry can repair it."""
        is_caught = self.is_caught and bool(self.failure)
        return is_caught or self.failure in ("rejected", "cancelled", "deadline")

    def description(self) -> dict[str, Any]:
        if self.failure == "deadline":
            return values.description(self.failure, {})
        whole = values.description(self.failure, self.arguments)
        return values.kept(whole) if self.is_caught else whole


class Failed(NamedTuple):
    """What a part has in place of a result."""

    steps: tuple[StepCall, ...]
    is_waiting: bool = False
    """Whether it has not failed yet, but waits until a deadline around it passes."""

    @property
    def is_final(self) -> bool:
        return not self.is_waiting and any(step.is_final for step in self.steps)

    def description(self) -> dict[str, Any]:
        """Return that of any failed step."""
        found = [step.description() for step in self.steps]
        if len(set(map(values.text, found))) > 1:
            raise Unspecified("which of several failed steps is described", Cause.BRANCHES)
        return found[0]


class GuardCall(NamedTuple):
    """A `catch` or `always` that has started."""

    form: str
    extent: Path
    """The path of its body."""
    body: list[StepCall]
    """All steps in it, also the handlers of inner guards."""
    handler: StepCall
    causes: set[str]
    """The types of failure that the handler may get; the empty text stands for none."""


class Branch(NamedTuple):
    """A branch or item that has started: the first task of its part, and what the progress of its run counts."""

    task: str
    is_done: bool
    has_failed: bool = False


@dataclass(frozen=True)
class _Place:
    own: Any
    """The value from which the task or program has made the arguments of the innermost composition."""
    path: Path = ()
    extent: Path = ()
    is_caught: bool = False
    is_spare: bool = False
    delays: int = 0
    is_urgent: bool = False
    caller: tuple[str, Path] | None = None
    """The task and the path of the step that has returned the innermost composition."""

    def below(self, index: int) -> _Place:
        return replace(self, path=(*self.path, index))

    def tolerated(self, index: int, *, is_caught: bool) -> _Place:
        """Return the place of a branch or body whose failure goes no further."""
        path = (*self.path, index)
        return replace(self, path=path, extent=path, is_caught=self.is_caught or is_caught)


def of_canvas(node: Node) -> Part:
    """Return the canvas of a processor as a composition."""
    calls = tuple(Part("call", name) for name in node.steps)
    on_failure = node.canvas_keys.get("errors", "stop")
    if node.kind == "pipeline":
        return Part("chain", parts=calls)
    if node.kind == "segment":
        return Part("segment", parts=calls, size=node.canvas_keys["size"], on_failure=on_failure)
    if node.kind == "parallel":
        return Part("parallel", parts=calls, on_failure=on_failure)
    branches = Part("parallel", parts=calls[:-1], on_failure=on_failure)
    return Part("chain", parts=(branches, calls[-1]))


class Composition:
    """That of one call of a node, with all compositions that its steps return."""

    def __init__(self, flow: Flow, node: Node, root: Part, value: Any) -> None:
        self.node = node
        self.outcome: Any = None
        """The result, or `Failed`."""
        self.steps: dict[Path, StepCall] = {}
        self.results: set[tuple[str, str]] = set()
        """The socket and result of each step that has one."""
        self.guards: dict[Path, GuardCall] = {}
        self.branches: dict[Path, Branch] = {}
        self.has_own_failure = False
        """Whether a guard or a deadline has failed without an outer part that catches that."""
        self.passed_on: dict[tuple[str, Path | None], set[str]] = defaultdict(set)
        """The types with which a call may fail itself behind a handler, by its task and its path as a step."""
        self._flow = flow
        self._root = root
        self._value = value
        self._given_up: dict[Path, Failed] = {}
        """The parts whose failure was omitted, kept or caught, or whose deadline has passed."""
        self._called: list[StepCall] = []
        self._is_repaired = False

    def run(self, *, is_repaired: bool) -> list[StepCall]:
        """Go as far as possible; return the steps that this has called."""
        self._is_repaired = is_repaired
        self._called = []
        self.outcome = self._part(self._root, self._value, _Place(self._value))
        if isinstance(self.outcome, Failed) and self.outcome.is_waiting:
            raise TooLong("a step that never ends has no deadline")
        return self._called

    def ended_by(self, final: StepCall) -> list[StepCall]:
        """Return the steps that must not start after a failure that no retry can repair."""
        return [step for step in self._steps_in(final.extent) if not step.node.cleans_up]

    def _steps_in(self, part: Path) -> list[StepCall]:
        return [step for path, step in self.steps.items() if path[: len(part)] == part]

    def _part(self, part: Part, value: Any, place: _Place) -> Any:
        if part.input == "own":
            value = place.own
        if part.form == "call":
            extra = {"extra": True} if part.input == "extra" else {}
            return self._call(self._flow.nodes[part.task], {"x": value, **extra}, place)
        if part.form == "chain":
            return self._chain(part, value, place)
        if part.form in GUARDS:
            return self._guard(part, value, place)
        if part.form in OPTIONS:
            return self._with_option(part, value, place)
        return self._branches(part, _branches_of(part, value), place)

    def _guard(self, guard: Part, value: Any, place: _Place) -> Any:
        inner = place.tolerated(0, is_caught=True)
        outcome = self._given_up.get(inner.path) or self._part(guard.parts[0], value, inner)
        has_failed = isinstance(outcome, Failed)
        node = self._flow.nodes[guard.task]
        is_spare = place.is_spare or (guard.form == "catch" and not has_failed)
        after_body = replace(self._after(place, 0).below(1), is_spare=is_spare)
        result = self._call(node, {"x": place.own}, after_body)
        causes = {step.failure for step in outcome.steps} if has_failed else {""}
        handler = self.steps[*place.path, 1]
        body = self._steps_in(inner.path)
        self.guards[place.path] = GuardCall(guard.form, inner.path, body, handler, causes)
        if not has_failed:
            return outcome
        self._given_up[inner.path] = outcome
        if guard.form == "catch" and node.role != "reraises" and not outcome.is_waiting:
            return result
        if not (place.is_caught or outcome.is_waiting):
            self.has_own_failure = True
            self.passed_on[place.caller or (self.node.name, None)] |= causes
        return outcome

    def _with_option(self, part: Part, value: Any, place: _Place) -> Any:
        inner = replace(
            place.below(0),
            delays=place.delays + (part.form == "delay"),
            is_urgent=place.is_urgent or part.form == "priority",
        )
        outcome = self._given_up.get(inner.path) or self._part(part.parts[0], value, inner)
        if part.form != "deadline" or not (isinstance(outcome, Failed) and outcome.is_waiting):
            return outcome
        self._given_up[inner.path] = outcome
        self.has_own_failure |= not place.is_caught
        return Failed(outcome.steps)

    def _chain(self, chain: Part, value: Any, place: _Place) -> Any:
        for index, part in enumerate(chain.parts):
            value = self._part(part, value, place.below(index))
            if isinstance(value, Failed):
                break
            place = self._after(place, index)
        return value

    def _after(self, place: _Place, index: int) -> _Place:
        """Return a place without its delays, unless its part with this index has no step."""
        has_waited = place.delays and self._steps_in((*place.path, index))
        return replace(place, delays=0) if has_waited else place

    def _branches(self, whole: Part, branches: list[tuple[Part, Any]], place: _Place) -> Any:
        if whole.on_failure != "stop":
            return self._tolerant_branches(whole, branches, place)
        outcomes = []
        starts = [len(self._called)]
        for index, (part, value) in enumerate(branches):
            outcomes.append(self._part(part, value, place.below(index)))
            starts.append(len(self._called))
            is_done = not isinstance(outcomes[-1], Failed)
            self._note_branch(place.below(index), Branch(_first_task(part), is_done))
        lost = {index: own for index, own in enumerate(outcomes) if isinstance(own, Failed)}
        failed = {index: own for index, own in lost.items() if not own.is_waiting}
        # No retry repairs a failure in a part that is omitted or kept.
        ending = {index for index, own in failed.items() if own.is_final or place.extent}
        for index, (start, end) in enumerate(pairwise(starts)):
            if ending - {index}:
                for step in self._called[start:end]:
                    step.is_certain = False
        waiting = [own for own in lost.values() if own.is_waiting]
        if waiting and not any(own.is_final for own in failed.values()):
            return waiting[0]
        if failed:
            return Failed(tuple(step for own in failed.values() for step in own.steps))
        return outcomes

    def _note_branch(self, place: _Place, branch: Branch) -> None:
        if not place.is_spare:
            self.branches[place.path] = branch

    def _tolerant_branches(
        self, whole: Part, branches: list[tuple[Part, Any]], place: _Place
    ) -> list[Any] | Failed:
        results = []
        waiting = None
        for index, (part, value) in enumerate(branches):
            inner = place.tolerated(index, is_caught=whole.on_failure == "catch")
            outcome = self._given_up.get(inner.path) or self._part(part, value, inner)
            has_failed = isinstance(outcome, Failed)
            self._note_branch(inner, Branch(_first_task(part), True, has_failed))
            if not has_failed:
                results.append(outcome)
                continue
            self._given_up[inner.path] = outcome
            if outcome.is_waiting:
                waiting = outcome
            elif whole.on_failure != "omit":
                results.append(values.kept(outcome.description()))
        return waiting or results

    def _call(self, node: Node, arguments: Arguments, place: _Place) -> Any:
        """Run a step, and what it returns. A loop of any length takes no stack."""
        callers = set()
        while True:
            callers.add(node.name)
            step = self._step(node, arguments, place)
            if step.failure:
                return Failed((step,), is_waiting=step.failure == "deadline")
            output = arguments["x"] if node.kind == "approval" else values.output(node, arguments)
            returned = values.returned(node, arguments)
            caller = (node.name, place.path)
            place = replace(place.below(0), own=output, delays=0, is_urgent=False, caller=caller)
            if returned is None or returned.form != "call":
                break
            node = self._flow.nodes[returned.task]
            arguments = {"x": output}
        outcome = self._part(returned, output, place) if returned else output
        if not isinstance(outcome, Failed):
            self.results |= {(name, values.text(outcome)) for name in callers}
        return outcome

    def _step(self, node: Node, arguments: Arguments, place: _Place) -> StepCall:
        step = self.steps.get(place.path)
        if step is None or (step.failure and not step.is_final):
            step = StepCall(
                node,
                arguments,
                place.extent,
                self._failure(node, arguments),
                is_caught=place.is_caught,
                is_spare=place.is_spare,
                delays=place.delays,
                is_urgent=place.is_urgent,
            )
            self.steps[place.path] = step
            self._called.append(step)
        return step

    def _failure(self, node: Node, arguments: Arguments) -> str:
        if node.role == "polls":
            return "deadline"
        if node.kind == "approval":
            verdict = values.verdict(node, arguments["x"], is_repaired=self._is_repaired)
            return _FAILURES_OF_VERDICTS[verdict]
        if values.choose(node.failures, arguments) == "broken" and not self._is_repaired:
            return "StepError" if node.is_step else "DrawnError"
        return ""


def _first_task(part: Part) -> str:
    """Return an empty text if a part begins with a list."""
    while part.form in ("chain", *GUARDS, *OPTIONS):
        part = part.parts[0]
    return part.task


def _branches_of(part: Part, value: Any) -> list[tuple[Part, Any]]:
    """Return what runs in parallel, each with its input."""
    if part.form == "parallel":
        return [(branch, value) for branch in part.parts]
    (repeated,) = part.parts
    if part.form == "map":
        return [(repeated, item) for item in values.items(value, part.size)]
    starts = range(0, len(value), part.size)
    return [(repeated, value[start : start + part.size]) for start in starts]
