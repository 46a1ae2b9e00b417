"""Backfills: runs for the past due times or periods of a schedule.

`plan` reads the lasting records, and `submit` stores one request. The scheduler releases its times.
"""

import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from flowctl.base.text.formatting import plural
from flowctl.errors import InvalidInput, NotFound
from flowctl.model.addresses import QueueName, address_of_queue
from flowctl.model.cluster.access import Right
from flowctl.model.cluster.due_records import Backfill, DueOutcome
from flowctl.model.cluster.journal import Entry
from flowctl.model.cluster.period_states import OUTDATED
from flowctl.model.ids import new_id
from flowctl.model.networks.flow import Socket
from flowctl.model.networks.periods import Period
from flowctl.model.networks.schedule import Catchup, Overlap
from flowctl.model.networks.stored_schedules import StoredSchedule
from flowctl.planning import periods
from flowctl.planning.schedule import zone_of
from flowctl.services.calls.due_ranges import label_of, records_for, times_in
from flowctl.services.control import Control
lazy from flowctl.services import change_log
lazy from flowctl.services.calls import period_inputs, schedules

AT_ONCE = 3
"""The open runs of a backfill by default, if its schedule allows overlaps."""
MOST_AT_ONCE = 1000
QUEUED = "queued"
"""Counts the due times that an earlier backfill or `catchup` is going to run."""

type Change = Literal["pause", "resume", "cancel"]


class BackfillPlan(Struct, frozen=True, kw_only=True):
    """What a backfill would do."""

    socket: Socket
    stored: StoredSchedule
    due: list[datetime]
    """The `due_at` of the records that get a run, oldest first."""
    good: list[datetime]
    """The same for those that stay good; the periods that need them may still lack a run."""
    running: Mapping[str, int]
    """The numbers of those in `due` by their present outcome."""
    staying: Mapping[str, int]
    """The same for the other due times of the range, and those that are `QUEUED`."""
    continued: list[Backfill]
    """The earlier backfills of some of the due times that it resumes, or gives its `at_once`."""
    at_once: int
    changes_at_once: bool = False
    """Whether `at_once` was given, and so also applies to those."""
    again: bool = False
    from_step: str = ""

    @property
    def labels(self) -> list[str]:
        """The names of the periods or due times that get a run."""
        return [label_of(self.stored.schedule, due) for due in self.due]

    @property
    def times(self) -> list[datetime]:
        """The same as the starts of the periods, or as due times, in the zone of the schedule."""
        schedule = self.stored.schedule
        found = ((due, periods.period_of(schedule, due)) for due in self.due)
        zone = zone_of(schedule)
        return [(period.start if period else due).astimezone(zone) for due, period in found]

    @property
    def preview(self) -> str:
        """What it would do, in one line."""
        return self._describe("would run {}", "would continue")

    @property
    def sentence(self) -> str:
        """What it has done, in one line."""
        return self._describe("{} queued", "continues")

    def _describe(self, runs: str, continues: str) -> str:
        schedule = self.stored.schedule
        parts = []
        if self.due:
            count = plural(len(self.due), schedule.period or "due time")
            ends = dict.fromkeys(label_of(schedule, due) for due in (self.due[0], self.due[-1]))
            parts.append(
                f"{runs.format(count)} ({_counted(self.running)}), {' to '.join(ends)}, "
                f"{self.at_once} at once"
            )
        if self.continued:
            parts.append(f"an earlier backfill {continues}")
        if not parts:
            parts.append("nothing to backfill")

        if self.staying:
            parts.append(f"left as they are: {_counted(self.staying)}")
        elif not self.due:
            parts.append("no due time in this range")
        return f"{self.stored.name}: {'; '.join(parts)}"


class Progress(Struct, frozen=True):
    """A backfill that has not ended."""

    backfill: Backfill
    outcomes: Mapping[str, int]
    """The numbers of its released due times by their present outcome."""
    status: str
    """`running`, `paused`, or `paused with its schedule`."""

    @property
    def running(self) -> int:
        """The number of its open runs."""
        return self.outcomes.get(DueOutcome.RUNNING, 0)

    @property
    def left(self) -> int:
        """The number of its due times that the scheduler has not handled."""
        return self.backfill.total - self.backfill.released

    @property
    def sentence(self) -> str:
        """Its state in one line."""
        backfill = self.backfill
        subject = f" of {address_of_queue(backfill.socket)}" if backfill.is_dependent else ""
        total = plural(backfill.total, backfill.period or "due time")
        counts = _counted({**self.outcomes, "to start": self.left})
        return f"backfill{subject} {self.status}: {total} ({counts}), {backfill.at_once} at once"


