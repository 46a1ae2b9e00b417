"""Accepted sends that cannot run, because their key belongs to other or to failed work.

Such a send becomes a failed call with a separate ID, so the record of the key's call stays as it
is. Its dead letter has the ID of the key in `resends`. A retry never runs the function: it sends
the value with the key again, which may be refused again. So there is no retry without the letter.
The refused value of a list has none either: only a whole list can show that it is further work.
"""

from datetime import datetime

from msgspec import structs

from flowctl.model.addresses import QueueName, dead_queue, split_queue
from flowctl.model.calls.call_columns import call_of, queued_call
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.messages import KEY_CONFLICT, Failure, Message, Outgoing
from flowctl.model.ids import CallId, RunId, descendant_id
from flowctl.model.states import CallStatus

OTHER_ARGUMENTS = (
    "the key belongs to call {0}, which has other arguments; that work already exists, and "
    "`flowctl show call {0}` shows its arguments; use another key only if this is further work"
)
AFTER_REPLACEMENT = (
    "the earlier values were sent, and would run again in another spelling or with another key; "
    "if the new values are further work, send them together with the unchanged earlier ones"
)
_LACKS_VALUE = "the send lacks an earlier value of its key"
"""Stored failures are recognised by this text."""
REPLACES_VALUE = (
    f"{_LACKS_VALUE}, and this new value may be the same work; "
    f"{AFTER_REPLACEMENT}, and remove this failure"
)
WITHOUT_RESULT = (
    "the key belongs to call {}, which has failed or was cancelled; "
    "retry or remove that call, and then retry this one"
)
FREED_UNNOTICED = (
    "the sender could not see that call {} with the same key was cancelled or removed; "
    "retry this call to send it again"
)


def refused_send(
    sent: Outgoing, first_id: CallId, reason: str, worker: str, at: datetime
) -> tuple[Call, Outgoing, Event]:
    """Return the record, the dead letter and the event of a refused send to the queue of a socket.

    `first_id` is the ID of the first call of its key, and `reason` one of the texts above.
    """
    original = sent.message
    source = original.id, original.parent, str(original.sent_at), original.body.hex()
    call_id = CallId(descendant_id(original.parent or original.id, "refused", *source))
    run_id = original.run_id if original.parent else RunId(call_id)

    network, socket = split_queue(sent.queue)
    failure = Failure(
        type=KEY_CONFLICT,
        message=f"nothing was run: {reason.format(original.id)}",
        socket=socket,
        call_id=call_id,
        run_id=run_id,
        worker=worker,
    )
    summary = f"{failure.type}: {failure.message}"

    letter = structs.replace(
        original,
        id=call_id,
        run_id=run_id,
        resends=first_id,
        reason=summary,
        origin=sent.queue,
        keyed=False,
        again=False,
        reply_to="",
        expires=None,
    )
    record = call_of(
        letter,
        network=network,
        socket=socket,
        status=CallStatus.FAILED,
        worker=worker,
        agent="",
        received_at=at,
        started_at=at,  # else it would count as a call whose message may return
        finished_at=at,
        duration=0.0,
        outputs=0,
        failure=failure,
    )
    event = Event(
        id=0,
        at=at,
        kind="call",
        object=call_id,
        action="failed",
        note=summary,
        network=network,
        run_id=run_id,
    )
    return record, Outgoing(queue=dead_queue(sent.queue), message=letter), event


def is_refused(call: Call) -> bool:
    """Return whether a failed call is a refused send."""
    return call.failure is not None and call.failure.reason == KEY_CONFLICT


def is_replacement(call: Call) -> bool:
    """Return whether a failed call is the refused value of a list."""
    return is_refused(call) and call.failure is not None and _LACKS_VALUE in call.failure.message


def sent_again(letter: Message, queue: QueueName, at: datetime) -> tuple[Call, Outgoing]:
    """Return the record and the message of the send that the retry of a refused one makes."""
    message = letter.child(CallId(letter.resends), letter, argument=letter.argument, sent_at=at)
    message = structs.replace(message, keyed=True)
    return queued_call(message, *split_queue(queue)), Outgoing(queue=queue, message=message)
