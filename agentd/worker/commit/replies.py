"""Replies to senders that wait for an outcome, including those whose values a join used. Pure.

A reply with the status FINISHED and no result makes the sender read the record, which has the real
outcome. `superseded_replies` answers the calls that a debounce has replaced by a later call.
"""

from collections.abc import Iterable
from operator import attrgetter

from agentd.worker.call.active_call import ActiveCall
from flowctl.base.clock import boot_id
from flowctl.broker.replies import TIMES
from flowctl.model.addresses import NO_SOCKET
from flowctl.model.calls.calls import Answer, Call
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Message
from flowctl.model.calls.timing import WorkerTimes
from flowctl.model.states import TERMINAL, CallStatus

_reply_to = attrgetter("reply_to")


def replies_of(
    item: ActiveCall, finished: Finished, commit: tuple[float, float] = (0.0, 0.0)
) -> list[tuple[Message, Answer]]:
    """Return the replies for a committed call; none while it will be retried.

    `commit` is when its commit began and ended, in monotonic seconds.
    """
    call = finished.call
    requests = _waiting_senders(item)
    if not requests or call.status not in TERMINAL:
        return []
    answer = Answer(
        id=call.id,
        socket=call.socket,
        status=call.status,
        failure=call.failure and call.failure.without_original(),
        result=finished.result if call.status is CallStatus.FINISHED else None,
        times=_times(item, call, *commit) if TIMES in item.message.extra else None,
    )
    return [(message, answer) for message in requests]


def replies_from_record(calls: Iterable[ActiveCall]) -> list[tuple[Message, Answer]]:
    """Return replies that refer to the record, for calls that had already ended."""
    return [
        (message, Answer(id=message.id, socket=call.route.socket.name, status=CallStatus.FINISHED))
        for call in calls
        for message in _waiting_senders(call)
    ]


def superseded_replies(messages: Iterable[Message]) -> list[tuple[Message, Answer]]:
    """Return replies that refer to the records, which name the calls that run instead."""
    return [
        (sent, Answer(id=sent.id, socket=NO_SOCKET, status=CallStatus.FINISHED))
        for sent in messages
    ]


def _times(item: ActiveCall, call: Call, committing: float, committed: float) -> WorkerTimes | None:
    """Return the times of a call; None if no executor ran it."""
    if not item.started or not (call.received_at and call.started_at and call.finished_at):
        return None
    return WorkerTimes(
        boot_id=boot_id(),
        delivered=item.delivered,
        received=item.started - (call.started_at - call.received_at).total_seconds(),
        started=item.started,
        ran=call.duration or 0.0,
        ended=item.started + (call.finished_at - call.started_at).total_seconds(),
        committing=committing,
        committed=committed,
    )


def _waiting_senders(call: ActiveCall) -> list[Message]:
    return list(filter(_reply_to, (call.message, *call.joined)))
