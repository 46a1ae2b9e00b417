"""Reads the outcomes of calls from their records."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from flowctl.errors import NotFound
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.calls.messages import Failure
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.services.calls import calls
from flowctl.services.control import Control


def on_record(control: Control, ended: Call) -> Answer:
    """Return the outcome from the record of a call.

    Raises:
        NotFound: it has no result, because it has not ended or results are not recorded.
    """
    ended = calls.successor_of(control, ended)
    failure = _failure_of(control, ended)
    answer = Answer(id=ended.id, socket=ended.socket, status=ended.status, failure=failure)
    if ended.status in (CallStatus.FAILED, CallStatus.CANCELLED):
        return answer
    try:
        result = control.store.traffic.calls.result(ended.id)
    except NotFound as error:
        raise _explain_missing(control, ended, error) from error
    return replace(answer, result=result)


def _failure_of(control: Control, call: Call) -> Failure | None:
    """Return the failure of a call.

    A task that sends a cancelled key again gets the ID of the cancelled call.
    """
    if call.status is not CallStatus.CANCELLED or call.failure is None or call.duration:
        return call.failure
    latest = control.store.traffic.keys.present(call.network, [call.id])[call.id]
    if latest == call.id:
        return call.failure
    return replace(
        call.failure, message=f"{call.failure.message}; its key was sent again as call {latest}"
    )


def _explain_missing(control: Control, call: Call, missing: NotFound) -> NotFound:
    """Explain a missing result."""
    if call.status is CallStatus.FINISHED:
        return missing
    if call.status is CallStatus.JOINED:
        joined = f"its value was used by another call: flowctl trace {call.id}"
        return NotFound("result", call.id, remedy=joined)
    why = calls.progress(control, [call.id])[1]
    return NotFound(
        "result",
        call.id,
        message=f"call {call.id} is {call.status} and has no result yet: {why}",
        remedy=f"flowctl result {call.id} --wait",
    )


def outcomes(control: Control, ids: Sequence[CallId]) -> dict[CallId, Answer]:
    """Return the outcomes of the calls that ended, except joined ones.

    A superseded call has the outcome of the later call.
    """
    rows = control.store.traffic.calls.outcomes(ids)
    answers = {
        call.id: Answer(
            id=call.id,
            socket=call.socket,
            status=call.status,
            failure=_failure_of(control, call),
            result=result,
        )
        for call, result in rows
        if calls.is_outcome(call) and (result or call.status is not CallStatus.FINISHED)
    }
    successors = {
        call.id: CallId(call.failure.call_id)
        for call, _ in rows
        if call.status is CallStatus.SUPERSEDED and call.failure
    }
    later = outcomes(control, sorted(set(successors.values()))) if successors else {}
    return answers | {id_: later[other] for id_, other in successors.items() if other in later}
