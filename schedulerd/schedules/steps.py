"""Decides what the scheduler does with the due times of one schedule. Pure.

`catchup` first decides which of the due times since the last check run at all (`_decide`).
`overlap` then decides whether these are sent, wait or are skipped while an earlier run has not
ended (`plan_step`).
"""

from collections.abc import Sequence
from datetime import datetime, timedelta
from itertools import islice

from msgspec.structs import replace

from flowctl.model.calls.messages import Outgoing
from flowctl.model.cluster.due_records import MOST_SKIPS_RECORDED
from flowctl.model.cluster.reports import Fire
from flowctl.model.cluster.schedule_steps import ScheduleStep
from flowctl.model.ids import CallId, fire_call_id
from flowctl.model.networks.schedule import Catchup
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning.due_runs import first_message
from flowctl.planning.overlap import decide_overlap
from flowctl.planning.periods import due_time, last_complete
from flowctl.planning.schedule import (
    AT_ONCE,
    MissedTimes,
    missed_times,
    next_due,
    times_between,
    times_to_fire,
    zone_of,
)

RECORD_MISSED_AFTER = timedelta(seconds=5)
"""Skipped runs are recorded if the oldest was due more than this many seconds ago."""
_ALERTS_FOR = 7
"""A skipped time raises an alert for so many intervals of its schedule, within these limits."""
_SHORTEST_ALERT, _LONGEST_ALERT = timedelta(minutes=15), timedelta(days=7)
Fired = tuple[Fire, Outgoing | None]
"""A due time to record, and its message if it runs now."""


def plan_step(
    stored: StoredSchedule,
    waiting: Sequence[Fire],
    busy_run: str,
    now: datetime,
    queued_at: datetime,
) -> tuple[ScheduleStep, list[Fire]]:
    """Return the step for a schedule whose socket runs, and the due times that wait afterwards.

    `busy_run` is a run with which the next one must not overlap; empty if there is none.
    `queued_at` is the time since which the leader has fired schedules without a pause.

    Raises:
        InvalidInput: the schedule cannot be read.
    """
    schedule = stored.schedule
    zone_of(schedule)

    dropped, waiting = _drop_paused(stored, waiting)
    decided = [] if schedule.paused else _decide(stored, now, queued_at)
    known = {fire.due_at for fire in waiting}
    new = [(fire, is_due) for fire, is_due in decided if fire.due_at not in known]
    due = [fire for fire, is_due in new if is_due]

    send, wait, skip = decide_overlap(schedule.overlap, [*waiting, *due], is_busy=bool(busy_run))
    cause = f"run {busy_run} has not ended" if busy_run else "an earlier time runs first"
    wait = [fire if fire.waiting_since else replace(fire, waiting_since=now) for fire in wait]
    fires: list[Fired] = [
        *dropped,
        *((fire, None) for fire, is_due in new if not is_due),
        *((fire, None) for fire in wait if fire.due_at not in known),
        *skipped(skip, f"overlap: {schedule.overlap}; {cause}"),
        *(_with_message(fire, stored, now) for fire in send),
    ]

    handled_until = due_time(schedule, decided[-1][0].due_at) if decided else stored.handled_until
    # A long list of missed times is fired in parts.
    since = handled_until if len(decided) >= AT_ONCE else max(handled_until, now)
    step = ScheduleStep(
        stored=stored,
        fires=_with_subject(fires, stored),
        handled_until=handled_until,
        check_at=None if schedule.paused else next_due(schedule, handled_until, since=since),
    )
    return step, [replace(fire, missed="") for fire in wait]


def plan_hold(stored: StoredSchedule, waiting: Sequence[Fire]) -> tuple[ScheduleStep, list[Fire]]:
    """Return the same for a schedule whose socket does not run, or that cannot be read."""
    dropped, waiting = _drop_paused(stored, waiting)
    step = ScheduleStep(
        stored=stored,
        fires=_with_subject(dropped, stored),
        handled_until=stored.handled_until,
        check_at=None,
        is_held=True,
    )
    return step, waiting


def skipped(fires: Sequence[Fire], reason: str) -> list[Fired]:
    """Return the records of due times that do not run; the first has the event for all of them."""
    if not fires:
        return []
    sentence = _sentence(MissedTimes(fires[0].due_at, fires[-1].due_at, len(fires)), reason)
    first = replace(fires[0], missed="; ".join(filter(None, (fires[0].missed, sentence))))
    return [(replace(one, waiting_since=None, reason=reason), None) for one in (first, *fires[1:])]


