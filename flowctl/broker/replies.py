"""Replies: the outcome of a call, sent as a message to the `reply_to` address of its sender. Pure.

The body is the result with its content type, or the failure as JSON, so any AMQP client that sets
`reply_to` can read it. Replies are not confirmed and may get lost; the record of the call is
authoritative.
"""

import msgspec

from flowctl.base import decoding
from flowctl.model.addresses import QueueName, SocketName
from flowctl.model.calls.calls import Answer
from flowctl.model.calls.messages import Failure, Message, Outgoing
from flowctl.model.calls.timing import WorkerTimes
from flowctl.model.calls.values import JSON, MAX_REPLIED, Value
from flowctl.model.states import CallStatus

STATUS = "flowctl-status"
SOCKET = "flowctl-socket"
LEFT_OUT = "flowctl-left-out"
"""Headers of a reply: status of the call, its socket, and whether the body was omitted."""
TIMES = "flowctl-times"
"""Header that requests the times of a call in its worker; in the reply, it contains them."""
_STATUSES = {str(status): status for status in CallStatus}
_FAILURE = decoding.json_decoder(Failure)
_TIMES = decoding.json_decoder(WorkerTimes)


def reply_message(request: Message, answer: Answer) -> Outgoing:
    """Return the reply with `answer` for the sender of `request`."""
    value = answer.result if answer.failure is None else Value(msgspec.json.encode(answer.failure))
    extra = {STATUS: str(answer.status), SOCKET: answer.socket}
    if answer.times is not None:
        extra[TIMES] = msgspec.json.encode(answer.times).decode()
    if value is None or len(value.body) > MAX_REPLIED:
        value = Value(b"", value.content_type if value else JSON)
        extra[LEFT_OUT] = "yes"
    return Outgoing(queue=QueueName(request.reply_to), message=request.reply(value, extra))


def is_reply(message: Message) -> bool:
    """Return whether a message is a reply.

    Workers may send to every queue, so a sender could name the queue of a socket that it may not
    call as the address for replies.
    """
    return STATUS in message.extra


def read_reply(message: Message) -> Answer | None:
    """Return the answer contained in a reply, or None if it is not one."""
    try:
        status = _STATUSES[message.extra.get(STATUS, "")]
        failure = None
        result = None
        if LEFT_OUT not in message.extra:
            if status is CallStatus.FINISHED:
                result = Value(message.body, message.content_type)
            else:
                failure = _FAILURE.decode(message.body)
        times = _TIMES.decode(message.extra[TIMES]) if TIMES in message.extra else None
    except KeyError, ValueError, msgspec.DecodeError:
        return None

    return Answer(
        id=message.id,
        socket=SocketName(message.extra.get(SOCKET, "")),
        status=status,
        failure=failure,
        result=result,
        times=times,
    )
