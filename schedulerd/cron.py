"""Fires schedules: each due time of a socket once, across leaders and restarts.

The database records what fired: each due time is written together with its message in one
transaction, checked against the leader's term. The message is published from the outbox.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta

from msgspec import structs

from flowctl import failpoints
from flowctl.errors import InvalidInput
from flowctl.model.flow import Socket
from flowctl.model.ids import CallId, RunId, fire_call_id
from flowctl.model.messages import Message, Outgoing
from flowctl.model.naming import socket_queue
from flowctl.model.reports import Fire
from flowctl.model.schedule import Schedule
from flowctl.planning.health import should_run
from flowctl.planning.schedule import AT_ONCE, MissedTimes, missed_times, next_due, times_to_fire
from flowctl.services.control import Control
from schedulerd.flow_cache import CachedFlows, FlowCache
from schedulerd.outbox import publish

log = logging.getLogger(__name__)

SHORTEST, LONGEST = 0.01, 5.0
"""Bounds of the seconds between checks; the time of the database is read at least that often."""
RECORD_MISSED_AFTER = timedelta(seconds=5)
"""Skipped runs are recorded if the oldest was due more than this many seconds ago."""
SET_BACK = timedelta(hours=3)
"""A clock that is set back by more was wrong, as for cron(8): schedules continue from the new time."""


@dataclass(slots=True)
class _ScheduleState:
    """A schedule, and the time after which its due times still have to be fired."""

    schedule: Schedule
    after: datetime
    next_at: datetime | None


class Cron:
    """The schedules of all networks, in one term."""

    def __init__(self, control: Control, flow_cache: FlowCache, term: int) -> None:
        self._control = control
        self._flow_cache = flow_cache
        self._term = term
        self._revision = -1
        self._known: dict[str, _ScheduleState] = {}
        self._active: dict[str, _ScheduleState] = {}

    def fire(self, now: datetime) -> int:
        """Fire what is due at `now` (the database's time) and return the number.

        Raises:
            Conflict: another scheduler leads.
        """
        model = self._flow_cache.fresh()
        if model.revision != self._revision:
            self._follow(model)
        for watched in self._active.values():
            if watched.after - now > SET_BACK:
                watched.after, watched.next_at = now, next_due(watched.schedule, now)
        due = {
            name: watched
            for name, watched in self._active.items()
            if watched.next_at is not None and watched.next_at <= now
        }
        if not due:
            return 0
        fired = 0
        decided = {name: _decide(name, watched, now) for name, watched in due.items()}
        self._send([fire for fires in decided.values() for fire in fires])
        for name, fires in decided.items():
            _advance(due[name], [fire.due_at for fire, _ in fires], now)
            fired += len([outgoing for _, outgoing in fires if outgoing])
        return fired

    def rest(self, now: datetime) -> float:
        """Return the seconds until the next due time, as far as it is known."""
        due = [watched.next_at for watched in self._active.values() if watched.next_at is not None]
        return min(max((min(due) - now).total_seconds(), SHORTEST), LONGEST) if due else LONGEST

    def _send(self, fires: Sequence[tuple[Fire, Outgoing | None]]) -> None:
        if not fires:
            return
        written = self._control.store.scheduling.fire(fires, term=self._term)
        failpoints.reach("scheduler.fired")
        # A message written by an earlier leader may be in transit: only the outbox knows.
        if written == len(fires):
            publish(self._control, [outgoing for _, outgoing in fires if outgoing])

    def _follow(self, model: CachedFlows) -> None:
        """Update the schedules; unchanged ones keep their state."""
        processors = {
            (processor.network, processor.name): processor for processor in model.processors
        }
        known: dict[str, _ScheduleState] = {}
        active: dict[str, _ScheduleState] = {}
        for socket in model.sockets:
            schedule = socket.spec.schedule
            if schedule is None or schedule.paused:
                continue
            name = socket_queue(socket.network, socket.processor, socket.spec.name)
            watched = self._watched(name, socket, schedule)
            if watched is None:
                continue
            known[name] = watched
            owner = processors.get((socket.network, socket.processor))
            if owner is not None and should_run(owner):
                active[name] = watched
        self._known, self._active, self._revision = known, active, model.revision

    def _watched(self, name: str, socket: Socket, schedule: Schedule) -> _ScheduleState | None:
        known = self._known.get(name)
        if known is not None and known.schedule == schedule:
            return known
        if known is not None and schedule.has_times_of(known.schedule):
            after = known.after
        else:
            # Not from now: a time may have been due between the change and this check.
            last = self._control.store.scheduling.last_fire(name)
            after = max(last, socket.timed_at) if last else socket.timed_at
        try:
            return _ScheduleState(schedule, after, next_due(schedule, after))
        except InvalidInput as error:
            log.error("invalid schedule of %s: %s", name, error)
            return None


def _decide(
    name: str, watched: _ScheduleState, now: datetime
) -> list[tuple[Fire, Outgoing | None]]:
    """Return the due times to fire now, and the skipped ones, which have no message."""
    schedule = watched.schedule
    owing = times_to_fire(schedule, watched.after, now)
    left_out = missed_times(schedule, watched.after, now, owing)
    fires: list[tuple[Fire, Outgoing | None]] = [_fire(name, schedule, due) for due in owing]
    if left_out is None:
        return fires
    if not fires:
        fires = [(Fire(socket=name, due_at=left_out.last, call_id=CallId("")), None)]
    # A schedule that is faster than this scheduler skips times at every check.
    if now - left_out.first > RECORD_MISSED_AFTER:
        fire, outgoing = fires[0]
        fires[0] = structs.replace(fire, missed=_sentence(left_out, schedule)), outgoing
    return fires


def _sentence(left_out: MissedTimes, schedule: Schedule) -> str:
    first, last = (f"{moment:%Y-%m-%dT%H:%M:%SZ}" for moment in (left_out.first, left_out.last))
    if left_out.count == 1:
        times = f"the time {first}"
    else:
        more = "at least " if left_out.count >= AT_ONCE else ""
        times = f"{more}{left_out.count} times from {first} to {last}"
    return f"not run: {times} (catchup: {schedule.catchup})"


def _fire(name: str, schedule: Schedule, due: datetime) -> tuple[Fire, Outgoing]:
    call_id = fire_call_id(name, due.isoformat())
    message = Message(
        id=call_id, run_id=RunId(call_id), body=schedule.payload.encode(), sent_at=due
    )
    return Fire(socket=name, due_at=due, call_id=call_id), Outgoing(queue=name, message=message)


def _advance(watched: _ScheduleState, moments: Sequence[datetime], now: datetime) -> None:
    if moments:
        watched.after = moments[-1]
    # A long list of missed times is fired in parts.
    since = watched.after if len(moments) >= AT_ONCE else now
    watched.next_at = next_due(watched.schedule, watched.after, since=since)
