"""The course of a simulation, the same for local runs and clusters: send, rest, check, repair, retry, rest, check."""

import traceback
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import dataclass, field
from typing import Protocol

from flowctl.errors import FlowError, RecipeError
from flowctl.services.control import Control
from tests.simulation import advice_laws, cover_laws, laws, overlap_laws, records, restart_laws
from tests.simulation.composition_laws import CompositionLaws
from tests.simulation.disturbances import Disturbances
from tests.simulation.endings import Endings, refused_letters
from tests.simulation.event_laws import EventLaws
from tests.simulation.extensions import ENDINGS
from tests.simulation.graph import Flow
from tests.simulation.guarantee_laws import GuaranteeLaws
from tests.simulation.interpreter import Expected, Interpreter
from tests.simulation.key_laws import KeyLaws
from tests.simulation.laws import Violation
from tests.simulation.limit_laws import LimitLaws
from tests.simulation.message_laws import MessageLaws
from tests.simulation.recipes import Layout, documents
from tests.simulation.record_laws import RecordLaws
from tests.simulation.repeated_keys import RepeatedKeys
from tests.simulation.scope_laws import ScopeLaws
from tests.simulation.sequels import Sequels
from tests.simulation.state_laws import StateLaws
from tests.simulation.summary_laws import SummaryLaws
from tests.simulation.time_laws import TimeLaws
from tests.simulation.trial import Observed, Trial, apply
from tests.simulation.unspecified import Cause, Unspecified
from tests.simulation.wait_laws import WaitLaws

_INTERRUPTED = "a crash has failed a call with `at_most_once`"


@dataclass
class Outcome:
    flow: Flow
    refusal: str = ""
    """Why `plan` refused the flow."""
    violations: list[Violation] = field(default_factory=list)
    unspecified: str = ""
    """Why a part of the run could not be compared with the interpreter."""
    operations: int = 0
    """How many operations took place before the flow ended."""
    crashes: int = 0
    """How many processes crashed."""
    outages: int = 0
    """How often a server was unavailable."""
    claims: int = 0
    """How many long calls have ended with a claim."""
    timeouts: int = 0
    """How many calls a timeout has interrupted."""
    followed: int = 0
    """How many advised commands were run."""
    restarted: int = 0
    """How many keys have started again."""
    lists: list[str] = field(default_factory=list)
    """The lists that functions received before the first rest, in their order."""


class Runtime(Protocol):
    """A local run or a cluster."""

    control: Control
    layout: Layout
    is_local: bool
    has_steps: bool
    """Whether it calls `Trial.after_step`; only then it has `is_confirmed` and `has_calls`."""

    def begin(self, trials: Sequence[Trial]) -> None:
        """Start the trials, and stop their schedules after some periods."""

    def come_to_rest(self, trials: Sequence[Trial]) -> None:
        """Let the trials act until nothing happens any more."""

    def reload(self) -> None:
        """Wait until the workers have the recipes that were applied last."""

    def is_confirmed(self, position: int) -> bool:
        """Return whether all workers have confirmed the cancellations up to a position."""

    def has_calls(self) -> bool:
        """Return whether a worker holds a call, so that it matters how much time passes."""

    def rows(self) -> dict[str, int]:
        """Return `Observed.rows`."""


def refusal_of(error: FlowError) -> str:
    return error.problems[0].message if isinstance(error, RecipeError) else str(error)


def run(runtime: Runtime, flows: Sequence[Flow]) -> list[Outcome]:
    """Run flows that are applied, at the same time."""
    courses = [
        (_DisturbedCourse if flow.disturbances else _Course)(runtime, flow) for flow in flows
    ]
    trials = [course.trial for course in courses]
    runtime.begin(trials)
    runtime.come_to_rest(trials)
    for course in courses:
        with course.noting_errors():
            course.trial.cancel_waiting()
    runtime.come_to_rest(trials)
    for course in courses:
        if not (course.follows_advice or course.restarts_keys):
            course.check_first_rest()
        course.check_guarantees()
    going = [course for course in courses if course.continues]
    if any(course.trial.flow.ending == "unstream" for course in going):
        apply(runtime.control, documents(list(map(repaired, flows)), runtime.layout))
        runtime.reload()
    for position, course in enumerate(going):
        # On daemons, all retries together take longer than an approval waits.
        for retried in going[:position]:
            retried.trial.act()
        with course.noting_errors():
            course.end()
    if going:
        runtime.come_to_rest(trials)
    for course in going:
        course.check_second_rest()
        course.check_guarantees()
    for course in courses:
        with course.noting_errors():
            course.check_sequel()
            course.check_used_key()
        course.outcome.operations = course.trial.operations
    return [course.outcome for course in courses]


