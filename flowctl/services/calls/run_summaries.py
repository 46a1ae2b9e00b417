"""The status and the progress of a run, for its sender; the cost is that of `run_states.py`."""

from collections.abc import Mapping, Sequence

from flowctl.model.calls.cancellation_keys import ANYWHERE, Recipient
from flowctl.model.calls.runs import RunState, RunStatus
from flowctl.model.ids import CallId, RunId
from flowctl.portable.tasks.run_summaries import Parts, RunSummary
from flowctl.services.control import Control
lazy from flowctl.services.calls import calls, run_states


def read(control: Control, call_id: str) -> RunSummary:
    """Return the summary of the run of a call.

    Raises:
        NotFound: the run has no record; its first call may be queued.
    """
    state = run_states.read(control, call_id)
    return _summarize(state, parts(control, state.id))


def without_record(control: Control, call_id: str, recipient: Recipient = ANYWHERE) -> RunSummary:
    """Return the summary of a run whose first call was sent, and has no record yet."""
    if calls.is_dropped(control, [CallId(call_id)], recipient):
        return _summarize(RunState(id=RunId(call_id), cancelled=1), {})
    return _summarize(run_states.before_first_record(control, CallId(call_id)), {})


def unknown(call_id: str) -> RunSummary:
    """Return the summary for an ID that no call has."""
    return RunSummary(call_id, RunStatus.UNKNOWN.value, reason="it is neither queued nor on record")


def parts(control: Control, run_id: str) -> dict[str, Parts]:
    """Return the parts of a run. If its state was read before, and has ended, these are final."""
    return parts_of_runs(control, [run_id]).get(run_id, {})


def parts_of_runs(control: Control, run_ids: Sequence[str]) -> dict[str, dict[str, Parts]]:
    """Return the same for each of these runs that has parts."""
    return control.store.traffic.parts.of_runs(run_ids)


def describe_parts(by_socket: Mapping[str, Parts]) -> str:
    """Return parts in one line.

    >>> describe_parts({"tasks.document": Parts(33, 36, 1), "tasks.page": Parts(90, 97)})
    'tasks.document 33 of 36 (1 failed), tasks.page 90 of 97'
    """
    return ", ".join(f"{socket} {counted}" for socket, counted in by_socket.items())


def _summarize(state: RunState, by_socket: dict[str, Parts]) -> RunSummary:
    return RunSummary(
        id=state.id,
        status=state.status.value,
        has_ended=state.has_ended,
        reason=state.reason,
        waiting={status.value: count for status in RunStatus if (count := state.count(status))},
        finished=state.finished,
        failed=state.failed,
        caught=state.caught,
        cancelled=state.cancelled,
        omitted=state.omitted,
        parts=by_socket,
    )
