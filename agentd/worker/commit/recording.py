"""Records a batch of outcomes; one that the database refuses fails only its own call."""

from __future__ import annotations

import logging

import msgspec

from agentd.worker.commit.batches import Commit
from flowctl.errors import FlowError, Unavailable
from flowctl.model.calls.canvas import Follow
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.messages import Failure, Outgoing
from flowctl.model.states import CallStatus
from flowctl.services.control import Control

log = logging.getLogger(__name__)


def record(control: Control, commits: list[Commit], sent: list[Outgoing]) -> Follow:
    """Return the calls recorded now, each with the messages that its canvas sends."""
    finished = [commit.finished for commit in commits]
    traffic = control.store.traffic
    try:
        if any(outcome.pointer or outcome.launch for outcome in finished):
            return traffic.conclude(finished, sent=sent)
        return Follow(dict.fromkeys(traffic.commit(finished, sent=sent), ()))
    except Unavailable:
        raise
    except FlowError as error:
        if len(commits) > 1:
            records = [record(control, [commit], sent) for commit in commits]
            return Follow(
                {call_id: more for one in records for call_id, more in one.items()},
                [answer for one in records for answer in one.answers],
            )
        log.error("call %s cannot be recorded: %s", finished[0].call.id, error)
        return traffic.conclude([_unrecordable(finished[0], error)])


def is_winner(finished: Finished, winners: Follow) -> bool:
    """Return whether this outcome is the one on record; without a record every outcome counts."""
    return not finished.record or finished.call.id in winners


def _unrecordable(finished: Finished, error: FlowError) -> Finished:
    failure = Failure(type="record", message=f"the outcome cannot be recorded: {error}")
    call = msgspec.structs.replace(
        finished.call, status=CallStatus.FAILED, failure=failure, output="", outputs=0, size=0
    )
    return Finished(call=call, pointer=finished.pointer, traceparent=finished.traceparent)
