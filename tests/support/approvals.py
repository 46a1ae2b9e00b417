"""Calls that arrive at an approval or an event, without a worker."""

from datetime import UTC, datetime

from msgspec import structs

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


def of_event(call_id: str, reason: HoldReason) -> ApprovalRequest:
    """Return the arrival of an event or a wait with the name 7."""
    made = request(call_id)
    socket = "shop.events." + ("paid" if reason is HoldReason.KEPT else "wait_for_paid")
    held = structs.replace(made.held, socket=socket, queue=socket, reason=reason, partition="7")
    record = structs.replace(made.record, socket=socket.removeprefix("shop."))
    return structs.replace(made, held=held, record=record)
