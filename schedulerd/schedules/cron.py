"""Fires schedules: each due time of a schedule once, across leaders and restarts.

The database records what fired: each due time is written together with its message and the new
position of its schedule in one transaction, checked against the leader's term. The message is
published from the outbox. Due times that wait, for the previous run or to be caught up, are
recorded without a message. After what is due, the leader records the outcomes of runs
(`open_runs.py`), and fills the free places of backfills (`backfills.py`).

The leader reads only the schedules that are due, and keeps only the waiting due times in memory.
"""

import logging
from collections import defaultdict
from collections.abc import Collection, Iterator
from datetime import datetime, timedelta
from itertools import islice
from math import inf
from typing import NamedTuple

from flowctl.base import failpoints
from flowctl.errors import InvalidInput
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.reports import Fire
from flowctl.model.cluster.schedule_steps import ScheduleStep
from flowctl.model.networks.schedule import Overlap
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning import socket_state
from flowctl.planning.schedule import AT_ONCE, TOLERANCE
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import CachedFlows, FlowCache
from schedulerd.queues.outbox import publish
from schedulerd.schedules.backfills import Releases
from schedulerd.schedules.declared import DeclaredSchedules
from schedulerd.schedules.dependents import Dependents
from schedulerd.schedules.open_runs import OpenDueRuns
from schedulerd.schedules.overlap import ScheduledRuns
from schedulerd.schedules.steps import plan_hold, plan_step, skipped

log = logging.getLogger(__name__)

SHORTEST, LONGEST = 0.01, 5.0
"""Bounds of the seconds between checks. A check also finds new run-time schedules."""
BATCH = 500
"""The due run-time schedules in one transaction, which delays the renewal of the lease."""
LONGEST_PLANNING = 0.5
"""Seconds after which a batch ends early; counting the due times of a long outage is slow."""
SET_BACK = timedelta(hours=3)
"""A clock that is set back by more was wrong, as for cron(8).

Schedules continue from the new time.
"""


class _Waiting(NamedTuple):
    """The due times of one schedule that are still to be sent, oldest first."""

    socket: QueueName
    fires: list[Fire]


class _Backlog(NamedTuple):
    """A series of batches, each of which has left due schedules for the next."""

    began_at: datetime
    continued_at: datetime


