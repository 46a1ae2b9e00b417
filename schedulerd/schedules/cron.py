"""Fires schedules: each due time of a socket once, across leaders and restarts.

The database records what fired: each due time is written together with its message in one
transaction, checked against the leader's term. The message is published from the outbox.
Due times that wait, for the previous run or as part of a backfill, are recorded without a message.

`catchup` first decides which of the due times since the last check run at all (`_decide`).
`overlap` then decides whether these are sent, wait or are skipped while an earlier run has not
ended (`_plan`).
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from math import inf

from msgspec.structs import replace

from flowctl.base import failpoints
from flowctl.errors import InvalidInput
from flowctl.model.addresses import QueueName, socket_queue
from flowctl.model.calls.messages import Message, Outgoing, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.cluster.reports import Fire
from flowctl.model.ids import CallId, fire_call_id
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.schedule import Catchup, Overlap, Schedule
from flowctl.planning import socket_state
from flowctl.planning.overlap import decide_overlap
from flowctl.planning.schedule import (
    AT_ONCE,
    MissedTimes,
    due_text,
    missed_times,
    next_due,
    times_to_fire,
    zone_of,
)
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import CachedFlows, FlowCache
from schedulerd.queues.outbox import publish
from schedulerd.schedules.overlap import ScheduledRuns

log = logging.getLogger(__name__)

SHORTEST, LONGEST = 0.01, 5.0
"""Bounds of the seconds between checks; the time of the database is read at least that often."""
RECORD_MISSED_AFTER = timedelta(seconds=5)
"""Skipped runs are recorded if the oldest was due more than this many seconds ago."""
_Fired = tuple[Fire, Outgoing | None]
"""A due time to record, and its message if it runs now."""
SET_BACK = timedelta(hours=3)
"""A clock that is set back by more was wrong, as for cron(8).

