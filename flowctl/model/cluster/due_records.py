"""The lasting record of each due time or period of a schedule, and requests for backfills."""

from collections.abc import Sequence
from datetime import datetime
from enum import StrEnum
from itertools import takewhile

from msgspec import Struct
from msgspec.structs import replace

from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.networks.stored_schedules import StoredSchedule

BY_SEND = "send"
"""The `backfill_id` of a period that a send has started; `overlap` does not count it either."""
MOST_SKIPS_RECORDED = 100
"""The due times that get a record when `catchup` skips many at once; the others are missing."""


class DueOutcome(StrEnum):
    """What has become of a due time."""

    MISSING = "missing"  # it has no record
    SKIPPED = "skipped"  # by `catchup`, `overlap` or a pause
    WAITING = "waiting"  # for the previous run of its schedule
    BLOCKED = "blocked"  # until the periods of `after` are good
    RUNNING = "running"
    GOOD = "good"
    FAILED = "failed"
    CANCELLED = "cancelled"  # also if its failure was given up
    UNKNOWN = "unknown"  # it was sent, and its calls were deleted before the outcome was recorded

    @property
    def is_open(self) -> bool:
        """Whether it runs, or will run without a further request."""
        return self in (DueOutcome.WAITING, DueOutcome.BLOCKED, DueOutcome.RUNNING)

    @property
    def needs_run(self) -> bool:
        """Whether a backfill runs it."""
        return not self.is_open and self not in (DueOutcome.GOOD, DueOutcome.UNKNOWN)


class StepOutcome(Struct, frozen=True, kw_only=True):
    """The calls of one task in the run of a due time."""

    socket: str
    """Such as `tasks.clean`; with `NETWORK/` before it in another network."""
    outcome: DueOutcome
    """The worst among the calls: good, failed, cancelled or running."""
    calls: int = 1
    seconds: float = 0.0
    """The time for which their functions ran, without waiting."""
    run_id: str = ""
    """The earlier run that has these calls, if the latest one began at a later step."""


class UpstreamRun(Struct, frozen=True, kw_only=True):
    """A run whose result a period has received by `after`."""

    socket: QueueName
    due_at: datetime
    run_id: str


class DueRecord(Struct, frozen=True, kw_only=True):
    """The latest run of a due time or period. It outlives the records of the calls."""

    socket: QueueName
    """The `fire_name` of its schedule."""
    due_at: datetime
    """The due time; for a period, its `key`."""
    period: str = ""
    """The `label` of its period."""
    outcome: DueOutcome = DueOutcome.RUNNING
    reason: str = ""
    """Why it is not good."""
    run_id: str = ""
    backfill_id: str = ""
    """The backfill that has released it; it stays when that request has ended."""
    sent_at: datetime | None = None
    ended_at: datetime | None = None
    version: int = 0
    """The version of the network whose code ran the first call; 0 if unknown."""
    result: Value | None = None
    """That of a good period; read only on request."""
    tag_digests: tuple[str, ...] = ()
    """Those of the tags whose deletion erases the result and the reason; only written."""
    steps: tuple[StepOutcome, ...] = ()
    """In the order in which they began; written when the run ends."""
    upstream: tuple[UpstreamRun, ...] = ()

    def run_of_step(self, socket: str) -> str:
        """Return the run in which a step has last run."""
        return (
            next((step.run_id for step in self.steps if step.socket == socket), "") or self.run_id
        )

    def steps_before(self, socket: str) -> tuple[StepOutcome, ...]:
        """Return the steps that a run keeps if it begins at a step."""
        earlier = takewhile(lambda step: step.socket != socket, self.steps)
        return tuple(replace(step, run_id=step.run_id or self.run_id) for step in earlier)


Release = tuple[DueRecord, Sequence[Outgoing], DueRecord | None]
"""A new record, the first messages of its run, and the record that it replaces."""


class Backfill(Struct, frozen=True, kw_only=True):
    """A request to run past due times; it is deleted when they and their dependents have ended."""

    id: str
    socket: QueueName
    """The `fire_name` of its schedule."""
    period: str = ""
    """The `period` that the schedule had at the request."""
    total: int
    """The number of its due times, which `Backfills.times` returns."""
    released: int = 0
    """The number of those that the scheduler has handled, from the first."""
    at_once: int
    paused: bool = False
    again: bool = False
    """It also runs due times that are good or unknown."""
    from_step: str = ""
    requested_at: datetime
    resumed_at: datetime
    """When it was last requested or resumed; a later pause of its schedule holds it."""

    @property
    def origin(self) -> str:
        """The ID of the backfill that a user has requested; that of a dependent task extends it."""
        return self.id.partition(".")[0]

    @property
    def is_dependent(self) -> bool:
        """Whether it follows the backfill of a task that its own task needs."""
        return self.id != self.origin

    def is_held(self, stored: StoredSchedule) -> bool:
        """Return whether its own pause or that of its schedule stops its releases."""
        return self.paused or (stored.schedule.paused and self.resumed_at < stored.timed_at)
