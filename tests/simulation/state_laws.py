"""The reported state of each run agrees with the ledger.

At drawn steps, a user looks at one run in one view. A report that it has ended is a claim about the future, which the
ledger refutes if a function of the run starts later. At rest, the user looks at all runs in all views.
"""

from collections.abc import Iterator
from random import Random
from typing import TYPE_CHECKING, NamedTuple

from flowctl.model.states import CallStatus
from tests.simulation.compositions import Composition, Entry, Failed
from tests.simulation.functions import Attempt, called_at
from tests.simulation.graph import HOME, Node
from tests.simulation.influence import behind_joins, unrepairable
from tests.simulation.interpreter import Expected
from tests.simulation.laws import Violation
from tests.simulation.run_views import FIND, RESULT, VIEWS, WAIT, Report, RunViews
from tests.simulation.trial import Observed, Trial

if TYPE_CHECKING:
    from tests.simulation.course import Runtime

_WAITS = (5.0,)
"""Seconds for which a user waits while all workers pause."""
_IN_THE_LEDGER = {"DrawnError", "StepError"}
Reports = dict[str, dict[str, Report]]
"""By run and view."""


class _Claim(NamedTuple):
    at: float
    text: str


class StateLaws:
    def __init__(self, runtime: Runtime, trial: Trial) -> None:
        self._runtime = runtime
        self._trial = trial
        self._flow = trial.flow
        self._random = Random(f"looks/{trial.flow.seed}")
        self._views: dict[str, RunViews] = {}
        self._claims: dict[tuple[str, str], _Claim] = {}
        """The first report that a run has ended, by run and view."""

    def _can_follow(self) -> bool:
        """Return whether the first call of each run gets a record; the manual promises nothing else."""
        entries = (self._flow.nodes[send.target] for send in self._flow.sends)
        return self._runtime.has_steps and all(node.records_all for node in entries)

    def _views_of(self, run: str) -> RunViews:
        if run not in self._views:
            entry = self._flow.nodes[self._trial.sends_by_run()[run].target]
            address = "" if entry.kind == "program" else self._trial.address(entry.name)
            self._views[run] = RunViews(self._runtime.control, run, address)
        return self._views[run]

    def after_step(self) -> bool:
        runtime = self._runtime
        # The workers of a local run record no call before its end, and hold no message for the broker.
        share = (0.0 if runtime.has_calls() else 0.4) if runtime.is_local else 0.1
        is_drawn = self._random.random() < share and self._can_follow()
        if is_drawn and (runs := list(self._trial.sends_by_run())):
            run = self._random.choice(runs)
            view = self._random.choice(VIEWS)
            if (run, view) not in self._claims:
                now = runtime.control.clock.now().timestamp()
                report = self._views_of(run).report(view, () if runtime.has_calls() else _WAITS)
                if report.has_ended:
                    self._claims[run, view] = _Claim(now, report.text)
        return False

    def reports_at_rest(self) -> Reports:
        """Return nothing if the runs cannot be followed."""
        if self._trial.has_forgotten_records or not self._can_follow():
            return {}
        return {
            run: {view: self._views_of(run).report(view) for view in VIEWS}
            for run in self._trial.sends_by_run()
        }

    def _runs_despite_purge(self, run: str, claim: _Claim, attempts: list[Attempt]) -> bool:
        """Return whether a purge took one message of a call, while another was in a worker."""
        if run in self._trial.runs_despite_purge().values():
            return True

        send = self._trial.sends_by_run()[run]
        has_purge = any(name == "purge" for _, name in self._flow.disturbances)
        starts = [attempt.start for attempt in attempts if attempt.call == run]
        if send.form != "twice" or not has_purge or not starts:
            return False

        # The record changes only when the worker reports the call, a moment after its start.
        lead = min(starts) - claim.at
        waits_for_rate = lead > 0 and "rate" in self._flow.nodes[send.target].keys
        return abs(lead) < self._trial.slack or waits_for_rate

    def early_ends(self, observed: Observed) -> list[Violation]:
        """Check the claims so far, and forget them: the user may now retry."""
        found = []
        all_attempts = [*observed.attempts, *self._trial.ledger.lost()]
        for (run, view), claim in self._claims.items():
            own = [attempt for attempt in observed.attempts if attempt.run == run]
            if self._runs_despite_purge(run, claim, own):
                continue

            # Without a record, the duplicate of a finished call runs after a crash; see guarantees.md.
            untracked = {
                a.call
                for a in self._trial.ledger.lost()
                if a.end <= claim.at and not self._flow.nodes[a.socket].records_all
            }
            later = (a for a in own if a.start > claim.at and a.call not in untracked)
            late = [a for a in later if called_at(a, all_attempts) > claim.at]
            done = {a.call for a in own if a.succeeded and a.start <= claim.at}
            if new := [attempt for attempt in late if attempt.call not in done]:
                detail = f'{new[0].socket} ran after {view} had reported "{claim.text}"'
                found.append(Violation("run is reported as ended too early", detail))
            elif late:
                found.append(Violation("call ran again", late[0].socket))
        self._claims.clear()
        while self._trial.forgotten_runs:
            run, at, has_open_record = self._trial.forgotten_runs.pop()
            if late := [a for a in observed.attempts if a.run == run and a.start > at]:
                detail = f"{late[0].socket} ran later; {'a' if has_open_record else 'no'} call was open on record"
                found.append(Violation("gc deletes the first call of an open run", detail))
        return found

    def at_rest(self, expected: Expected, observed: Observed) -> Iterator[Violation]:
        """Compare the reports with the ledger and the interpreter."""
        yield from self.early_ends(observed)
        reports = self.reports_at_rest()
        for run, own in reports.items():
            if not (expected.may_wait or expected.keeps_absences):
                yield from not_ended(own)
            yield from self._failure(run, own, expected, observed)
            if own[RESULT].has_ended and self._flow.records_all:
                yield from self._result(run, expected, observed)
        if reports and expected.must_wait and all(own[WAIT].has_ended for own in reports.values()):
            yield Violation(
                "waiting run is reported as ended", ", ".join(sorted(expected.must_wait))
            )
        is_shown = any(own[FIND].has_failure for own in reports.values())
        recorded = [name for name, _ in expected.failures]
        recorded += [own.node.name for own in expected.compositions if _fails_itself(own)]
        if reports and recorded and not self._trial.is_repaired and not is_shown:
            yield Violation("failure is not reported", f"{min(recorded)} in {FIND}")

    def after_cancellation(self, observed: Observed) -> Iterator[Violation]:
        """All runs were cancelled."""
        yield from self.early_ends(observed)
        for own in self.reports_at_rest().values():
            yield from not_ended(own)

    def _failure(
        self, run: str, reports: dict[str, Report], expected: Expected, observed: Observed
    ) -> Iterator[Violation]:
        """A failure is reported if and only if there is one, and it can be retried."""
        kinds = (*expected.failures, *expected.possible_failures, *expected.reported_failures)
        uncaught = {name for name, _ in (*expected.failures, *expected.possible_failures)}
        unguarded = [a for a in _failed(observed.attempts) if not _is_guarded(a, expected)]
        failed = [a for a in _failed(observed.attempts) if a in unguarded or a.socket in uncaught]
        own = [attempt for attempt in failed if attempt.run == run]
        recorded = [a.socket for a in own if a in unguarded]
        for view in (WAIT, FIND):
            report = reports[view]
            if recorded and report.has_failure is False:
                yield Violation(
                    "failure is not reported", f"{recorded[0]} in {view}: {report.text}"
                )
            # `find` includes the runs in which a join continues this one.
            may_have_failed = failed if view == FIND and behind_joins(self._flow) else own
            has_others = any(kind not in _IN_THE_LEDGER for _, kind in kinds)
            has_others |= any(own.has_own_failure for own in expected.compositions)
            if report.has_failure and not (may_have_failed or has_others):
                yield Violation("false failure is reported", f"{view}: {report.text}")
        ended = _ended_for_good(expected)
        retriable = {a.socket for a in own if (a.socket, a.input) not in ended}
        repairable = retriable.intersection(recorded) - unrepairable(self._flow)
        awaits_repair = repairable and not self._trial.is_repaired
        if awaits_repair and all(call.run_id != run for call in self._trial.retriable()):
            yield Violation("failed run cannot continue", min(repairable))

    def _result(self, run: str, expected: Expected, observed: Observed) -> Iterator[Violation]:
        """`run_result` returns the value of a task that has had one call, and else raises."""
        shared = behind_joins(self._flow) if len(self._trial.sends_by_run()) > 1 else set()
        tasks = [n for n in self._flow.nodes.values() if _is_task(n) and n.name not in shared]
        if not tasks:
            return
        node = self._random.choice(tasks)
        attempts = [a for a in observed.attempts if (a.run, a.socket) == (run, node.name)]
        # The function of an interrupted step may still return, but its result is dropped.
        dropped = {c.id for c in self._trial.calls_with(CallStatus.CANCELLED) if c.is_caught}
        succeeded = [a for a in attempts if a.succeeded and a.call not in dropped]
        found = self._views_of(run).result(self._trial.address(node.name))
        # Without a result, it is that of the call that ran instead of a debounced one, or of what followed it.
        later = set() if succeeded or node.composes else self._successor_runs(run)
        instead = (a for a in observed.attempts if a.run in later and a.socket == node.name)
        of_successors = {a.outputs[0] for a in instead if a.succeeded}
        # The ledger does not show how a composition has ended, nor in which run a join continues this one.
        if node.composes or (shared and not attempts):
            allowed = of_successors | {text for name, text in expected.results if name == node.name}
        elif later:
            allowed = of_successors
        else:
            is_whole = all(_is_guarded(attempt, expected) for attempt in _failed(attempts))
            allowed = {succeeded[0].outputs[0]} if len(succeeded) == 1 and is_whole else set()
        may_raise = len(succeeded) != 1 or expected.has_losses or not allowed
        if found not in allowed and not (found is None and may_raise):
            yield Violation(
                "wrong result of a run", f"{node.name}: {found} instead of {sorted(allowed)}"
            )

    def _successor_runs(self, run: str) -> set[str]:
        """Return the runs of the calls that ran instead of its debounced ones, and theirs."""
        superseded = [
            call for call in self._trial.calls_with(CallStatus.SUPERSEDED) if call.failure
        ]
        runs = [run]
        for earlier in runs:  # it grows during the iteration
            ids = [call.failure.call_id for call in superseded if call.run_id == earlier]
            runs += {
                call.run_id for call in self._runtime.control.store.traffic.calls.find(ids)
            } - set(runs)
        return set(runs[1:])


