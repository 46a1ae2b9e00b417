"""The calls that a function sent, as messages and records for the commit of its outcome. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta
from typing import Annotated, Literal

from msgspec import Meta, Struct, structs

from flowctl.errors import InvalidInput
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.calls import Call
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId
from flowctl.model.networks.naming import nearest
from flowctl.model.states import CallStatus
from flowctl.portable.derived_ids import sent_id
from flowctl.portable.durations import LONGEST_DELAY


class Send(Struct, frozen=True, array_like=True):
    """One `send` of a function, as its executor reports it."""

    socket: str
    key: str
    delay: Annotated[float, Meta(ge=0, le=LONGEST_DELAY)]
    arguments: str
    """A JSON object."""
    priority: Literal["", "high", "normal", "low"] = ""
    lifetime: Annotated[float, Meta(ge=0, le=LONGEST_DELAY)] = 0.0
    """Seconds until it expires; 0 for never."""


Sends = tuple[Send, ...]


def sent_calls(
    parent: Message, sends: Sends, network: str, queues: Mapping[str, str], at: datetime
) -> list[tuple[Call, Outgoing]]:
    """Return the record and the message of each send; `queues` are those of the network's sockets.

    IDs and queues are never taken from the executor, so that code reaches only its network.

    Raises:
        InvalidInput: the network has no such socket.
    """
    found: dict[CallId, tuple[Call, Outgoing]] = {}
    for index, send in enumerate(sends):
        if (queue := queues.get(send.socket)) is None:
            near = nearest(send.socket, list(queues))
            raise InvalidInput(
                f'cannot send to "{send.socket}": network {network} has no such socket'
                + (f' (the nearest is "{near}")' if near else "")
                + "; if it is new or was renamed, apply the app again, with its module in `include`"
            )
        call_id = CallId(sent_id(parent.id, index, queue, send.key))
        message = parent.child(call_id, Value(send.arguments.encode(), ARGUMENTS), sent_at=at)
        message = structs.replace(message, keyed=True) if send.key else message
        if send.priority or send.lifetime:
            expires = at + timedelta(seconds=send.lifetime) if send.lifetime else None
            message = structs.replace(
                message, priority=send.priority or parent.priority, expires=expires
            )
        record = call_of(
            message, network=network, socket=send.socket, status=CallStatus.QUEUED,
            worker="", agent="", outputs=0,
        )  # fmt: skip
        found.setdefault(
            call_id, (record, Outgoing(queue=queue, message=message, delay=send.delay))
        )
    return list(found.values())
