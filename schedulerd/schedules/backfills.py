"""Releases the due times of backfills, a few at once.

Each release writes the records, their messages and the position of the backfill in one transaction,
so another leader continues where this one has stopped. The places in use are counted from the
records.
"""

import logging
from collections.abc import Collection, Sequence
from contextlib import suppress
from datetime import datetime, timedelta
from functools import partial

from msgspec.structs import replace

from flowctl.base import failpoints
from flowctl.errors import InvalidInput
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.due_records import Backfill, DueOutcome, DueRecord, Release
from flowctl.model.networks.schedule import Overlap
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning.backfill_margins import margin_of
from flowctl.planning.due_runs import first_run
from flowctl.services.calls import due_outcomes, run_states
from flowctl.services.control import Control
from schedulerd.queues.outbox import publish
from schedulerd.schedules.dependents import Dependents

log = logging.getLogger(__name__)

_MOST_HANDLED = 200
"""The due times of one backfill in a transaction, which delays the present due times."""
_MEASURED = 5
"""The recent runs of a backfill whose durations predict that of the next one."""


class Releases:
    """The backfills of all schedules, in one term."""

    def __init__(self, control: Control, term: int, dependents: Dependents) -> None:
        self._dependents = dependents
        self._control = control
        self._term = term
        self._times: dict[str, Sequence[datetime]] = {}
        """The due times of the backfills that this leader has served, by their IDs."""
        self._has_any = False
        self.is_due = False
        """Whether a place may be free."""

    def expect(self) -> None:
        """Note that a backfill may have been requested or changed."""
        self._has_any = self.is_due = True

    def note_change(self) -> None:
        """Note that a run may have ended, or that a schedule may have been resumed."""
        self.is_due = self._has_any

    def run(self, served: Collection[QueueName], now: datetime) -> int:
        """Fill the free places, and return the number of new records.

        Raises:
            Conflict: another scheduler leads.
        """
        if not self.is_due:
            return 0

        store = self._control.store
        backfills = store.backfills.find()
        schedules = store.schedules.named({backfill.socket for backfill in backfills})
        self._has_any = bool(backfills)
        self._times = {one.id: self._times[one.id] for one in backfills if one.id in self._times}
        self.is_due = False

        released = 0
        ended: set[str] = set()
        for backfill in backfills:
            stored = schedules.get(backfill.socket)
            if stored is None or (stored.schedule.period or "") != backfill.period:
                store.backfills.finish([backfill.id])  # its due times no longer exist
                continue

            free = backfill.at_once - (running := store.due_records.count_running(backfill.id))
            if backfill.released >= backfill.total:
                if not running:
                    ended.add(backfill.id)
            elif free > 0 and stored.socket in served and self._may_release(backfill, stored, now):
                released += self._release(backfill, stored, free, now)

        # Users reach the backfills of dependent tasks through the one that they have requested.
        if ended := ended - {one.origin for one in backfills if one.id not in ended}:
            store.backfills.finish(ended)
        return released

    def _may_release(self, backfill: Backfill, stored: StoredSchedule, now: datetime) -> bool:
        """Return whether further runs leave room for the regular runs of their schedule."""
        if backfill.is_held(stored):
            return False

        margin = self._margin(backfill, stored)
        if stored.check_at and timedelta() < stored.check_at - now < margin:
            return False

        is_exclusive = stored.schedule.overlap is not Overlap.ALLOW
        if is_exclusive or timedelta() <= now - stored.handled_until < margin:
            return not run_states.holding_schedule(self._control, stored.fire_name)
        return True

    def _margin(self, backfill: Backfill, stored: StoredSchedule) -> timedelta:
        end = backfill.released
        latest = self._times_of(backfill)[max(0, end - backfill.at_once - _MEASURED) : end]
        if not latest or stored.check_at is None:
            return timedelta()

        # The due times of a backfill may be far apart, with many other records between them.
        get = partial(self._control.store.due_records.get, backfill.socket)
        records = filter(None, map(get, latest[:_MEASURED]))
        own = [record for record in records if record.backfill_id == backfill.id]
        with suppress(InvalidInput):  # `_release` reports it
            return margin_of(own, stored.schedule, stored.check_at)
        return timedelta()

    def _release(self, backfill: Backfill, stored: StoredSchedule, free: int, now: datetime) -> int:
        store = self._control.store
        try:
            runs, position = self._next_runs(backfill, stored, free, now)
        except InvalidInput as error:  # such as a time zone that this host does not know
            log.error("cannot backfill the schedule %s: %s", stored.address, error)
            return 0

        if position == backfill.released:
            return 0
        started = store.backfills.release(backfill, position, runs, term=self._term)
        messages = [message for _, sent, _ in started or () for message in sent]
        # Due times that were passed over, or are blocked, have taken no place.
        self.is_due |= len(messages) < free
        if messages:
            failpoints.reach("scheduler.fired")
            publish(self._control, messages)
        return len(started or ())

    def _next_runs(
        self, backfill: Backfill, stored: StoredSchedule, free: int, now: datetime
    ) -> tuple[list[Release], int]:
        """Return runs for the free places, and the position of the backfill after them."""
        is_dependent = backfill.is_dependent
        others = self._unreleased(backfill) if is_dependent else {}

        runs: list[Release] = []
        position = backfill.released
        for due in self._times_of(backfill)[position : position + _MOST_HANDLED]:
            if len(runs) == free:
                break
            old = self._control.store.due_records.get(backfill.socket, due)
            if is_dependent and self._dependents.must_wait(backfill, due, old, others):
                break
            position += 1
            if self._is_needed(backfill, old):
                runs.append(self._run_of(backfill, stored, due, old, now))
        return runs, position

    def _times_of(self, backfill: Backfill) -> Sequence[datetime]:
        if backfill.id not in self._times:
            self._times[backfill.id] = self._control.store.backfills.times(backfill.id)
        return self._times[backfill.id]

    def _unreleased(self, dependent: Backfill) -> dict[QueueName, tuple[Sequence[datetime], int]]:
        """Return the due times and the position of the other backfills of the same request."""
        return {
            other.socket: (self._times_of(other), other.released)
            for other in self._control.store.backfills.find()
            if other.origin == dependent.origin and other.id != dependent.id
        }

    def _is_needed(self, backfill: Backfill, old: DueRecord | None) -> bool:
        """Return whether a due time is still to run; something else may have run it meanwhile."""
        if old is None:
            return True
        if old.outcome.is_open:
            return False

        if old.outcome is DueOutcome.GOOD and self._dependents.can_renew(old):
            return True
        if backfill.again and old.outcome is DueOutcome.GOOD:
            return old.sent_at is None or old.sent_at <= backfill.requested_at
        if not old.outcome.needs_run:
            return backfill.again

        # A message of its run may have returned from the trash.
        [present] = due_outcomes.with_outcomes(self._control, [old])
        return present.outcome.needs_run or (backfill.again and not present.outcome.is_open)

    def _run_of(
        self,
        backfill: Backfill,
        stored: StoredSchedule,
        due: datetime,
        old: DueRecord | None,
        now: datetime,
    ) -> Release:
        if stored.schedule.after:
            record, messages = self._dependents.run_of(stored, due, backfill.id, now)
        else:
            record, message = first_run(stored, due, now, backfill_id=backfill.id)
            messages = [message]

        if backfill.from_step and old and messages:
            resumes = f"{old.run_of_step(backfill.from_step)} {backfill.from_step}"
            messages = [
                replace(one, message=replace(one.message, resumes=resumes)) for one in messages
            ]
            # Its steps get the inputs of the former run, which are as outdated as they were.
            kept = old.steps_before(backfill.from_step)
            record = replace(record, upstream=old.upstream, steps=kept)
        return record, messages, old
