"""What is known about the periods of a task: their records, and what follows from `after`."""

from collections.abc import Iterable
from datetime import datetime

from msgspec import Struct

from flowctl.model.cluster.due_records import DueOutcome, DueRecord, StepOutcome
from flowctl.model.networks.schedule import PeriodSize

OUTDATED, QUEUED = "outdated", "queued"
"""The states of a period beside the values of `DueOutcome`."""


class PeriodState(Struct, frozen=True, kw_only=True):
    """One period, or one due time of a schedule without periods."""

    label: str
    """Such as `2026-12-29`."""
    start: datetime
    """In the time zone of its schedule."""
    record: DueRecord
    """Without a stored record, its outcome is `missing`."""
    is_queued: bool = False
    """A backfill will run it."""
    is_outdated: bool = False
    """It is good, but a period that it needs has run again since, or is outdated itself."""
    is_late: bool = False
    """It is not good, and its `ready_by` has passed."""
    reason: str = ""
    """Why it is not good, or why it is outdated."""

    @property
    def state(self) -> str:
        """Its outcome, or `outdated`, or `queued` if a backfill will replace a lacking result."""
        if self.is_outdated:
            return OUTDATED
        outcome = self.record.outcome
        return QUEUED if self.is_queued and outcome.needs_run else outcome.value

    @property
    def is_good(self) -> bool:
        """Whether its latest run has succeeded; it may be outdated."""
        return self.record.outcome is DueOutcome.GOOD

    @property
    def steps(self) -> tuple[StepOutcome, ...]:
        """The tasks that its latest run has called."""
        return self.record.steps

    @property
    def work_seconds(self) -> float | None:
        """The time for which the functions of its run have run, without any waiting."""
        return sum(step.seconds for step in self.steps) if self.steps else None


class Dependent(Struct, frozen=True, kw_only=True):
    """A task that runs after that of a grid."""

    task: str
    columns: list[list[PeriodState]]
    """For each period of the grid, the complete periods of this task that need it."""

    @property
    def periods(self) -> list[PeriodState]:
        """The same periods, each once."""
        return list({state.label: state for column in self.columns for state in column}.values())


class PeriodGrid(Struct, frozen=True, kw_only=True):
    """Consecutive periods of a task, oldest first."""

    task: str
    """Its short name."""
    address: str
    socket: str
    size: PeriodSize | None
    timezone: str
    periods: list[PeriodState]
    dependents: list[Dependent] = []


def rebuilt_since(record: DueRecord, needed: Iterable[DueRecord]) -> list[DueRecord]:
    """Return the needed records whose latest runs the run of a record has not used."""
    used_runs = {run.run_id for run in record.upstream}
    used_periods = {run.due_at for run in record.upstream}

    def is_newer(other: DueRecord) -> bool:
        # A run from before its task had `after` has used nothing.
        is_later = bool(other.sent_at and record.sent_at and other.sent_at > record.sent_at)
        return other.due_at in used_periods or is_later

    return [other for other in needed if other.run_id not in used_runs and is_newer(other)]
