"""Outcomes that are passed to the committer, and the callbacks by which it reports.

The *committer* is the thread that records outcomes and publishes their messages. A `Commit` is its
work for one call; this module has nothing to do with sockets that have `batch`. A *skipped*
delivery only passes on absences or the values of a completed join, and a *refused* one fails
without running or a retry. *Entries* are rows for the result backends of applications.
"""

from __future__ import annotations

import logging
import random
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from datetime import datetime

from msgspec import Struct, structs

from agentd.worker.applications.registry import application_of_call, entries_of_sends
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.canvas_steps import finish_call, reject
from agentd.worker.call.partitions import add_place
from agentd.worker.call.retries import FROM_OUTSIDE, without_restart
from agentd.worker.call.routing import EXPIRED, CallEnd, forward, is_part, skip
from agentd.worker.call.streams import Stream
from flowctl.errors import TooLarge
from flowctl.model.addresses import QueueName
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.dropped_sends import DROPPED_SENDS
from flowctl.model.calls.held_calls import TakenCall
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure, Outgoing
from flowctl.model.calls.values import NULL, Value, check_size
from flowctl.model.cluster.fleet import QueueWait
from flowctl.model.cluster.placement import Assignment
from flowctl.model.states import CallStatus
from flowctl.portable.formats.references import full_size

log = logging.getLogger(__name__)


class Commit(Struct):
    """A call that has ended, with what to record and send for it."""

    item: ActiveCall
    finished: Finished
    outcome: CallEnd | None = None
    """Kept for a stream, and for a call that may have been one in an earlier attempt."""


def commit_of(item: ActiveCall, outcome: CallEnd) -> Commit:
    """Return what to record and send for a call that has ended."""
    outcome.gathers = item.gathers
    outcome.is_stream = item.stream is not None
    outcome.version = item.version
    outcome.collected = item.collected
    # A call may also fail while its outcome is routed.
    outcome.input = given = item.shown_input()
    application = application_of_call(item)
    application.prepare_outcome(item, outcome)
    if outcome.failure:
        _decide_restart(item, outcome, outcome.failure)
    jitter = random.random()  # jitter, not a secret
    finished = finish_call(item.route, item.message, outcome, item.received_at, jitter)
    finished.is_reported = item.is_recorded
    finished.input_size = full_size(item.message.body)
    if finished.result is not None or finished.call.status is not CallStatus.FINISHED:
        finished.given = keep(given)
    outcome.emitted = outcome.emitted or item.emitted.give()
    finished.events = (*outcome.emitted, *finished.events)
    if item.dropped or finished.call.failure:
        _report_dropped(item, finished, outcome.finished_at)
    if outcome.entries or outcome.failure:
        application.complete(item, finished, outcome)
    if outcome.sends and (inputs := entries_of_sends(finished, outcome.sends)):
        finished.entries = [*finished.entries, *inputs]
    commit = _commit(item, finished)
    message = item.message  # a dead letter that is sent again has only its `reason`
    may_have_run = item.redelivered or message.again or message.reason or message.attempt > 1
    if item.stream or may_have_run:
        commit.outcome = outcome
    # A failed call with outputs would count as handled by an error plug.
    finished.may_have_sent = bool(item.has_sent_early or may_have_run) and not finished.call.failure
    return commit


def _decide_restart(item: ActiveCall, outcome: CallEnd, failure: Failure) -> None:
    """Note whether a failed call must start again, or must not, whatever its `retry` says."""
    if application_of_call(item).must_run_again(item, outcome):
        outcome.is_requeued = True
    elif item.starts_once and failure.reason in FROM_OUTSIDE:
        outcome.is_final = True
        if failure is not outcome.reported_failure:  # else the application has stored it
            outcome.failure = without_restart(failure)


def _report_dropped(item: ActiveCall, finished: Finished, at: datetime) -> None:
    """Add the sends that earlier starts of the attempt have dropped.

    All dropped sends are logged, as `track` may exclude the call.
    """
    call = finished.call
    finished.events = (*(sends.event(call, at) for sends in item.dropped), *finished.events)
    for event in finished.events:
        if event.action == DROPPED_SENDS:
            log.warning("call %s of %s, %s", call.id, call.socket, event.note)