def _drop_paused(stored: StoredSchedule, waiting: Sequence[Fire]) -> tuple[list[Fired], list[Fire]]:
    """Skip what waited when the schedule was paused, and return the rest.

    Those are the times of a later backfill that an earlier release has requested.
    """

    def stays(fire: Fire) -> bool:
        is_later = fire.waiting_since is not None and fire.waiting_since >= stored.timed_at
        return not stored.schedule.paused or (fire.backfill and is_later)

    dropped = [fire for fire in waiting if not stays(fire)]
    return skipped(dropped, "the schedule was paused"), list(filter(stays, waiting))


def _with_subject(fires: Sequence[Fired], stored: StoredSchedule) -> list[Fired]:
    return [
        (replace(fire, subject=stored.name) if fire.missed else fire, sent) for fire, sent in fires
    ]


def _decide(stored: StoredSchedule, now: datetime, queued_at: datetime) -> list[tuple[Fire, bool]]:
    """Return the due times to handle now, and whether `catchup` lets each of them run."""
    schedule = stored.schedule
    due_times = times_to_fire(schedule, stored.handled_until, now, queued_at=queued_at)
    left_out = missed_times(schedule, stored.handled_until, now, due_times)
    # What `catchup: all` makes up for must not be skipped as an overlap.
    is_late = (
        schedule.catchup is Catchup.ALL
        and bool(due_times)
        and now - due_times[0] > RECORD_MISSED_AFTER
    )

    fires = [(replace(_fire_at(stored, due), backfill=is_late), True) for due in due_times]
    if left_out is None:
        return fires

    # A schedule that is faster than this scheduler skips times at every check.
    if now - left_out.first <= RECORD_MISSED_AFTER:
        return fires or [(_fire_at(stored, left_out.last), False)]
    return [*((fire, False) for fire in _left_out(stored, left_out, now)), *fires]


def _fire_at(stored: StoredSchedule, due: datetime) -> Fire:
    fire = Fire(socket=stored.fire_name, due_at=due, call_id=CallId(""))
    if not stored.schedule.period:
        return fire
    period = last_complete(stored.schedule, due)
    return replace(fire, due_at=period.key, period=period.label)


def _left_out(stored: StoredSchedule, left_out: MissedTimes, now: datetime) -> list[Fire]:
    """Return the records of the first and the last times that `catchup` omits."""
    schedule = stored.schedule
    reason = f"catchup: {schedule.catchup}"
    every = times_between(schedule, stored.handled_until, left_out.first, left_out.last)
    first_ones = islice(every, 0 if stored.key else MOST_SKIPS_RECORDED - 1)

    following = next_due(schedule, left_out.last)
    span = _ALERTS_FOR * (following - left_out.last) if following else _LONGEST_ALERT
    until = now + min(max(span, _SHORTEST_ALERT), _LONGEST_ALERT)
    fires = [
        replace(_fire_at(stored, due), reason=reason, alert_until=until)
        for due in dict.fromkeys([*first_ones, left_out.last])
    ]
    return [replace(fires[0], missed=_sentence(left_out, reason)), *fires[1:]]


def _sentence(left_out: MissedTimes, reason: str) -> str:
    first, last = (f"{moment:%Y-%m-%dT%H:%M:%SZ}" for moment in (left_out.first, left_out.last))
    if left_out.count == 1:
        times = f"the time {first}"
    else:
        more = "at least " if left_out.count >= AT_ONCE else ""
        times = f"{more}{left_out.count} times from {first} to {last}"
    return f"not run: {times} ({reason})"


def _with_message(fire: Fire, stored: StoredSchedule, now: datetime) -> Fired:
    if stored.schedule.after:
        return replace(fire, is_blocked=True, waiting_since=None), None

    # An earlier release may have queued a due time whose call was cancelled; it needs another ID.
    times = filter(None, (fire.due_at, fire.waiting_since))
    call_id = fire_call_id(fire.socket, " ".join(time.isoformat() for time in times))
    sent_at = now if fire.waiting_since else due_time(stored.schedule, fire.due_at)
    sent = replace(fire, call_id=call_id, sent_at=now, waiting_since=None)
    return sent, first_message(stored, fire.due_at, call_id, sent_at)