def not_ended(reports: dict[str, Report]) -> Iterator[Violation]:
    """The reports are of a run that has nothing left."""
    for view, report in reports.items():
        if not report.has_ended:
            yield Violation("ended run is reported as open", f"{view}: {report.text}")


def _is_guarded(attempt: Attempt, expected: Expected) -> bool:
    return (attempt.socket, attempt.input) in expected.guarded


def _ended_for_good(expected: Expected) -> set[Entry]:
    """Return the steps of the compositions that a final failure has ended; none of them is retried."""
    return {
        step.entry
        for composition in expected.compositions
        if isinstance(composition.outcome, Failed) and composition.outcome.is_final
        for step in composition.steps.values()
    }


def _fails_itself(composition: Composition) -> bool:
    """Return whether a composition has failed although each of its failed steps was caught or dropped."""
    outcome = composition.outcome
    steps = outcome.steps if isinstance(outcome, Failed) else ()
    is_own = steps and all(step.is_caught or step.failure == "deadline" for step in steps)
    return bool(is_own)


def _is_task(node: Node) -> bool:
    return node.kind == "task" and node.network == HOME and node.role != "reraises"


def _failed(attempts: list[Attempt]) -> list[Attempt]:
    """Return the failed attempts that no successful one has followed."""
    last = {(attempt.run, attempt.socket, attempt.input): attempt for attempt in attempts}
    return [attempt for attempt in last.values() if not attempt.succeeded]