Schedules continue from the new time.
"""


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
        self._known: dict[QueueName, _ScheduleState] = {}
        self._active: dict[QueueName, _ScheduleState] = {}
        """Those of the known schedules that are not paused, and whose sockets are to run."""
        self._sockets: dict[QueueName, Socket] = {}
        self._served: set[QueueName] = set()
        """The sockets whose processors are requested to run."""
        self._waiting: dict[QueueName, list[Fire]] = {}
        self._runs: dict[QueueName, ScheduledRuns] = {}
        """The runs of each schedule that allows no overlap."""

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
                watched.next_at = next_due(watched.schedule, now)
                watched.after = now
        due = {
            name: watched
            for name, watched in self._active.items()
            if watched.next_at is not None and watched.next_at <= now
        }
        self.check_runs(self._control.clock.monotonic())
        decided = {name: _decide(name, watched, now) for name, watched in due.items()}
        ready = {name for name in self._waiting if self._may_start(name)}
        plans = {name: self._plan(name, decided.get(name, []), now) for name in {*due, *ready}}
        fires = [fired for planned, _ in plans.values() for fired in planned]
        try:
            self._send(fires)
        except BaseException:
            # Only the database knows what was written.
            self._revision = -1
            self._runs = {}
            raise
        for name, (planned, waiting) in plans.items():
            self._waiting[name] = waiting
            if runs_of_schedule := self._runs.get(name):
                runs_of_schedule.holding += [fire.call_id for fire, sent in planned if sent]
        self._waiting = {name: waiting for name, waiting in self._waiting.items() if waiting}
        for name, handled in decided.items():
            _advance(due[name], [fire.due_at for fire, _ in handled], now)
        return len([outgoing for _, outgoing in fires if outgoing])

    def rest(self, now: datetime) -> float:
        """Return the seconds until the next due time or check of a run, as far as it is known."""
        moment = self._control.clock.monotonic()
        waits = [self.seconds_to_due_time(now)]
        waits += [runs.check_at - moment for runs in self._awaited_runs()]
        waits += [0.0 for name in self._waiting if self._may_start(name)]
        return max(min([*waits, LONGEST]), SHORTEST)

    def seconds_to_due_time(self, now: datetime) -> float:
        """Return the seconds until the next due time of any schedule; infinity if there is none."""
        times = (state.next_at for state in self._active.values() if state.next_at)
        return min(((time - now).total_seconds() for time in times), default=inf)

    def check_runs(self, moment: float = inf) -> None:
        """Find out which awaited runs have ended, of those due for a check at a monotonic time."""
        for runs in self._awaited_runs():
            if runs.check_at <= moment:
                runs.check()

    def _awaited_runs(self) -> list[ScheduledRuns]:
        """Return the runs for whose end due times wait."""
        of_waiting = (self._runs.get(name) for name in self._waiting)
        return [runs for runs in of_waiting if runs and runs.holding]

    def _may_start(self, name: QueueName) -> bool:
        """Return whether a waiting due time of a socket can be sent, as far as it is known."""
        is_free = name not in self._runs or not self._runs[name].holding
        return is_free and name in self._served and bool(self._waiting[name])

    def _busy_run(self, name: QueueName, now: datetime) -> str:
        """Return the ID of a run with which the next one would overlap, if that is not allowed."""
        if not _is_exclusive(self._sockets[name]):
            return ""
        if name not in self._runs:
            self._runs[name] = ScheduledRuns(self._control, name)
        return self._runs[name].find_busy(now)

    def _plan(
        self, name: QueueName, decided: Sequence[tuple[Fire, bool]], now: datetime
    ) -> tuple[list[_Fired], list[Fire]]:
        """Return what to record for the new and the waiting due times of a socket.

        The second value has the due times that wait afterwards.
        """
        schedule = self._sockets[name].spec.schedule
        assert schedule is not None
        busy = self._busy_run(name, now)
        waiting = self._waiting.get(name, [])
        known = {fire.due_at for fire in waiting}
        new = [(fire, is_due) for fire, is_due in decided if fire.due_at not in known]
        due = [fire for fire, is_due in new if is_due]
        send, wait, skip = decide_overlap(schedule.overlap, [*waiting, *due], is_busy=bool(busy))
        cause = f"run {busy} has not ended" if busy else "an earlier time runs first"
        wait = [fire if fire.waiting_since else replace(fire, waiting_since=now) for fire in wait]
        planned: list[_Fired] = [
            *((fire, None) for fire, is_due in new if not is_due),
            *((fire, None) for fire in wait if fire.due_at not in known),
            *_skip(skip, f"overlap: {schedule.overlap}; {cause}"),
            *(_with_message(fire, schedule, now) for fire in send),
        ]
        return planned, [replace(fire, missed="") for fire in wait]

    def _send(self, fires: Sequence[_Fired]) -> None:
        if not fires:
            return
        written = self._control.store.scheduling.fire(fires, term=self._term)
        failpoints.reach("scheduler.fired")
        # A message written by an earlier leader may be in transit: only the outbox knows.
        if written == len(fires) and (messages := [outgoing for _, outgoing in fires if outgoing]):
            publish(self._control, messages)

    def _follow(self, model: CachedFlows) -> None:
        """Update the schedules; unchanged ones keep their state."""
        processors = {
            (processor.network, processor.name): processor for processor in model.processors
        }
        known: dict[QueueName, _ScheduleState] = {}
        sockets: dict[QueueName, Socket] = {
            socket_queue(socket.network, socket.processor, socket.spec.name): socket
            for socket in model.sockets
        }
        served: set[QueueName] = set()
        for name, socket in sockets.items():
            schedule = socket.spec.schedule
            if schedule is None or not (watched := self._schedule_state(name, socket, schedule)):
                continue
            known[name] = watched
            owner = processors.get((socket.network, socket.processor))
            if owner is not None and socket_state.should_run(owner, socket.name):
                served.add(name)
        active = {name: known[name] for name in served if not known[name].schedule.paused}
        self._known = known
        self._active = active
        self._sockets = sockets
        self._served = served
        self._runs = {
            name: runs for name, runs in self._runs.items() if _is_exclusive(sockets.get(name))
        }
        self._waiting = {}
        for fire in self._control.store.scheduling.waiting_fires():
            self._waiting.setdefault(fire.socket, []).append(fire)
        self._drop_paused()
        self._revision = model.revision

    def _drop_paused(self) -> None:
        """Skip what waited when its schedule was paused or removed; a later backfill still runs."""
        for name in self._waiting.keys() & self._sockets.keys():
            socket = self._sockets[name]
            fires = self._waiting[name]
            schedule = socket.spec.schedule
            if schedule is not None and not schedule.paused:
                continue
            dropped = [fire for fire in fires if not _outlasts_pause(fire, socket)]
            reason = f"the schedule was {'paused' if schedule else 'removed'}"
            self._send(_skip(dropped, reason))
            self._waiting[name] = [fire for fire in fires if _outlasts_pause(fire, socket)]

    def _schedule_state(
        self, name: QueueName, socket: Socket, schedule: Schedule
    ) -> _ScheduleState | None:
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
            zone_of(schedule)
            return _ScheduleState(schedule, after, next_due(schedule, after))
        except InvalidInput as error:
            log.error("invalid schedule of %s: %s", name, error)
            return None


def _is_exclusive(socket: Socket | None) -> bool:
    schedule = socket.spec.schedule if socket else None
    return schedule is not None and schedule.overlap is not Overlap.ALLOW


def _outlasts_pause(fire: Fire, socket: Socket) -> bool:
    """Return whether a backfill was requested while the schedule was paused already."""
    is_later = fire.waiting_since is not None and fire.waiting_since >= socket.timed_at
    return socket.spec.schedule is not None and fire.backfill and is_later


def _decide(name: QueueName, watched: _ScheduleState, now: datetime) -> list[tuple[Fire, bool]]:
    """Return the due times to handle now, and whether `catchup` lets each of them run."""
    schedule = watched.schedule
    due_times = times_to_fire(schedule, watched.after, now)
    left_out = missed_times(schedule, watched.after, now, due_times)
    # What `catchup: all` makes up for must not be skipped as an overlap.
    is_late = (
        schedule.catchup is Catchup.ALL
        and bool(due_times)
        and now - due_times[0] > RECORD_MISSED_AFTER
    )
    fires = [
        (Fire(socket=name, due_at=due, call_id=CallId(""), backfill=is_late), True)
        for due in due_times
    ]
    if left_out is None:
        return fires
    if not fires:
        fires = [(Fire(socket=name, due_at=left_out.last, call_id=CallId("")), False)]
    # A schedule that is faster than this scheduler skips times at every check.
    if now - left_out.first > RECORD_MISSED_AFTER:
        fire, is_due = fires[0]
        missed = _sentence(left_out, f"catchup: {schedule.catchup}")
        fires[0] = replace(fire, missed=missed), is_due
    return fires


def _sentence(left_out: MissedTimes, reason: str) -> str:
    first, last = (f"{moment:%Y-%m-%dT%H:%M:%SZ}" for moment in (left_out.first, left_out.last))
    if left_out.count == 1:
        times = f"the time {first}"
    else:
        more = "at least " if left_out.count >= AT_ONCE else ""
        times = f"{more}{left_out.count} times from {first} to {last}"
    return f"not run: {times} ({reason})"


def _skip(fires: Sequence[Fire], reason: str) -> list[_Fired]:
    """Return the records of due times that do not run; the first has the event for all of them."""
    if not fires:
        return []
    sentence = _sentence(MissedTimes(fires[0].due_at, fires[-1].due_at, len(fires)), reason)
    first = replace(fires[0], missed="; ".join(filter(None, (fires[0].missed, sentence))))
    return [(replace(fire, waiting_since=None), None) for fire in (first, *fires[1:])]


def _with_message(fire: Fire, schedule: Schedule, now: datetime) -> _Fired:
    # A backfill may repeat a due time whose call was cancelled, so its call needs another ID.
    times = filter(None, (fire.due_at, fire.waiting_since))
    call_id = fire_call_id(fire.socket, " ".join(time.isoformat() for time in times))
    message = Message.first(
        call_id,
        Value(schedule.payload.encode()),
        SendOptions(due=due_text(schedule, fire.due_at), scheduled=True),
        sent_at=now if fire.waiting_since else fire.due_at,
    )
    sent = replace(fire, call_id=call_id, sent_at=now, waiting_since=None)
    return sent, Outgoing(queue=fire.socket, message=message)


def _advance(watched: _ScheduleState, moments: Sequence[datetime], now: datetime) -> None:
    """Move a schedule past the due times that were handled, and find its next one."""
    if moments:
        watched.after = moments[-1]
    # A long list of missed times is fired in parts.
    since = watched.after if len(moments) >= AT_ONCE else now
    watched.next_at = next_due(watched.schedule, watched.after, since=since)