def _counted(counts: Mapping[str, int]) -> str:
    return ", ".join(f"{count:,} {name}" for name, count in counts.items())


def plan(
    control: Control,
    address: str,
    start: str,
    end: str = "",
    *,
    at_once: int = 0,
    again: bool = False,
    from_step: str = "",
) -> BackfillPlan:
    """Return what a backfill from `start` to `end`, both included, would do.

    The times are texts as for `times.moment`, in the time zone of the schedule. With `period` they
    name periods, and not their due times.

    Raises:
        InvalidInput: the socket has no schedule, or the range is invalid or has too many due times.
    """
    socket, stored = schedules.find(control, address)
    times = times_in(stored, start, end, control.clock.now())
    return _plan(control, socket, stored, times, _Options(at_once, again, from_step))


def plan_times(
    control: Control,
    address: str,
    times: Sequence[datetime],
    *,
    at_once: int = 0,
    again: bool = False,
    from_step: str = "",
) -> BackfillPlan:
    """Return the same for some keys of periods, or due times.

    Raises:
        InvalidInput: the socket has no schedule, or a period has not ended.
    """
    socket, stored = schedules.find(control, address)
    if times and (period := periods.period_of(stored.schedule, max(times))):
        periods.refuse_incomplete(period, control.clock.now())
    return _plan(control, socket, stored, sorted(set(times)), _Options(at_once, again, from_step))


class _Options(Struct, frozen=True):
    at_once: int
    again: bool
    from_step: str


def _plan(
    control: Control,
    socket: Socket,
    stored: StoredSchedule,
    times: Sequence[datetime],
    options: _Options,
) -> BackfillPlan:
    _check_at_once(options.at_once)
    store = control.store
    schedule = stored.schedule
    records = records_for(control, stored, times)
    earlier = store.backfills.unreleased(stored.fire_name)
    # The scheduler counts from the latest recorded time, and must find all those that it owes.
    is_caught_up = schedule.catchup is Catchup.ALL and not (schedule.paused or schedule.period)

    outdated = period_inputs.outdated(control, socket, records.values()) if schedule.after else ()

    due: list[datetime] = []
    running, staying = Counter[str](), Counter[str]()
    continued: dict[str, Backfill] = {}
    for time in times:
        record = records.get(time)
        key = record.due_at if record else time
        outcome = record.outcome if record else DueOutcome.MISSING

        backfill = earlier.get(key)
        if backfill and (backfill.is_held(stored) or options.at_once not in (0, backfill.at_once)):
            continued[backfill.id] = backfill
        if backfill or (is_caught_up and time > stored.handled_until):
            staying[QUEUED] += 1
        elif key in outdated:
            due.append(key)
            running[OUTDATED] += 1
        elif outcome.needs_run or (options.again and not outcome.is_open):
            due.append(key)
            running[outcome.value] += 1
        else:
            staying[outcome.value] += 1

    good = {record.due_at for record in records.values() if record.outcome is DueOutcome.GOOD}
    return BackfillPlan(
        socket=socket,
        stored=stored,
        due=due,
        good=sorted(good.difference(due, earlier)),
        running=running,
        staying=staying,
        continued=list(continued.values()),
        at_once=options.at_once or (AT_ONCE if schedule.overlap is Overlap.ALLOW else 1),
        changes_at_once=bool(options.at_once),
        again=options.again,
        from_step=options.from_step,
    )


def _check_at_once(at_once: int) -> None:
    if not 0 <= at_once <= MOST_AT_ONCE:
        remedy = f"give a number from 1 to {MOST_AT_ONCE:,}"
        raise InvalidInput(f"a backfill cannot have {at_once:,} runs at once", remedy=remedy)