class Cron:
    """The schedules of all networks, in one term; they are known by their `fire_name`."""

    def __init__(self, control: Control, flow_cache: FlowCache, term: int) -> None:
        self._control = control
        self._schedules = control.store.schedules
        self._flow_cache = flow_cache
        self._term = term
        self._revision = -1
        self._declared = DeclaredSchedules(control, term)
        self._served: set[QueueName] = set()
        """The sockets whose processors are requested to run."""
        self._waiting: dict[QueueName, _Waiting] = {}
        self._runs = ScheduledRuns(control)
        self._open = OpenDueRuns(control)
        self._dependents = Dependents(control, term)
        self._releases = Releases(control, term, self._dependents)
        self._next_check: datetime | None = None
        self._backlog: _Backlog | None = None
        self._latest: datetime | None = None
        """The latest time of the clock since the positions of the schedules were checked."""

    def fire(self, now: datetime) -> int:
        """Fire a batch of what is due at `now` (the database's time) and return the number.

        Raises:
            Conflict: another scheduler leads.
        """
        backlog = self._backlog
        self._backlog = None
        is_continued = backlog and timedelta() <= now - backlog.continued_at < TOLERANCE
        queued_at = backlog.began_at if backlog and is_continued else now

        model = self._flow_cache.fresh()
        if model.revision != self._revision:
            self._follow(model, now)

        if self._latest is None or self._latest - now > SET_BACK:
            self._schedules.set_back(now + SET_BACK, now)
            self._latest = now
        self._latest = max(self._latest, now)

        self.check_runs(self._control.clock.monotonic())
        try:
            chosen = self._read_batch(now)
            calls = self._advance(chosen, now, queued_at) if chosen else 0
            if chosen:  # such as a run-time schedule that was resumed
                self._releases.note_change()
            calls += self._continue_records(now)
        except BaseException:
            # Only the database knows what was written.
            self._revision = -1
            self._runs = ScheduledRuns(self._control)
            raise

        if chosen and self.seconds_to_due_time(now) <= 0:
            self._backlog = _Backlog(queued_at, now)
        return calls

    def _continue_records(self, now: datetime) -> int:
        """Record the outcomes of ended runs, start what has waited for them, and count that."""
        if self._next_check or self._declared.has_any:
            self._open.look_for_new()
        if self._open.is_due:
            self._dependents.note_ended(self._open.check())
            # The retention may have recorded further outcomes.
            self._dependents.check_again(is_last=self._open.check_at == inf)
            self._releases.note_change()

        started = self._dependents.run(self._served, now)
        started += self._releases.run(self._served, now)
        if started:
            self._open.expect()
        return started

    def rest(self, now: datetime) -> float:
        """Return the seconds until the next due time or check of a run, as far as it is known."""
        waits = [LONGEST, self.seconds_to_due_time(now)]
        waits.append(self._open.check_at - self._control.clock.monotonic())
        if self._runs.holding:
            waits.append(self._runs.check_at - self._control.clock.monotonic())
        is_ready = self.can_release or any(self._ready())
        return SHORTEST if is_ready else max(min(waits), SHORTEST)

    def seconds_to_due_time(self, now: datetime) -> float:
        """Return the seconds until the next due time of any schedule; infinity if there is none."""
        return (self._next_check - now).total_seconds() if self._next_check else inf

    @property
    def can_release(self) -> bool:
        """Whether a further call of `fire` may start a dependent period, or one of a backfill."""
        return self._releases.is_due or self._dependents.is_due

    def check_runs(self, moment: float = inf) -> None:
        """Find out which awaited runs have ended, if that check is due at a monotonic time."""
        if self._runs.holding and self._runs.check_at <= moment:
            self._runs.check()
        if moment == inf:
            self._open.hurry()

    def _ready(self) -> Iterator[QueueName]:
        """Yield the schedules that can send a waiting due time, as far as it is known."""
        for name, waiting in self._waiting.items():
            if name not in self._runs.holding and waiting.socket in self._served:
                yield name

    def _read_batch(self, now: datetime) -> Collection[StoredSchedule]:
        """Return the schedules to handle now; a declared one never waits for run-time ones."""
        self._next_check = self._schedules.next_check()
        chosen = self._read_ready()
        if self.seconds_to_due_time(now) <= 0:
            chosen += self._schedules.due_declared(now) + self._schedules.due_keyed(now, BATCH)
        chosen.sort(key=lambda stored: bool(stored.key))
        return {stored.fire_name: stored for stored in chosen}.values()

    def _read_ready(self) -> list[StoredSchedule]:
        names = list(islice(self._ready(), BATCH))
        ready = self._schedules.named(names) if names else {}
        for deleted in set(names) - ready.keys():
            del self._waiting[deleted]
        return list(ready.values())

    def _advance(
        self, chosen: Collection[StoredSchedule], now: datetime, queued_at: datetime
    ) -> int:
        """Handle the due times of these schedules, and return the number of calls."""
        exclusive = {
            stored.fire_name
            for stored in chosen
            if stored.schedule.overlap is not Overlap.ALLOW and stored.socket in self._served
        }
        busy = self._runs.find_busy(exclusive, now)

        planned: list[ScheduleStep] = []
        left: dict[QueueName, list[Fire]] = {}
        size = 0
        clock = self._control.clock
        deadline = clock.monotonic() + LONGEST_PLANNING
        for stored in chosen:
            name = stored.fire_name
            busy_run = busy[name][0] if name in busy else ""
            step, left[name] = self._plan(stored, busy_run, now, queued_at)
            planned.append(step)
            size += len(step.fires)
            if size >= AT_ONCE or clock.monotonic() >= deadline:
                break  # the others are still due at the next check

        steps, messages = self._schedules.advance(planned, term=self._term)
        calls = 0
        for step in steps:
            name = step.stored.fire_name
            started: list[str] = [fire.call_id for fire, sent in step.fires if sent]
            calls += len(started)
            for fire in (fire for fire, _ in step.fires if fire.is_blocked):
                self._dependents.expect(name, fire.due_at)
            holding = busy.get(name, started) if name in exclusive else []
            self._note_waiting(step.stored, left[name], holding)

        self._next_check = self._schedules.next_check()
        if any(step.fires for step in steps):
            failpoints.reach("scheduler.fired")
        if calls:
            self._open.expect()
        if messages:
            publish(self._control, messages)
        return calls

    def _plan(
        self, stored: StoredSchedule, busy_run: str, now: datetime, queued_at: datetime
    ) -> tuple[ScheduleStep, list[Fire]]:
        """Return the step for a schedule, and the due times that wait afterwards."""
        waiting = self._waiting.get(stored.fire_name)
        fires = waiting.fires if waiting else []
        if stored.socket not in self._served:
            return plan_hold(stored, fires)
        try:
            return plan_step(stored, fires, busy_run, now, queued_at)
        except (InvalidInput, ArithmeticError, ValueError, OSError) as error:
            # For example, only the host of its program knows the time zone. Like a held schedule,
            # it is tried again after the next change of the desired state.
            log.error("cannot read the schedule %s: %s", stored.address, error)
            return plan_hold(stored, [])

    def _note_waiting(self, stored: StoredSchedule, fires: list[Fire], holding: list[str]) -> None:
        name = stored.fire_name
        self._waiting.pop(name, None)
        self._runs.holding.pop(name, None)
        if fires:
            self._waiting[name] = _Waiting(stored.socket, fires)
        if fires and holding:
            self._runs.holding[name] = holding

    def _follow(self, model: CachedFlows, now: datetime) -> None:
        """Take over a change of the desired state, or of a backfill."""
        if self._declared.copy(model.sockets, now):
            self._latest = None

        processors = {
            (processor.network, processor.name): processor for processor in model.processors
        }
        self._served = {
            socket.queue
            for socket in model.sockets
            if (owner := processors.get((socket.network, socket.processor)))
            if socket_state.should_run(owner, socket.name)
        }

        for socket in self._served.intersection(self._schedules.held_sockets()):
            self._schedules.release(socket)

        self._read_waiting({socket.queue for socket in model.sockets})
        self._open.expect()
        self._open.hurry()
        self._releases.expect()
        self._dependents.follow(model.sockets)
        self._revision = model.revision

    def _read_waiting(self, sockets: Collection[QueueName]) -> None:
        """Read the waiting due times; skip those of a socket that no longer has a schedule."""
        scheduling = self._control.store.scheduling
        by_name = defaultdict[QueueName, list[Fire]](list)
        for fire in scheduling.waiting_fires():
            by_name[fire.socket].append(fire)

        present = self._schedules.named(by_name, with_payload=False) if by_name else {}
        for name in by_name.keys() - present.keys():
            if name in sockets:  # those of a removed socket stay, because `undo` can return it
                scheduling.fire(skipped(by_name[name], "the schedule was removed"), term=self._term)

        self._waiting = {
            name: _Waiting(stored.socket, by_name[name]) for name, stored in present.items()
        }
        self._runs.holding = {
            name: runs
            for name, runs in self._runs.holding.items()
            if name in present and present[name].schedule.overlap is not Overlap.ALLOW
        }