def unrun_commits(
    absent: Iterable[ActiveCall], refused: Iterable[tuple[ActiveCall, Failure]], at: datetime
) -> list[Commit]:
    """Return what to record and send for deliveries that are skipped or refused."""
    return [
        *(_commit(item, _skipped(item, at)) for item in absent),
        *(_refusal(item, why, at) for item, why in refused),
    ]


def _skipped(item: ActiveCall, at: datetime) -> Finished:
    if item.forwarded is None:
        return skip(item.route, item.message, at)
    try:
        for outgoing in item.forwarded:
            check_size(outgoing.message)
    except TooLarge as error:
        failure = Failure(type="TooLarge", message=f"{error}: {error.remedy}")
        return reject(item.route, item.message, failure, at, item.gathers)
    return forward(item.route, item.message, item.forwarded, at)


def delay_commits(early: Iterable[tuple[ActiveCall, float]]) -> list[Commit]:
    """Return what to record and send for deliveries that their plugs delay by further seconds."""
    commits = []
    for item, seconds in early:
        route = item.route
        call = call_of(
            item.message,
            network=route.network,
            socket=route.socket.name,
            status=CallStatus.QUEUED,
            worker="",
            agent="",
            outputs=0,
        )
        later = Outgoing(queue=route.queue, message=item.message, delay=seconds)
        is_tracked = route.processor.spec.track == "all"
        commits.append(Commit(item, Finished(call=call, outgoing=(later,), record=is_tracked)))
    return commits


def _refusal(item: ActiveCall, failure: Failure, at: datetime) -> Commit:
    given = _refused_input(item)
    finished = reject(item.route, item.message, failure, at, item.gathers, given)
    if given is not None:
        finished.given = keep(given)
    if failure.type != EXPIRED.type:  # such as an input that the schema of this version refuses
        finished.call = structs.replace(finished.call, version=item.version)
    application_of_call(item).complete(item, finished, None)
    return _commit(item, finished)


def _refused_input(item: ActiveCall) -> Value | None:
    """Return the whole input; None if the message is a value that has not entered its join."""
    if item.input is NULL:  # the delivery was no readable message
        return item.route.shown(item.message)
    if item.input is item.message and is_part(item.route, item.message):
        return None
    return item.shown_input()


def _commit(item: ActiveCall, finished: Finished) -> Commit:
    finished.is_scheduled = item.message.scheduled
    if finished.call.failure and item.route.processor.spec.track == "none":
        finished.omit_payloads()
    if not finished.record and (item.redelivered or item.message.again):
        # No record shows whether it has run before, and has sent the same messages.
        finished.outgoing = tuple(sent.as_resent() for sent in finished.outgoing)
    return Commit(item, add_place(item, finished) if item.place else finished)


@dataclass(frozen=True, slots=True)
class CommitterCallbacks:
    """Called in the committer's thread; they must not block."""

    run: Callable[[list[ActiveCall]], None]
    """Run these calls, which were looked up, joined or counted."""
    run_step: Callable[[ActiveCall, Outgoing], bool]
    """Run the step that follows this call as an eager step; False if it must be published."""
    run_taken: Callable[[list[TakenCall]], None]
    """Run these held calls, whose turn has come."""
    set_intake: Callable[[frozenset[QueueName]], None]
    """Consume these queues of sockets with partitions, and no others."""
    release: Callable[[list[ActiveCall]], None]
    """These calls are acknowledged and can be dropped."""
    counted: Callable[[list[QueueName]], None]
    """Of the queues that were to be counted, these have ready messages."""
    post: Callable[[Callable[[], None]], None]
    """Call this when the deliveries that were received until now have passed the admission."""
    on_error: Callable[[str], None]
    """Why state or broker are unavailable; empty when they answer again."""
    full: Callable[[list[QueueWait]], None]
    """Outputs wait for these full queues, and no others."""
    resume: Callable[[Stream, int], None]
    """This stream may send so many further portions."""
    hold: Callable[[list[QueueWait]], None]
    """Streams wait for these long queues, and no others."""
    assignment: Callable[[], Assignment]
    """Return the latest assignment."""
    tick: Callable[[], None]
    """Called periodically and after `wake`; may use the database."""
    pace: Callable[[], float]
    """Seconds until the next `tick`."""
    is_resting: Callable[[], bool] = lambda: False
    """Whether the agent watches the database for this worker."""
    late_queues: Callable[[], Collection[QueueName]] = frozenset
    """Return the queues that must get no messages yet."""
