"""Calls of approvals: what is held and sent on arrival, and the outcome of a decision. Pure.

A call passes its socket twice. The first time, the call is stored as a held call, and a request is
sent over the plugs for requests. After the decision or the timeout, the message is delivered again
and the call gets its outcome.
"""

from datetime import datetime, timedelta

import msgspec
from msgspec import structs

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import CallEnd, waiting_record
from flowctl.base import decoding
from flowctl.base.text.formatting import duration
from flowctl.model.calls.approvals import (
    LINK_HEADER,
    LINK_PATH,
    ApprovalRequest,
    Decision,
    Verdict,
    link_digest,
    new_link_token,
)
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.inputs import as_json
from flowctl.model.calls.messages import Failure
from flowctl.model.calls.plug_messages import child_message, over_plug
from flowctl.model.calls.values import JSON, MAX_SENT, Value
from flowctl.model.networks.flow import PlugKind
from flowctl.portable.formats.unset_marks import without_marks

_MAX_VALUE = MAX_SENT // 2
"""Bytes of a value in a request or a rejection, so that the document fits a message."""


def held_approval(call: ActiveCall) -> HeldCall:
    """Return a call as it waits for its decision."""
    route = call.route
    seconds = _timeout(call)
    ends = [
        call.received_at + timedelta(seconds=seconds) if seconds else None,
        call.message.expires,
    ]
    return HeldCall(
        message=call.message,
        socket=route.socket.queue,
        queue=route.queue,
        reason=HoldReason.APPROVAL,
        since=call.received_at,
        due_at=min(filter(None, ends), default=None),
    )


def _timeout(call: ActiveCall) -> float:
    return call.time_limit(call.route.processor.spec.timeout)


def request_of(call: ActiveCall, held: HeldCall, deadline: datetime | None) -> ApprovalRequest:
    """Return what is stored and sent if the call has no decision yet; each has a new link."""
    route = call.route
    message = call.message

    address = route.socket.spec.link.rstrip("/")
    token = new_link_token(message.id)
    extra = {**message.extra, LINK_HEADER: link_digest(token) if address else ""}

    document = {
        "id": message.id,
        "value": _json_value(call.input),
        "link": f"{address}{LINK_PATH}{token}" if address else None,
        "expires_at": min(filter(None, (held.due_at, deadline)), default=None),
    }
    value = Value(msgspec.json.encode(document))

    # A call that is retried requests again, and each request needs a separate ID.
    number = int(call.received_at.timestamp() * 1e6)
    outgoing = tuple(
        over_plug(plug, child_message(plug, message, number, value, ()), call.received_at)
        for plug in route.outbound
        if plug.spec.kind is PlugKind.REQUEST
    )

    record = waiting_record(route, message, received_at=call.received_at)
    return ApprovalRequest(
        structs.replace(held, message=structs.replace(message, extra=extra)),
        structs.replace(record, outputs=len(outgoing)),
        call.input,
        outgoing,
    )


def _json_value(value: Value) -> object:
    if value.content_type != JSON or len(value.body) > _MAX_VALUE:
        return None
    try:
        decoding.json_value(value.body)
    except msgspec.DecodeError:
        return None
    return msgspec.Raw(without_marks(value.body))  # with all digits of its numbers


def outcome_of(call: ActiveCall, decision: Decision, now: datetime) -> CallEnd:
    """Return the outcome of a call with a decision."""
    outcome = CallEnd(started_at=now, finished_at=now, duration=0.0, result=call.input)
    if decision.verdict not in (Verdict.APPROVED, Verdict.REJECTED):
        waited = f" within {duration(seconds)}" if (seconds := _timeout(call)) else " in time"
        outcome.failure = Failure(type="timeout", message=f"nobody decided{waited}")
        return outcome

    outcome.printed = decision.sentence + "\n"
    details = {"by": decision.by, "comment": decision.comment}
    if decision.verdict is Verdict.REJECTED:
        message = decision.sentence.removeprefix(f"{Verdict.REJECTED} ")
        outcome.failure = Failure(type="rejected", message=message, details=details)
        document = {"id": decision.call_id, "value": _json_value(call.input), **details}
        outcome.result = Value(msgspec.json.encode(document))
    elif call.route.socket.spec.with_approver:
        document = {"id": decision.call_id, "value": msgspec.Raw(as_json(call.input)), **details}
        outcome.result = Value(msgspec.json.encode(document))
    return outcome
