"""Reads the grid of a task: its periods in a range, and those of the tasks that run after it."""

from collections.abc import Sequence
from datetime import datetime, timedelta

from flowctl.errors import InvalidInput
from flowctl.model.addresses import QueueName, short_name_of
from flowctl.model.cluster.due_records import DueOutcome, DueRecord
from flowctl.model.cluster.period_states import Dependent, PeriodGrid, PeriodState
from flowctl.model.networks.period_graph import task_name
from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import PeriodSize
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning import periods
from flowctl.planning.schedule import zone_of
from flowctl.services.calls import due_ranges, period_inputs, schedules
from flowctl.services.calls.period_states import PeriodReader
from flowctl.services.control import Control

SHOWN = {
    PeriodSize.HOUR: 24,
    PeriodSize.DAY: 31,
    PeriodSize.WEEK: 13,
    PeriodSize.MONTH: 12,
    None: 31,
}
"""The number of periods in a grid without a start."""
_LONGEST_SEARCH = timedelta(days=7000)


def read(
    control: Control, address: str, start: str = "", end: str = "", *, count: int = 0
) -> PeriodGrid:
    """Return the periods from `start` to `end`, which are texts as for a backfill.

    Without a start, these are the last `count` ones. Periods that have not ended are omitted. A
    schedule without `period` has its due times instead.

    Raises:
        InvalidInput: the task has no schedule, or the range is invalid.
    """
    socket, stored = schedules.find(control, address)
    schedule = stored.schedule
    now = control.clock.now()
    keys = _keys(stored, start, end, now, count or SHOWN[schedule.period])

    sockets = control.store.flows.sockets() if schedule.period else [socket]
    reader = PeriodReader(control, sockets, now)
    dependents = []
    if schedule.period:
        selected = [Period.of_key(key, zone_of(schedule)) for key in keys]
        states = reader.states(socket.queue, selected)
        dependents = _dependents(reader, socket.queue, selected, now)
    else:
        states = _due_times(control, reader, stored, keys)

    return PeriodGrid(
        task=f"{short_name_of(socket.name)}:{stored.key}".removesuffix(":"),
        address=stored.address,
        socket=socket.name,
        size=schedule.period,
        timezone=schedule.timezone,
        periods=states,
        dependents=dependents,
    )


def read_one(control: Control, address: str, text: str) -> PeriodGrid:
    """Return the grid of one period, or of the due times of a day.

    Raises:
        InvalidInput: the text names no period that has ended, or no due time.
    """
    _, stored = schedules.find(control, address)
    now = control.clock.now()
    if stored.schedule.period:
        due_ranges.times_in(stored, text, text, now)  # refuses one that has not ended

    grid = read(control, address, text, text)
    if not grid.periods:
        remedy = f"flowctl periods {stored.address}"
        raise InvalidInput(f"the schedule of {stored.name} does not run for {text}", remedy=remedy)
    return grid


def _keys(
    stored: StoredSchedule, start: str, end: str, now: datetime, count: int
) -> list[datetime]:
    schedule = stored.schedule
    last = min(due_ranges.moment_of(schedule, end, now, is_end=True) or now, now)
    is_latest = bool(schedule.period) and last >= periods.last_complete(schedule, now).end
    if is_latest:
        last = periods.last_complete(schedule, now).start
    if start:
        return due_ranges.times_in(stored, start, "" if is_latest else end, now)

    # A cron expression cannot be followed backwards, so the range grows until it has enough.
    span = timedelta(hours=count) if schedule.period else timedelta(seconds=count)
    while True:
        keys = due_ranges.times_in(stored, (last - span).isoformat(), last.isoformat(), now)
        if len(keys) >= count or span > min(timedelta(days=31 * count), _LONGEST_SEARCH):
            return keys[-count:]
        span *= 4


def _dependents(
    reader: PeriodReader, task: QueueName, selected: Sequence[Period], now: datetime
) -> list[Dependent]:
    dependents = []
    for other in reader.graph.downstream(task):
        schedule = reader.graph.schedules[other]
        groups = [period_inputs.related(period, schedule) for period in selected]
        distinct = {one.start: one for group in groups for one in group}
        ended = [one for one in distinct.values() if one.end <= now]
        found = dict(zip((one.start for one in ended), reader.states(other, ended), strict=True))
        columns = [[found[one.start] for one in group if one.start in found] for group in groups]
        dependents.append(Dependent(task=task_name(other, task), columns=columns))
    return dependents


def _unstarted(stored: StoredSchedule, time: datetime, record: DueRecord) -> str:
    """Return why a due time has no record; empty if it has one."""
    if record.outcome is not DueOutcome.MISSING:
        return ""
    if time < stored.timed_at:
        return "never run: it was due before the schedule began, or during a pause"
    return f"never run: {'the schedule is paused' if stored.schedule.paused else 'it was missed'}"


def _due_times(
    control: Control, reader: PeriodReader, stored: StoredSchedule, times: Sequence[datetime]
) -> list[PeriodState]:
    """Return the states of the due times of a schedule without `period`."""
    name = stored.fire_name
    found = due_ranges.records_for(control, stored, times)
    records = [found.get(time) or period_inputs.missing(name, time, "") for time in times]
    queued = control.store.backfills.unreleased(name)
    return [
        PeriodState(
            label=due_ranges.label_of(stored.schedule, time),
            start=time.astimezone(zone_of(stored.schedule)),
            record=record,
            is_queued=record.due_at in queued,
            reason=record.reason or _unstarted(stored, time, record),
        )
        for time, record in zip(times, reader.with_details(name, records), strict=True)
    ]