def repaired(flow: Flow) -> Flow:
    """Return a flow whose repair may have turned its streams into plain generators."""
    changed = deepcopy(flow)
    for node in changed.nodes.values() if flow.ending == "unstream" else ():
        node.keys.pop("stream", None)
    return changed


class _Course:
    def __init__(self, runtime: Runtime, flow: Flow) -> None:
        self.trial = Trial(runtime.control, flow, runtime.layout)
        self.outcome = Outcome(flow)
        self.continues = False
        self.follows_advice = flow.ending == advice_laws.ENDING
        self.restarts_keys = flow.ending == restart_laws.ENDING
        self._was_interrupted = False
        self._runtime = runtime
        self._state_laws = StateLaws(runtime, self.trial)
        self._limit_laws = LimitLaws(runtime, self.trial)
        self.trial.watchers += [self._state_laws.after_step, self._limit_laws.after_step]
        self._guarantees = GuaranteeLaws(runtime.control, self.trial)
        self._wait_laws = WaitLaws(runtime, self.trial)
        self._keys = RepeatedKeys(self.trial, self.outcome.violations)
        self.trial.watchers += [self._wait_laws.after_step, self._keys.after_step]

    @contextmanager
    def noting_errors(self) -> Iterator[None]:
        try:
            yield
        except FlowError as error:
            law = f"command failed ({type(error).__name__})"
            self.outcome.violations.append(Violation(law, traceback.format_exc(limit=-2)))

    def _observe(self) -> Observed:
        observed = self.trial.observe()
        observed.rows = self._runtime.rows()
        self._was_interrupted |= bool(self.trial.interrupted_calls())
        return observed

    def check_first_rest(self) -> None:
        flow, outcome = self.trial.flow, self.outcome
        self._keys.stop()
        self._first = observed = self._observe()
        sends = flow.sends
        if flow.scheduled:
            sends = sends * len({a.run for a in observed.attempts if a.socket == sends[0].target})
        self._interpreter = Interpreter(
            flow,
            Counter((a.socket, a.input) for a in observed.attempts),
            {(a.socket, a.input) for a in self.trial.ledger.lost()},
            is_real_time=self.trial.is_real_time,
        )
        try:
            if self._was_interrupted:
                self.continues = flow.ending == "retry"
                raise Unspecified(_INTERRUPTED, Cause.CRASH)
            self.trial.refuse_expired_duplicates(observed)
            expected = self._interpreter.run(sends)
        except Unspecified as reason:  # otherwise only after an expiry
            outcome.unspecified = str(reason)
            outcome.violations += self._state_laws.early_ends(observed)
            return
        unordered = {choice.socket for choice in expected.choices}
        unordered |= {socket for socket, _ in expected.possible}
        listed = (a for a in observed.attempts if a.lists and a.socket not in unordered)
        outcome.lists = sorted(f"{attempt.socket} <- {attempt.lists}" for attempt in listed)
        outcome.violations += laws.at_rest(self.trial, expected, observed)
        outcome.violations += KeyLaws(
            self.trial, observed, is_local=self._runtime.is_local, ended=expected.possible
        ).violations()
        self.continues = not outcome.violations and (expected.has_losses or flow.ending == "cancel")
        outcome.violations += CompositionLaws(self.trial, expected, observed).violations()
        outcome.violations += self._state_laws.at_rest(expected, observed)
        outcome.violations += self._limit_laws.at_rest(observed)
        outcome.violations += overlap_laws.violations(self.trial, observed)
        outcome.violations += self._wait_laws.violations
        outcome.violations += self._reported(expected)

    def _reported(self, expected: Expected) -> Iterator[Violation]:
        """Compare all that flowctl reports, for a flow with extensions."""
        trial = self.trial
        if not trial.flow.is_extended or self.outcome.violations:
            return
        found = records.read(self._runtime.control, trial)
        for kind in (RecordLaws, EventLaws, SummaryLaws, MessageLaws):
            yield from kind(trial, expected, found).violations()
        if not trial.is_repaired:
            yield from TimeLaws(trial, expected, found).violations()
            yield from cover_laws.violations(self._runtime.control, trial)

    def check_guarantees(self) -> None:
        """Check the laws that hold whether or not the result is specified."""
        found = self._guarantees.at_rest()
        self.outcome.violations += [item for item in found if item not in self.outcome.violations]

    def check_used_key(self) -> None:
        """It comes last, because a send that is accepted changes the result."""
        if self.outcome.violations or not self._runtime.has_steps:
            return

        self.trial.watchers.clear()
        if send := self._guarantees.send_with_used_key():
            self._runtime.come_to_rest([self.trial])
            self.outcome.violations += self._guarantees.after_used_key(send)

    def check_sequel(self) -> None:
        flow, outcome = self.trial.flow, self.outcome
        if self.follows_advice:
            self.trial.watchers.clear()
            follower = advice_laws.Follower(self._runtime, self.trial)
            outcome.violations += follower.violations()
            self.check_guarantees()
            outcome.followed = follower.followed
        elif self.restarts_keys:
            self.trial.watchers.clear()
            restarts = restart_laws.Restarts(self._runtime, self.trial)
            outcome.violations += restarts.violations()
            self.check_guarantees()
            outcome.restarted = len(restarts.replaced)
        elif flow.is_extended and not (flow.cluster or outcome.violations or outcome.unspecified):
            self.trial.watchers.clear()
            sequels = Sequels(self._runtime, self.trial)
            outcome.violations += sequels.carry_out()
            outcome.violations += sequels.collect()

    def end(self) -> None:
        if self.trial.flow.ending == "cancel":
            self.trial.cancel_runs()
        elif self.trial.flow.ending in ENDINGS:
            self.outcome.violations += Endings(self._runtime.control, self.trial).carry_out()
        else:
            self.trial.repair_and_retry()

    def check_second_rest(self) -> None:
        observed = self._observe()
        if self.trial.flow.ending == "cancel":
            self.outcome.violations += laws.after_cancellation(self.trial, self._first, observed)
            self.outcome.violations += self._state_laws.after_cancellation(observed)
            if self.trial.flow.is_extended:
                self.outcome.violations += refused_letters(self._runtime.control)
            return
        if self.trial.flow.ending == "give up":
            self.outcome.violations += laws.after_giving_up(self._first, observed)
            self.outcome.violations += self._state_laws.early_ends(observed)
            return
        try:
            if self._was_interrupted:
                raise Unspecified(_INTERRUPTED, Cause.CRASH)
            self.trial.refuse_later_expiries(observed)
            expected = self._interpreter.retry()
            found = [
                *laws.at_rest(self.trial, expected, observed),
                *CompositionLaws(self.trial, expected, observed).violations(),
                *self._state_laws.at_rest(expected, observed),
                *self._reported(expected),
            ]
        except Unspecified as reason:
            self.outcome.unspecified = str(reason)
            found = [*laws.nothing_runs_again(observed), *self._state_laws.early_ends(observed)]
        self.outcome.violations += [Violation(f"after retry: {law}", text) for law, text in found]


