"""Reads the `RunState` of runs (`model/calls/runs.py`) for all interfaces."""

from collections.abc import Collection
from contextlib import suppress
from typing import NamedTuple

from msgspec import structs

from flowctl.errors import NotFound, StateDenied
from flowctl.model.addresses import NO_QUEUE, QueueName, is_trash, queue_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.runs import OpenCalls, RunState, RunStatus
from flowctl.model.ids import CallId, RunId
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.services.control import Control
lazy from flowctl.services.calls import calls
lazy from flowctl.services.queues import stored_calls

_UNFINISHED = [status for status in CallStatus if status is not CallStatus.FINISHED]


class Run(NamedTuple):
    """The state of a run, and the records of its calls that have not finished."""

    state: RunState
    unfinished: list[Call]
    """Read after the state: these are final if that has ended."""


def read(control: Control, name: str) -> RunState:
    """Return the state of a run, given by its ID, that of a call, or the beginning of one.

    Raises:
        NotFound: the run has neither a record nor an open call; its first message may be queued.
    """
    runs = control.store.traffic.runs
    if state := runs.state(name):
        return state
    try:
        run_id = calls.find(control, name).run_id
    except NotFound:
        if state := runs.state(calls.complete_id(control, name)):
            return state
        raise
    return runs.state(run_id) or RunState(id=run_id)


def of_call(control: Control, call: Call) -> RunState:
    """Return the state of the run of a call, which may be a first message without a record."""
    if state := control.store.traffic.runs.state(call.run_id):
        return state
    if call.status in TERMINAL:
        has_failed = call.status is CallStatus.FAILED
        return RunState(id=call.run_id, failed=int(has_failed), cancelled=int(not has_failed))
    state = before_first_record(control, call.id, queue_of(call.network, call.socket))
    return structs.replace(state, id=call.run_id)


def before_first_record(control: Control, call_id: CallId, queue: QueueName = NO_QUEUE) -> RunState:
    """Return the state of a run whose first call is queued, delayed or held, without a record."""
    status = RunStatus.QUEUED
    with suppress(StateDenied):  # an account that may only call
        timer = stored_calls.timer_of(control, call_id)
        if timer and not is_trash(timer.queue):
            status = RunStatus.DELAYED
        elif stored_calls.held_queue(control, call_id):
            status = RunStatus.HELD
    first = OpenCalls(status=status, queue=queue, count=1, call=call_id)
    return RunState(id=RunId(call_id), waits=(first,))


def with_continuations(control: Control, state: RunState) -> list[Run]:
    """Return a run, and then those in which joins by a field continue its values."""
    records = control.store.traffic.calls
    runs = [Run(state, records.with_status(state.id, _UNFINISHED))]
    known = {state.id}
    for run in runs:  # it grows during the iteration
        further = calls.continuing_runs(control, run.unfinished, known)
        known.update(further)
        others = control.store.traffic.runs.states(further).values()
        runs.extend(Run(other, records.with_status(other.id, _UNFINISHED)) for other in others)
    return runs


def holding_schedule(control: Control, socket: QueueName, newest: int = 0) -> list[RunState]:
    """Return the runs with which a schedule's next one would overlap: of its `newest`, or all."""
    return holding_schedules(control, [socket], newest).get(socket, [])


def holding_schedules(
    control: Control, names: Collection[QueueName], newest: int = 0
) -> dict[QueueName, list[RunState]]:
    """Return the same for schedules by their `fire_name`; a free schedule is omitted."""
    if not names:
        return {}
    runs = control.store.traffic.runs
    candidates = runs.open_of_schedules(names, newest)
    states = runs.states([run_id for run_ids in candidates.values() for run_id in run_ids])
    held = {run_id for run_id, state in states.items() if state.holds_schedule}
    holding = {
        name: [states[run_id] for run_id in run_ids if run_id in held]
        for name, run_ids in candidates.items()
    }
    return {name: found for name, found in holding.items() if found}