def submit(
    control: Control,
    planned: BackfillPlan,
    dependents: Sequence[tuple[QueueName, Sequence[Period]]] = (),
) -> Backfill | None:
    """Store the request of a plan, and return it; None if it has no due times.

    `dependents` are tasks with the periods that run afterwards (`rebuilds.py`).

    Raises:
        Refused: another user locked the network, or the scheduler is of an earlier release.
    """
    store = control.store
    stored = planned.stored
    control.may_write(Right.OPERATE, planned.socket.network)
    if not (planned.due or planned.continued or dependents):
        return None
    store.fleet.refuse_older_daemons("a backfill")

    now = control.clock.now()
    backfill = Backfill(
        id=new_id(),
        socket=stored.fire_name,
        period=stored.schedule.period or "",
        total=len(planned.due),
        at_once=planned.at_once,
        again=planned.again,
        from_step=planned.from_step,
        requested_at=now,
        resumed_at=now,
    )

    def work() -> tuple[None, Entry]:
        if continued := [earlier.id for earlier in _with_dependents(control, planned.continued)]:
            at_once = planned.at_once if planned.changes_at_once else 0
            store.backfills.pause(continued, paused=False, at_once=at_once)
        if planned.due or dependents:
            store.backfills.add(backfill, planned.due)
        for number, (task, following) in enumerate(dependents):
            keys = [period.key for period in following]
            own = replace(backfill, id=f"{backfill.id}.{number:03}", socket=task, total=len(keys))
            own = replace(own, period=following[0].size, again=False, from_step="")
            store.backfills.add(own, keys)
        return None, _entry(control, planned.socket, _arguments_of(planned), planned.sentence)

    store.journal.keep(work)
    return backfill if planned.due else None


def _arguments_of(planned: BackfillPlan) -> list[str]:
    """Return the arguments of the command that requests a plan."""
    stored = planned.stored
    if not (times := planned.due or planned.good):
        return [stored.name]

    first, last = (label_of(stored.schedule, due) for due in (times[0], times[-1]))
    return [stored.name, "--from", first, "--to", last]


def _entry(control: Control, socket: Socket, arguments: Sequence[str], result: str) -> Entry:
    command = f"flowctl schedule backfill {shlex.join(arguments)}"
    entry = change_log.entry_of(control, "backfill", command, socket.network)
    objects = f"socket/{socket.name}", f"processor/{socket.processor}"
    return replace(entry, objects=objects, result=result)


def _with_dependents(control: Control, own: Sequence[Backfill]) -> list[Backfill]:
    ids = {backfill.id for backfill in own}
    everywhere = control.store.backfills.find() if own else []
    return [
        backfill for backfill in everywhere if not ids.isdisjoint((backfill.id, backfill.origin))
    ]


def progress(control: Control, stored: StoredSchedule) -> list[Progress]:
    """Return the state of each backfill of a schedule, and of its dependents, until it ends."""

    def status_of(backfill: Backfill) -> str:
        if backfill.paused:
            return "paused"
        is_held = backfill.socket == stored.fire_name and backfill.is_held(stored)
        return "paused with its schedule" if is_held else "running"

    own = control.store.backfills.find(stored.fire_name)
    return [
        Progress(backfill, _count_outcomes(control, backfill), status_of(backfill))
        for backfill in _with_dependents(control, own)
    ]


def _count_outcomes(control: Control, backfill: Backfill) -> Counter[str]:
    released = set(control.store.backfills.times(backfill.id)[: backfill.released])
    if not released:
        return Counter()
    records = control.store.due_records.between(backfill.socket, min(released), max(released))
    return Counter(record.outcome.value for record in records if record.due_at in released)


def change(control: Control, address: str, action: Change, at_once: int = 0) -> str:
    """Pause, resume or cancel the backfills of a schedule, and return the outcome in one line.

    Their open runs continue. A resumed backfill gets `at_once`, if that is given.

    Raises:
        NotFound: it has none.
    """
    _check_at_once(at_once)
    socket, stored = schedules.find(control, address)
    control.may_write(Right.OPERATE, socket.network)
    store = control.store

    def work() -> tuple[str, Entry]:
        if not (found := progress(control, stored)):
            remedy = f"flowctl schedule backfill {shlex.quote(address)} --from TIME"
            raise NotFound("backfill of", stored.name, remedy=remedy)

        ids = [one.backfill.id for one in found]
        if action == "cancel":
            store.backfills.cancel(ids)
        else:
            store.backfills.pause(ids, paused=action == "pause", at_once=at_once)

        left = sum(one.left for one in found if one.backfill.socket == stored.fire_name)
        done = {"pause": "paused", "resume": "resumed", "cancel": "cancelled"}[action]
        result = f"{stored.name}: backfill {done} with {left:,} left to start"
        if others := sum(one.left for one in found) - left:
            result += f", and {others:,} of dependent tasks"
        if running := sum(one.running for one in found):
            result += f"; {plural(running, 'open run')} will continue"
        return result, _entry(control, socket, [stored.name, f"--{action}"], result)

    return store.journal.keep(work)
