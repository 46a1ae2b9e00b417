"""Calls that arrive at an approval, without a worker."""

from __future__ import annotations

from datetime import UTC, datetime

from flowctl.model.calls.approvals import ApprovalRequest
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.held_calls import HeldCall, HoldReason
from flowctl.model.calls.messages import Message, SendOptions
from flowctl.model.calls.values import Value
from flowctl.model.states import CallStatus

SOCKET = "shop.review.order"


def request(
    call_id: str, body: bytes = b"1", run_id: str = "", network: str = "shop"
) -> ApprovalRequest:
    socket = SOCKET.replace("shop", network)
    message = Message.first(call_id, Value(body), SendOptions(run_id=run_id))
    held = HeldCall(
        message=message,
        socket=socket,
        queue=socket,
        reason=HoldReason.APPROVAL,
        since=datetime.now(UTC),
    )
    record = call_of(
        message,
        network=network,
        socket="review.order",
        status=CallStatus.WAITING,
        worker="w",
        agent="a",
        outputs=0,
    )
    return ApprovalRequest(held, record, message, ())
