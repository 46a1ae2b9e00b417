"""The findings about one period of a task, for `flowctl why TASK PERIOD`."""

import shlex
from collections.abc import Iterator

from flowctl.base.text.formatting import duration, plural
from flowctl.model.addresses import address_of_queue
from flowctl.model.cluster.due_records import DueOutcome
from flowctl.model.cluster.findings import Finding, Severity
from flowctl.model.cluster.period_states import PeriodGrid, PeriodState
from flowctl.model.networks.flow import Socket
from flowctl.planning import findings, periods
from flowctl.services.calls import period_grids, period_inputs, schedules
from flowctl.services.calls.period_states import PeriodReader
from flowctl.services.control import Control

_MOST_NAMED = 7
_SHORT_ID = 12

type _Cause = tuple[str, str]
"""A sentence and a command."""


def explain(control: Control, address: str, text: str) -> tuple[str, list[Finding]]:
    """Return the state of a period in a line, its causes, and what waits for it.

    Raises:
        InvalidInput: the task has no schedule, or the text names no period that has ended.
    """
    grid = period_grids.read_one(control, address, text)
    socket, _ = schedules.find(control, address)
    processor = control.store.flows.processor(socket.processor, socket.network)
    problems = [state for state in grid.periods if state.state != DueOutcome.GOOD]

    causes: list[_Cause] = []
    for state in (problems or grid.periods)[:_MOST_NAMED]:
        sentence, command = _cause(grid.task, grid.address, state)
        waits = state.is_outdated or state.record.outcome in (
            DueOutcome.MISSING,
            DueOutcome.BLOCKED,
        )
        lacking = list(_lacking(control, socket, state)) if waits else []
        # The backfill of what it needs also runs this period, and its own would do nothing.
        causes += [(sentence, "" if lacking else command), *lacking]
    causes += _consequences(grid)

    severity = Severity.NOTICE if problems else Severity.OK
    explained = [findings.about(processor, *cause, severity) for cause in causes]
    return _heading(grid, text, problems), explained


def _heading(grid: PeriodGrid, text: str, problems: list[PeriodState]) -> str:
    first, *others = grid.periods
    if others:
        count = plural(len(grid.periods), grid.size or "due time")
        return f"{grid.task} {text}: {len(problems)} of {count} not good"
    return f"{grid.task} {first.label} is {first.state}{' and late' if first.is_late else ''}"


def _cause(task: str, address: str, state: PeriodState) -> _Cause:
    record = state.record
    if state.state == DueOutcome.GOOD:
        run = record.run_id[:_SHORT_ID]
        work = duration(state.work_seconds)
        return f"{task} {state.label} succeeded in run {run}, with {work} of work", ""

    text = f"{task} {state.label}: {state.reason or state.state}"
    ends = ["--from", state.label, "--to", state.label]
    backfill = shlex.join(["flowctl", "schedule", "backfill", address, *ends])
    if record.outcome is DueOutcome.RUNNING:
        return text, f"flowctl trace {record.run_id[:_SHORT_ID]}"
    if record.outcome is DueOutcome.UNKNOWN:
        return text, f"{backfill} --again"
    is_coming = record.outcome.is_open or state.is_queued
    return text, "" if is_coming else backfill


def _lacking(control: Control, socket: Socket, state: PeriodState) -> Iterator[_Cause]:
    """Yield why the periods that a period needs are not good, or outdated."""
    schedule = socket.spec.schedule
    period = periods.period_of(schedule, state.record.due_at) if schedule else None
    if not (schedule and schedule.after and period):
        return

    reader = PeriodReader(control, control.store.flows.sockets(), control.clock.now())
    for task in filter(None, reader.graph.upstream[socket.queue]):
        needed = reader.states(task, period_inputs.related(period, reader.graph.schedules[task]))
        address = address_of_queue(task)
        for other in [one for one in needed if one.state != DueOutcome.GOOD][:_MOST_NAMED]:
            yield _cause(address, address, other)


def _consequences(grid: PeriodGrid) -> Iterator[_Cause]:
    for dependent in grid.dependents:
        affected = [one for one in dependent.periods if one.state != DueOutcome.GOOD]
        for state in affected[:_MOST_NAMED]:
            yield f"{dependent.task} {state.label} is {state.state}: {state.reason}", ""
