"""Reads the states of periods with their reasons, for the grid, `why`, alerts and tests."""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from datetime import datetime

from msgspec.structs import replace

from flowctl.base.text.formatting import first_of
from flowctl.errors import StateDenied
from flowctl.model.addresses import QueueName, reference_to, short_name_of
from flowctl.model.cluster.due_records import DueOutcome, DueRecord
from flowctl.model.cluster.period_states import PeriodState, rebuilt_since
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.period_graph import PeriodGraph, task_name
from flowctl.model.networks.period_needs import ready_time
from flowctl.model.networks.periods import Period
from flowctl.model.states import CallStatus
from flowctl.planning import periods, socket_state
from flowctl.services.calls import due_outcomes, period_inputs
from flowctl.services.control import Control

_MOST_EXPLAINED = 20
"""The running periods of one read whose calls are searched for a reason."""


class PeriodReader:
    """Reads at one moment; it keeps what several periods need."""

    def __init__(self, control: Control, sockets: Sequence[Socket], now: datetime) -> None:
        self._control = control
        self._now = now
        self.sockets = {socket.queue: socket for socket in sockets}
        self.graph = PeriodGraph.of_sockets(sockets)
        self._has_circle = bool(self.graph.circle())
        self._obstacles: dict[QueueName, str] = {}
        self._known = defaultdict[QueueName, dict[datetime, PeriodState]](dict)
        """The states that were read, by the starts of their periods."""

    def states(self, task: QueueName, selected: Sequence[Period]) -> list[PeriodState]:
        """Return the states of some ascending periods of a task."""
        records = period_inputs.records_of(self._control, task, selected)
        records = self.with_details(task, records)
        states = self._states(task, selected, records)
        return [self._explained(task, *pair) for pair in zip(selected, states, strict=True)]

    def with_details(self, task: QueueName, records: Sequence[DueRecord]) -> list[DueRecord]:
        """Return ascending records with their reasons, and running ones with their steps so far."""
        if not records:
            return []
        store = self._control.store
        reasons: dict[datetime, str] = {}
        with suppress(StateDenied):  # an account whose payloads are hidden
            reasons = store.due_records.reasons(task, records[0].due_at, records[-1].due_at)

        derived = due_outcomes.derive(self._control, [one for one in records if one.run_id])
        by_key = {record.due_at: record for record in derived}
        running = [one for one in derived if one.outcome is DueOutcome.RUNNING]
        reasons |= {one.due_at: self._wait_of(one) for one in running[-_MOST_EXPLAINED:]}

        present = (by_key.get(record.due_at, record) for record in records)
        return [replace(one, reason=one.reason or reasons.get(one.due_at, "")) for one in present]

    def _states(
        self, task: QueueName, selected: Sequence[Period], records: Sequence[DueRecord]
    ) -> list[PeriodState]:
        """Return states with what follows from `after`."""
        queued = self._control.store.backfills.unreleased(task)
        states = []
        for period, record, needed in zip(
            selected, records, self._needed(task, selected), strict=True
        ):
            needs = period_inputs.Needs(
                task, [[one.record for one in needed]], self.graph.unknown(task)
            )
            is_good = record.outcome is DueOutcome.GOOD
            change = _describe_change(task, record, needed) if is_good else ""
            is_unstarted = record.outcome in (DueOutcome.BLOCKED, DueOutcome.MISSING)
            states.append(
                PeriodState(
                    label=period.label,
                    start=period.start.astimezone(period.zone),
                    record=record,
                    is_queued=record.due_at in queued,
                    is_outdated=bool(change),
                    reason=change or (needs.reason if is_unstarted else record.reason),
                )
            )
        self._known[task].update(zip((period.start for period in selected), states, strict=True))
        return states

    def _needed(self, task: QueueName, selected: Sequence[Period]) -> list[list[PeriodState]]:
        """Return the states that each period needs, with one read for each task."""
        needed: list[list[PeriodState]] = [[] for _ in selected]
        for other in () if self._has_circle else filter(None, self.graph.upstream[task]):
            groups = [period_inputs.related(one, self.graph.schedules[other]) for one in selected]
            known = self._known[other]
            unread = {one.start: one for group in groups for one in group if one.start not in known}
            periods_read = list(unread.values())
            records = period_inputs.records_of(self._control, other, periods_read)
            self._states(other, periods_read, records)
            for states, group in zip(needed, groups, strict=True):
                states += (known[one.start] for one in group)
        return needed

    def _explained(self, task: QueueName, period: Period, state: PeriodState) -> PeriodState:
        if state.is_good:
            return state
        ready_at = ready_time(self.graph.schedules[task], period)
        is_late = (
            ready_at is not None and ready_at <= self._now and self._is_owed(task, period, state)
        )
        reason = state.reason or self._why_unstarted(task, period, state)
        return replace(state, is_late=is_late, reason=reason)

    def _is_owed(self, task: QueueName, period: Period, state: PeriodState) -> bool:
        """Return whether a period has an outcome, or was to be ready since its schedule began."""
        ready_at = ready_time(self.graph.schedules[task], period)
        outcome = state.record.outcome
        if outcome is not DueOutcome.MISSING:
            return outcome is not DueOutcome.UNKNOWN
        return ready_at is not None and ready_at >= self.sockets[task].timed_at

    def _why_unstarted(self, task: QueueName, period: Period, state: PeriodState) -> str:
        outcome = state.record.outcome
        if state.is_queued and outcome.needs_run:
            return "a backfill will run it"
        if outcome is DueOutcome.WAITING:
            return "the previous run has not ended"
        is_unstarted = outcome in (DueOutcome.MISSING, DueOutcome.BLOCKED)
        return self._why_never_run(task, period, outcome) if is_unstarted else ""

    def _why_never_run(self, task: QueueName, period: Period, outcome: DueOutcome) -> str:
        schedule = self.graph.schedules[task]
        due = periods.due_of(schedule, period)
        if due > self._now:
            return f"not due before {due.astimezone(period.zone):%Y-%m-%d %H:%M}"
        if outcome is DueOutcome.MISSING and due < self.sockets[task].timed_at:
            return "never run: it was due before the schedule began, or during a pause"
        if schedule.paused:
            return "never run: the schedule is paused"
        return f"never run: {self._obstacle(task) or 'the scheduler has not started it'}"

    def _wait_of(self, record: DueRecord) -> str:
        """Return what a running period waits for, if that is known."""
        calls = self._control.store.traffic.calls
        for call in calls.with_status(record.run_id, [CallStatus.RETRYING]):
            if call.failure:
                return f"waits at {short_name_of(call.socket)}: {call.failure.message}"

        at = [
            short_name_of(reference_to(s.socket))
            for s in record.steps
            if s.outcome is DueOutcome.RUNNING
        ]
        obstacle = self._obstacle(record.socket)
        return obstacle or (f"at {at[-1]}" if at else "its next call is queued")

    def _obstacle(self, task: QueueName) -> str:
        """Return why a task does not run its calls; empty if it does."""
        if task not in self._obstacles and (socket := self.sockets.get(task)):
            processor = self._control.store.flows.processor(socket.processor, socket.network)
            obstacle = socket_state.main_obstacle(processor, socket.name)
            self._obstacles[task] = obstacle.finding.text if obstacle else ""
        return self._obstacles.get(task, "")


def _describe_change(task: QueueName, record: DueRecord, needed: Sequence[PeriodState]) -> str:
    """Return why a good period is outdated; empty if it is not."""
    rebuilt = rebuilt_since(record, (state.record for state in needed))
    changed = rebuilt or [state.record for state in needed if state.is_outdated]
    names = first_of([f"{task_name(one.socket, task)} {one.period}" for one in changed])
    return names and f"{names} {'ran again' if rebuilt else 'outdated'}"