class _DisturbedCourse(_Course):
    """Cancellations and purges change the result, so the laws of scopes replace the comparison of all calls."""

    def __init__(self, runtime: Runtime, flow: Flow) -> None:
        super().__init__(runtime, flow)
        self._disturbances = Disturbances(runtime, self.trial)
        self._scope_laws = ScopeLaws(runtime, self.trial, self._disturbances)
        self.trial.watchers = [
            self._state_laws.after_step,
            self._disturbances.after_step,
            self._keys.after_step,
        ]

    def _violations(self, observed: Observed) -> Iterator[Violation]:
        yield from self._scope_laws.at_rest(observed, self._state_laws.reports_at_rest())
        yield from self._state_laws.early_ends(observed)
        yield from laws.nothing_runs_again(observed)

    def check_first_rest(self) -> None:
        self._disturbances.stop()
        self._keys.stop()
        self._first = self._observe()
        self.outcome.violations += self._violations(self._first)
        self.outcome.violations += cover_laws.violations(self._runtime.control, self.trial)
        self.continues = not self.outcome.violations

    def end(self) -> None:
        """Purged messages return before the retry, or into runs that are cancelled."""
        if self.trial.flow.ending == "cancel":
            self.trial.cancel_runs()
            self._runtime.come_to_rest([self.trial])  # workers confirm the cancellations
            nodes = self.trial.flow.nodes
            if any(nodes[purge.socket].cleans_up for purge in self._disturbances.purges):
                # The undo retries a handler, and so continues even a cancelled run.
                self.outcome.violations += self._state_laws.early_ends(self._observe())
            self._disturbances.undo_purges()
        else:
            self._disturbances.undo_purges()
            self.trial.repair_and_retry()

    def check_second_rest(self) -> None:
        if self.trial.flow.ending == "cancel":
            super().check_second_rest()
        else:
            found = self._violations(self._observe())
            self.outcome.violations += [
                Violation(f"after retry: {law}", text) for law, text in found
            ]
