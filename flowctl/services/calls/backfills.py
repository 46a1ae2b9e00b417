"""Backfills: runs for past due times of a schedule.

They are recorded here, and sent by the scheduler.
"""

import shlex
from bisect import bisect_left
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from itertools import islice

from msgspec import Struct
from msgspec.structs import replace

from flowctl.base.text.formatting import plural
from flowctl.errors import InvalidInput, Refused
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.journal import Entry
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.schedule import Catchup, Schedule
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning.schedule import due_text, times_between, zone_of
from flowctl.recipe.syntax.times import moment
from flowctl.services.control import Control
lazy from flowctl.services import change_log
lazy from flowctl.services.calls import schedules
lazy from flowctl.services.records import retention

MAX_TIMES = 10_000
"""Due times in one backfill."""
_EARLIEST = datetime(1900, 1, 1, tzinfo=UTC)


class Backfill(Struct, frozen=True):
    """The outcome of a request for a backfill."""

    socket: Socket
    stored: StoredSchedule
    due: list[datetime]
    """The due times that will run, in the time zone of the schedule."""
    covered: int
    """The number of due times in the range that have run or will run anyway."""

    @property
    def sentence(self) -> str:
        """The outcome in one line."""
        covered = f"{plural(self.covered, 'due time')} already run or queued"
        if not self.due:
            reason = covered if self.covered else "no due time in this range"
            return f"{self.stored.name}: nothing to backfill: {reason}"
        ends = dict.fromkeys(due.isoformat() for due in (self.due[0], self.due[-1]))
        queued = (
            f"{self.stored.name}: {plural(len(self.due), 'run')} queued for {' to '.join(ends)}"
        )
        return f"{queued}; {covered}" if self.covered else queued


def request(control: Control, address: str, start: str, end: str = "") -> Backfill:
    """Queue a run for each past due time from `start` to `end`, both included, that has none.

    The times are texts as for `times.moment`, in the time zone of the schedule.

    Raises:
        InvalidInput: the socket has no schedule, or the range is invalid or has too many due times.
        Refused: another user locked the processor or its network, or it is unknown whether the
            first due times have run.
    """
    socket, stored = schedules.find(control, address)
    control.may_write(Right.OPERATE, socket.network)
    schedule = stored.schedule
    store = control.store
    anchor = stored.handled_until
    times = _due_times(schedule, anchor, *_range(schedule, start, end, control.clock.now()))
    # The scheduler counts from the latest recorded time, and must find all those that it owes.
    is_caught_up = schedule.catchup is Catchup.ALL and not schedule.paused
    selected = [due for due in times if not (is_caught_up and due > anchor)]
    arguments = [stored.name, "--from", start]
    if end:
        arguments += ["--to", end]
    command = f"flowctl schedule backfill {shlex.join(arguments)}"

    def work() -> tuple[Backfill, Entry | None]:
        missing = _without_runs(control, stored, selected)
        local = [due.astimezone(zone_of(schedule)) for due in missing]
        _refuse_forgotten(control, stored, missing)
        backfill = Backfill(socket, stored, local, len(times) - len(missing))
        if not missing:
            return backfill, None
        store.scheduling.backfill(stored.fire_name, missing)
        entry = change_log.entry_of(control, "backfill", command, socket.network)
        objects = f"socket/{socket.name}", f"processor/{socket.processor}"
        return backfill, replace(entry, objects=objects, result=backfill.sentence)

    return store.journal.keep(work)


def _range(schedule: Schedule, start: str, end: str, now: datetime) -> tuple[datetime, datetime]:
    """Return the first and the last moment of a range; the part after `now` is omitted."""
    zone = zone_of(schedule)
    first = moment(start, now, zone=zone)
    last = moment(end, now, zone=zone, is_end=True) or now
    if first is None or first < _EARLIEST:
        raise InvalidInput(f'invalid start "{start}"', remedy="give a date such as 2026-11-01")
    if first > now:
        raise InvalidInput(
            f"the start {due_text(schedule, first)} is in the future",
            remedy="give a past time; the schedule runs the future ones",
        )
    if first > last:
        raise InvalidInput(f'the start "{start}" is after the end "{end}"', remedy="swap them")
    return first, min(last, now)


def _due_times(
    schedule: Schedule, anchor: datetime, first: datetime, last: datetime
) -> list[datetime]:
    times = list(islice(times_between(schedule, anchor, first, last), MAX_TIMES + 1))
    if len(times) > MAX_TIMES:
        raise InvalidInput(
            f"the range has more than {MAX_TIMES:,} due times, the limit of one backfill",
            remedy=f"split it; the first part can end at {due_text(schedule, times[-2])}",
        )
    return times


def _without_runs(
    control: Control, stored: StoredSchedule, times: Sequence[datetime]
) -> list[datetime]:
    """Return the due times that have no run.

    A pause shifts the times of `every`, so there a run within half an interval counts.
    """
    if not times:
        return []
    margin = timedelta(seconds=stored.schedule.every) / 2
    covered = control.store.scheduling.covered_times(
        stored.fire_name, times[0] - margin, times[-1] + margin
    )

    def has_run(due: datetime) -> bool:
        position = bisect_left(covered, due - margin)
        return position < len(covered) and covered[position] <= due + margin

    return [due for due in times if not has_run(due)]


def _refuse_forgotten(control: Control, stored: StoredSchedule, times: Sequence[datetime]) -> None:
    """Refuse these ascending due times if retention may have deleted the run of one."""
    remembered = control.store.scheduling.remembered_since(stored.fire_name)
    if remembered is None:
        return
    if not stored.key:
        kept = timedelta(seconds=retention.kept_seconds(control, "samples"))
        remembered = min(remembered, control.clock.now() - kept)

    if count := bisect_left(times, remembered):
        first = due_text(stored.schedule, remembered)
        raise Refused(
            f"{plural(count, 'due time')} of {stored.name} could run a second time: "
            f"runs before {first} are not remembered",
            remedy=f"begin at {first}, and send the task for earlier times that lack a run",
        )
