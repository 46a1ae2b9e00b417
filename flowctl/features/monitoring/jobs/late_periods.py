"""Measures the periods that are not good by their `ready_by`.

While no period is late, it reads at the next such time, after a change of the desired state, and
once a minute: a send or a replay can open a past period.
"""

from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from datetime import datetime, timedelta

from flowctl.base.daemons.time_scale import scaled
from flowctl.base.text.environments import environment_in_name
from flowctl.errors import InvalidInput
from flowctl.features.alerts.rules.alerts import Subject
from flowctl.model.addresses import address_of
from flowctl.model.cluster.alerts import Alert
from flowctl.model.cluster.due_records import BY_SEND, DueOutcome
from flowctl.model.cluster.period_states import PeriodState
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.period_needs import ready_time
from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import PeriodSize, Schedule
from flowctl.planning import periods
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import CachedFlows
lazy from flowctl.services.calls.period_states import PeriodReader

KIND = "period"
WATCHED = {PeriodSize.HOUR: 24, PeriodSize.DAY: 7, PeriodSize.WEEK: 4, PeriodSize.MONTH: 3}
"""How many of the latest periods can have an alert."""
_QUIET_PAUSE = 60.0


class LatePeriodMeter:
    """The readings of one term."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._revision = -1
        self._quiet: tuple[datetime, datetime | None] | None = None
        """The time in which no period is late; without an end if no task has `ready_by`."""

    def read(
        self, model: CachedFlows, active: Iterable[Alert], now: datetime
    ) -> dict[Subject, tuple[float, str]]:
        """Return for how many seconds each late period is late, with its text."""
        if model.revision == self._revision and self._quiet:
            since, until = self._quiet
            if until is None or since <= now < until:
                return {}

        alerted = {(alert.network, alert.object) for alert in active if alert.kind == KIND}
        promised = [s for s in model.sockets if s.spec.schedule and s.spec.schedule.ready_by]
        reader = PeriodReader(self._control, model.sockets, now) if promised else None

        readings: dict[Subject, tuple[float, str]] = {}
        next_times = []
        is_on_time = True
        for socket in promised:
            schedule = socket.spec.schedule
            assert schedule
            assert reader
            # The schedules of a copy are paused by default.
            if not schedule.period or (schedule.paused and environment_in_name(socket.network)):
                continue
            with suppress(InvalidInput):  # a time zone that this host does not know
                watched, next_time = _watched(schedule, now)
                next_times.append(next_time)
                states = reader.states(socket.queue, watched)
                is_on_time &= not any(state.is_late or state.is_queued for state in states)
                readings |= _readings(socket, zip(watched, states, strict=True), alerted, now)

        self._revision = model.revision
        is_quiet = is_on_time and not readings
        if promised:
            next_times.append(now + timedelta(seconds=scaled(_QUIET_PAUSE)))
        self._quiet = (now, min(next_times, default=None)) if is_quiet else None
        return readings


def _watched(schedule: Schedule, now: datetime) -> tuple[list[Period], datetime]:
    """Return the latest periods that should be ready, and when the next one should."""
    assert schedule.period
    last = periods.last_complete(schedule, now).following
    next_time = _ready_at(schedule, last)
    while (ready_at := _ready_at(schedule, last)) > now:
        next_time, last = ready_at, last.previous

    first = last
    for _ in range(WATCHED[schedule.period] - 1):
        first = first.previous
    return list(periods.periods_between(schedule, first.start, last.start)), next_time


def _ready_at(schedule: Schedule, period: Period) -> datetime:
    return ready_time(schedule, period) or period.end


def _readings(
    socket: Socket,
    states: Iterable[tuple[Period, PeriodState]],
    alerted: Collection[tuple[str, str]],
    now: datetime,
) -> Iterator[tuple[Subject, tuple[float, str]]]:
    schedule = socket.spec.schedule
    assert schedule
    for period, state in states:
        name = f"{socket.name} {state.label}"
        record = state.record
        is_backfilled = record.outcome.is_open and record.backfill_id not in ("", BY_SEND)
        # A backfill that repeats a period raises no alert, and a changed schedule ends none.
        is_new = state.is_late and not is_backfilled
        if state.is_good or not (is_new or (socket.network, name) in alerted):
            continue

        seconds = max(1.0, (now - _ready_at(schedule, period)).total_seconds())
        outcome = "" if record.outcome is DueOutcome.MISSING else state.state
        text = f"{address_of(socket.network, name)} is not ready by {schedule.ready_by}"
        sentence = ": ".join(filter(None, (text, outcome, state.reason)))
        yield (KIND, socket.network, name, "overdue"), (seconds, sentence)
