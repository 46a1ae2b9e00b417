"""Starts the periods of tasks with `after`, when the periods that they need are good.

A due period waits as a `blocked` record. It is looked at when it is written, when a period that it
needs becomes good, and after a change of the desired state. A past period without a
record starts too, when the last period that it needs becomes good.
"""

import logging
from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from itertools import islice

from msgspec.structs import replace

from flowctl.base import failpoints
from flowctl.errors import InvalidInput, NotFound, Refused, TooLarge
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.due_records import BY_SEND, Backfill, DueOutcome, DueRecord
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.period_graph import PeriodGraph
from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import Overlap
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning import periods
from flowctl.planning.due_runs import first_run
from flowctl.services.calls import period_inputs, run_states
from flowctl.services.control import Control
from schedulerd.queues.outbox import publish

log = logging.getLogger(__name__)

_MOST_HANDLED = 100
"""The periods of one pass, which delays the present due times."""
_CHECK_ALL_AFTER = 60.0

type _Key = tuple[QueueName, datetime]


class Dependents:
    """The periods that may be able to start, in one term."""

    def __init__(self, control: Control, term: int) -> None:
        self._control = control
        self._term = term
        self._graph = PeriodGraph({})
        self._sockets: dict[QueueName, Socket] = {}
        self._checked_at = 0.0
        self._candidates: dict[_Key, str] = {}
        """Each with the backfill that has run what it needs, if any."""
        self._overlapping: dict[_Key, str] = {}
        """Those that could start, but wait for the end of another run of their task."""

    @property
    def is_due(self) -> bool:
        """Whether `run` has something to look at."""
        return bool(self._candidates)

    def follow(self, sockets: Sequence[Socket]) -> None:
        """Take over a change of the desired state."""
        self._graph = PeriodGraph.of_sockets(sockets)
        self._sockets = {one.queue: one for one in sockets if one.queue in self._graph.schedules}
        self._expect_all()

    def check_again(self, *, is_last: bool) -> None:
        """Look at all blocked periods now and then while runs are open, and after the last one.

        The retention also records outcomes, and reports them to nobody.
        """
        if is_last or self._control.clock.monotonic() >= self._checked_at + _CHECK_ALL_AFTER:
            self._expect_all()

    def _expect_all(self) -> None:
        self._checked_at = self._control.clock.monotonic()
        if self._graph.schedules:
            for record in self._control.store.due_records.blocked():
                self.expect(record.socket, record.due_at)

    def expect(self, task: QueueName, key: datetime) -> None:
        """Look at a period that has become due."""
        self._candidates.setdefault((task, key), "")

    def note_ended(self, records: Iterable[DueRecord]) -> None:
        """Look at the periods that need those of these records that are good."""
        for record in records:
            self._candidates |= self._overlapping
            self._overlapping = {}
            if record.outcome is DueOutcome.GOOD and record.socket in self._graph.dependents:
                with _logged(record.socket):
                    self._expect_after(record)

    def _expect_after(self, record: DueRecord) -> None:
        schedules = self._graph.schedules
        period = periods.period_of(schedules[record.socket], record.due_at)
        if period is None:
            return

        backfill_id = "" if record.backfill_id == BY_SEND else record.backfill_id
        for task in self._graph.dependents[record.socket]:
            for needing in period_inputs.related(period, schedules[task]):
                self._candidates[task, needing.key] = backfill_id

    def run(self, served: Collection[QueueName], now: datetime) -> int:
        """Start the periods that can, and return their number.

        Raises:
            Conflict: another scheduler leads.
        """
        chosen = list(islice(self._candidates.items(), _MOST_HANDLED))
        if not chosen:
            return 0

        schedules = self._control.store.schedules.named({task for (task, _), _ in chosen})
        started = 0
        for (task, key), backfill_id in chosen:
            if task in served and task in schedules and task in self._sockets:
                with _logged(task):
                    started += self._start(schedules[task], key, backfill_id, now)
            del self._candidates[task, key]
        return started

    def _start(self, stored: StoredSchedule, key: datetime, cause: str, now: datetime) -> bool:
        store = self._control.store
        task = stored.fire_name
        period = periods.period_of(stored.schedule, key)
        old = store.due_records.get(task, key)
        if period is None or not self._is_required(stored, period, old, cause, now):
            return False
        if not period_inputs.read(self._control, self._graph, task, period).are_good:
            return False

        is_exclusive = stored.schedule.overlap is not Overlap.ALLOW
        if is_exclusive and run_states.holding_schedule(self._control, task):
            self._overlapping[task, key] = cause
            return False

        record, messages = self.run_of(stored, key, old.backfill_id if old else cause, now)
        if record.outcome is DueOutcome.BLOCKED:
            return False
        if not store.due_records.start(record, messages, replaces=old, term=self._term):
            return False
        if messages:
            failpoints.reach("scheduler.fired")
            publish(self._control, messages)
        return True

    def _is_required(
        self,
        stored: StoredSchedule,
        period: Period,
        old: DueRecord | None,
        cause: str,
        now: datetime,
    ) -> bool:
        schedule = stored.schedule
        if old is not None:
            is_held = schedule.paused and not old.backfill_id
            return old.outcome is DueOutcome.BLOCKED and not is_held

        if schedule.paused or periods.due_of(schedule, period) > now:
            return False
        if not any(periods.periods_between(schedule, period.start, period.start)):
            return False
        # A backfill of this task releases it, a few at once.
        backfills = self._control.store.backfills.find(stored.fire_name) if cause else []
        return not any(one.origin == cause.partition(".")[0] for one in backfills)

    def run_of(
        self, stored: StoredSchedule, key: datetime, backfill_id: str, now: datetime
    ) -> tuple[DueRecord, list[Outgoing]]:
        """Return the record and the message of a period; without its inputs, it is blocked."""
        task = stored.fire_name
        record, _ = first_run(stored, key, now, backfill_id=backfill_id)
        unsent = replace(record, outcome=DueOutcome.BLOCKED, run_id="", sent_at=None)
        period = periods.period_of(stored.schedule, key)
        if period is None or task not in self._sockets:
            return unsent, []

        needs = period_inputs.read(self._control, self._graph, task, period, results=True)
        if not needs.are_good:
            return unsent, []

        # Workers report the parameters of a function without a change of the revision.
        known = self._sockets[task]
        socket = self._control.store.flows.socket(known.name, known.network)
        try:
            value = period_inputs.input_of(self._control, self._graph, socket, period, needs)
        except (Refused, TooLarge) as error:
            reason = f"{error.message}; {error.remedy}"
            return replace(unsent, outcome=DueOutcome.FAILED, reason=reason, ended_at=now), []

        record, message = first_run(stored, key, now, backfill_id=backfill_id, value=value)
        return replace(record, upstream=needs.runs), [message]

    def must_wait(
        self,
        backfill: Backfill,
        key: datetime,
        old: DueRecord | None,
        others: Mapping[QueueName, tuple[Sequence[datetime], int]],
    ) -> bool:
        """Return whether the period of a dependent backfill may yet become outdated.

        `others` has the ascending periods and the position of the other backfills of its request.
        """
        if old and old.outcome in (DueOutcome.RUNNING, DueOutcome.WAITING):
            return True

        def is_to_come(record: DueRecord) -> bool:
            times, released = others.get(record.socket, ((), 0))
            position = bisect_left(times, record.due_at, released)
            is_unreleased = position < len(times) and times[position] == record.due_at
            return is_unreleased or record.outcome is DueOutcome.RUNNING

        return any(map(is_to_come, self._needs(backfill.socket, key).records))

    def can_renew(self, record: DueRecord) -> bool:
        """Return whether a period that a record needs has run since, and all are good."""
        return self._needs(record.socket, record.due_at).renew(record)

    def _needs(self, task: QueueName, key: datetime) -> period_inputs.Needs:
        schedule = self._graph.schedules.get(task)
        if period := periods.period_of(schedule, key) if schedule else None:
            return period_inputs.read(self._control, self._graph, task, period)
        return period_inputs.Needs(task, [], [])


@contextmanager
def _logged(task: QueueName) -> Iterator[None]:
    """Keep the other schedules running if a task was just removed, or its time zone is unknown."""
    try:
        yield
    except (InvalidInput, NotFound) as error:
        log.error("cannot start the periods that concern %s: %s", task, error)
