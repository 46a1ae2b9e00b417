"""A cancellation or a purge ends its target and nothing else, and the run reports that.

The interpreter computes each run as if nothing had disturbed it. The sockets that do not depend on a target must have
exactly those calls, and the others no calls besides them, unless they are meant to continue without a lost value.
"""

from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING

from flowctl.errors import NotFound
from flowctl.model.states import CallStatus
from flowctl.services.calls import approvals, calls
from tests.simulation import influence
from tests.simulation.disturbances import Cancellation, Disturbances, Purge, Target
from tests.simulation.functions import Attempt, called_at
from tests.simulation.graph import Flow
from tests.simulation.guard_laws import GuardLaws
from tests.simulation.interpreter import Expected, Interpreter
from tests.simulation.laws import Violation, listed
from tests.simulation.options import FUNCTIONS
from tests.simulation.run_views import FIND, Report
from tests.simulation.state_laws import Reports, not_ended
from tests.simulation.trial import Observed, Trial
from tests.simulation.unspecified import Unspecified

if TYPE_CHECKING:
    from tests.simulation.course import Runtime


class ScopeLaws:
    def __init__(self, runtime: Runtime, trial: Trial, disturbances: Disturbances) -> None:
        self._control = runtime.control
        self._trial = trial
        self._flow = trial.flow
        self._cancellations = disturbances.cancellations
        self._purges = disturbances.purges
        self._interpreters: dict[str, Interpreter] = {}
        """Of each run whose result is specified."""

    def at_rest(self, observed: Observed, reports: Reports) -> Iterator[Violation]:
        """The purges are undone when the flow is repaired."""
        for cancellation in self._cancellations:
            yield from self._scope(cancellation, observed)
        for run in self._trial.sends_by_run():
            attempts = [attempt for attempt in observed.attempts if attempt.run == run]
            if not (expected := self._expected(run, attempts, observed)):
                continue
            lost = {target.socket for targets in self._lost(run) for target in targets} - {""}
            repeated = self._behind_repeated_requests(run)
            yield from GuardLaws(self._trial, expected, attempts, repeated).after_losses(lost)
            if not self._is_cancelled(run):
                yield from self._outside(run, expected, attempts)
        for run, own in reports.items():
            yield from self._reported(run, own, observed)

    def _behind_repeated_requests(self, run: str) -> set[str]:
        """Return the sockets that run twice with one input, as a purged approval asks again after the undo."""
        _, purged = self._lost(run)
        restored = purged if self._trial.is_repaired else []
        plugs = (plug for own in restored for plug in self._flow.leaving(own.socket, "request"))
        return influence.behind(self._flow, [plug.target for plug in plugs])

    def _is_cancelled(self, run: str) -> bool:
        return any(item.target == Target(run) for item in self._cancellations)

    def _expected(self, run: str, attempts: list[Attempt], observed: Observed) -> Expected | None:
        """Return the undisturbed state of a run; None if it is unspecified."""
        with suppress(Unspecified):
            if not self._trial.is_repaired:
                self._trial.refuse_expired_duplicates(observed)
                interpreter = Interpreter(
                    self._flow,
                    Counter((a.socket, a.input) for a in attempts),
                    {(a.socket, a.input) for a in self._trial.ledger.lost() if a.run == run},
                )
                expected = interpreter.run([self._trial.sends_by_run()[run]])
                self._interpreters[run] = interpreter
                return expected
            self._trial.refuse_later_expiries(observed)
            if run in self._interpreters:
                return self._interpreters[run].retry()
        return None

    # Within the scope

    def _scope(self, cancellation: Cancellation, observed: Observed) -> Iterator[Violation]:
        """Once `cancel` has returned, or has found that a composition had ended, no step of it starts."""
        target = cancellation.target
        if cancellation.returned_at is None:
            yield Violation("cancellation is not confirmed", target.socket)
            return
        law = "step after its cancellation"
        if cancellation.refusal:
            has_ended = cancellation.refusal == "ended" and self._has_composed(
                target, cancellation.returned_at
            )
            if not has_ended or self._trial.is_repaired or self._purges:
                return
            law = "step of a composition that cannot be cancelled"
        all_attempts = [*observed.attempts, *self._trial.ledger.lost()]
        later = (
            a
            for a in observed.attempts
            if a.run == target.run and called_at(a, all_attempts) > cancellation.returned_at
            if not self._was_in_sent_batch(a, cancellation.returned_at)
        )
        if late := [a for a in later if self._is_within(a.socket, a.call, target)]:
            yield Violation(law, f"{late[0].socket} within {target.socket or 'its run'}")
        for approval in approvals.pending(self._control):
            socket = self._trial.name_of(approval.socket)
            if approval.run_id == target.run and self._is_within(socket, approval.id, target):
                yield Violation(
                    law, f"{socket} within {target.socket or 'its run'} awaits a decision"
                )

    def _was_in_sent_batch(self, attempt: Attempt, moment: float) -> bool:
        """Return whether the batch of a call was on its way to an executor; it runs for the others."""
        records = (
            self._control.store.traffic.calls.find([attempt.call]) if attempt.batch > 1 else []
        )
        return any(call.started_at and call.started_at.timestamp() <= moment for call in records)

    def _has_composed(self, target: Target, moment: float) -> bool:
        """Return whether a call has begun its composition; before, it may be refused as a value in a join."""
        earlier = (
            a for a in self._trial.ledger.read() if a.start < moment and a.call != target.call
        )
        return any(self._is_within(a.socket, a.call, target) for a in earlier)

    def _is_within(self, socket: str, call: str, target: Target) -> bool:
        nodes = self._flow.nodes
        if call == target.call:
            return True
        if nodes[socket].cleans_up and not (target.socket and nodes[target.socket].cleans_up):
            return False
        if not target.socket:
            return True
        is_step = socket in influence.steps_of(self._flow, target.socket)
        is_sent_to = any(plug.on == "send" for plug in self._flow.entering(socket))
        return is_step and not is_sent_to and self._is_step_of(call, target.call)

    def _is_step_of(self, call: str, composition: str) -> bool:
        """Return whether `flowctl trace` shows a call below another, with no plug or join between them."""
        with suppress(NotFound):
            while call and call != composition:
                record = calls.find(self._control, call)
                if record.plug or record.status is CallStatus.JOINED:
                    return False
                call = record.parent
        return call == composition

    # Outside of it

    def _lost(self, run: str) -> tuple[list[Target], list[Target]]:
        """Return the calls of a run that were cancelled, and those that were purged."""
        # A call that has failed while it was being cancelled is not retried either.
        succeeded = {attempt.call for attempt in self._trial.ledger.read() if attempt.succeeded}
        cancelled = [
            item.target
            for item in self._cancellations
            if not item.refusal or (item.refusal == "late" and item.target.call not in succeeded)
        ]
        purged = [target for purge in self._purges for target in purge.targets]
        return [t for t in cancelled if t.run == run], [t for t in purged if t.run == run]

    def _affected(self, targets: list[Target], attempts: list[Attempt]) -> set[str]:
        """Return the sockets whose calls depend on some calls."""
        composed = {a.call for a in attempts if a.succeeded and self._flow.nodes[a.socket].composes}
        # A task has made its sends when a step of its composition has run.
        begun = [t for t in targets if t.call in composed and self._has_composed(t, float("inf"))]
        unsure = [target.socket for target in targets if target not in begun]
        return influence.behind(self._flow, unsure, (target.socket for target in begun))

    def _outside(
        self, run: str, expected: Expected, attempts: list[Attempt]
    ) -> Iterator[Violation]:
        flow = self._flow
        cancelled, purged = self._lost(run)
        unordered = influence.shared_by_runs(flow) if len(self._trial.sends_by_run()) > 1 else set()
        unordered |= {choice.socket for choice in expected.choices}
        adapted = influence.with_other_inputs(flow, self._affected(cancelled + purged, attempts))
        have_returned = self._trial.is_repaired and not self._trial.sends_by_run()[run].expires
        lost = cancelled if have_returned else cancelled + purged
        unknown = unordered | adapted
        if self._trial.is_repaired:  # after a delay in the trash, nobody has time to cancel a call
            overdue = [t.socket for t in purged if flow.nodes[t.socket].cancels == "delayed"]
            unknown |= influence.behind(flow, overdue)
        affected = self._affected(lost, attempts)
        if self._trial.is_repaired and any("broken" in n.failures for n in flow.nodes.values()):
            # These steps first run after the repair, so a rejection can overtake and cancel them.
            postponed = self._affected(purged, attempts)
            affected |= influence.behind(flow, postponed & influence.beside_rejections(flow))
            affected |= influence.behind_failing_commits(flow, postponed)
        found = Counter((a.socket, a.input) for a in attempts if a.succeeded)
        missing = expected.ledger - found
        extra = found - expected.ledger - expected.possible
        if outside := [call for call in missing if call[0] not in affected | unknown]:
            yield Violation("call outside of a scope is lost", listed(outside))
        if added := [call for call in extra if call[0] not in unknown]:
            is_repeat = all(call in expected.ledger for call in added)
            law = "call ran again" if is_repeat else "extra call after a loss"
            yield Violation(law, listed(added))
        for socket, count in Counter(target.socket for target in lost).items():
            others = self._affected(
                [target for target in lost if target.socket != socket], attempts
            )
            is_only_cause = socket not in others | unknown and not _follows_itself(flow, socket)
            own = [call for call in missing.elements() if call[0] == socket]
            if is_only_cause and len(own) > count:
                yield Violation("call outside of a scope is lost", listed(own))
        for purge in () if self._trial.is_repaired else self._purges:
            if purge.socket not in unknown:
                yield from self._only_inputs(run, purge, expected, attempts)

    def _only_inputs(
        self, run: str, purge: Purge, expected: Expected, attempts: list[Attempt]
    ) -> Iterator[Violation]:
        """The calls that a purge took, and those that have started, are not more than the socket has."""
        node = self._flow.nodes[purge.socket]
        is_plain = not any(plug.gather or plug.argument for plug in self._flow.entering(node.name))
        counts = (expected.ledger, expected.possible, expected.failures, expected.possible_failures)
        counts += (expected.spare, expected.caught)
        count = sum(own[entry] for own in counts for entry in own if entry[0] == node.name)
        if is_plain and node.kind in FUNCTIONS and not node.cancels:
            started = {attempt.call for attempt in attempts if attempt.socket == node.name}
            purged = {target.call for target in purge.targets if target.run == run}
            if len(started | purged) > count:
                yield Violation("purge takes what is no input", node.name)

    # What is reported

    def _reported(
        self, run: str, reports: dict[str, Report], observed: Observed
    ) -> Iterator[Violation]:
        flow = self._flow
        _, purged = self._lost(run)
        touched = [target for target in purged if self._is_recorded_loss(target, purged)]
        is_over = self._is_cancelled(run) or self._trial.is_repaired
        if touched and not is_over and not reports[FIND].has_loss:
            yield Violation(
                "purged run reports no loss", f"{touched[0].socket}: {reports[FIND].text}"
            )
        # Only a gather or join can keep a run open at rest: it has values, or it awaits a retry.
        has_collectors = any(plug.gather or plug.argument for plug in flow.plugs)
        may_wait = observed.joins or (has_collectors and reports[FIND].has_loss)
        is_closed = self._is_cancelled(run) and not influence.behind_joins(flow)
        if is_closed or not may_wait:
            yield from not_ended(reports)

    def _is_recorded_loss(self, target: Target, purged: list[Target]) -> bool:
        """Return whether a purge has taken all messages of a call, and its end gets a record."""
        is_sent_twice = self._trial.sends_by_run()[target.run].form == "twice"
        copies = 2 if is_sent_twice and target.call == target.run else 1
        has_all = purged.count(target) >= copies and not target.may_be_duplicate
        is_caught = target.socket in influence.guarded(self._flow)
        has_run = target.call in self._trial.runs_despite_purge()
        return has_all and not (is_caught or target.is_absence or has_run)


def _follows_itself(flow: Flow, socket: str) -> bool:
    """Return whether the loss of one call of a socket can end others of it: in a loop, or in a composition."""
    nodes = flow.nodes.values()
    is_step = any(socket in node.called for node in nodes)
    return is_step or socket in influence.behind(flow, (p.target for p in flow.leaving(socket)))
