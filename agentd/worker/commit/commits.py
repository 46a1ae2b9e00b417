"""What the committer records for each call that ends, and the callbacks by which it reports.

A call ends in one of three ways. The call has run (`commit_of`). Or the call does not run, because
it only passes on absences or the values of a join, or is refused (`unrun_commits`). Or a plug
delays the message further (`delay_commits`).
"""

import logging
import random
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime

from msgspec import Struct, structs

from agentd.worker.applications.registry import application_of_call, entries_of_sends
from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.canvas_steps import finish_call, reject
from agentd.worker.call.partitions import add_place
from agentd.worker.call.retries import FROM_OUTSIDE, without_restart
from agentd.worker.call.routing import EXPIRED, CallEnd, forward, is_partial_input, resend, skip
from agentd.worker.call.streams import Stream
from agentd.worker.call.unstarted import POSSIBLE_START
from flowctl.errors import TooLarge
from flowctl.model.addresses import QueueName
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.dropped_sends import DROPPED_SENDS
from flowctl.model.calls.held_calls import TakenCall
from flowctl.model.calls.inputs import keep
from flowctl.model.calls.messages import Failure, Outgoing
from flowctl.model.calls.values import HIDDEN, NULL, Value, check_size, with_marked_secrets
from flowctl.model.cluster.fleet import QueueWait
from flowctl.model.cluster.placement import Assignment
from flowctl.model.states import CallStatus
from flowctl.portable.formats.references import full_size

log = logging.getLogger(__name__)


class Commit(Struct):
    """A call that has ended, with what to record and send for it."""

    call: ActiveCall
    finished: Finished
    outcome: CallEnd | None = None
    """Kept for a stream, and for a call that may have been one in an earlier attempt."""


def commit_of(call: ActiveCall, outcome: CallEnd) -> Commit:
    """Return what to record and send for a call that has ended."""
    outcome.gathers = call.gathers
    outcome.is_stream = call.stream is not None
    outcome.version = call.version
    outcome.collected = call.collected
    # A call may also fail while its outcome is routed.
    given = _note_input(call, outcome)

    application = application_of_call(call)
    application.prepare_outcome(call, outcome)
    if outcome.failure:
        _judge_failure(call, outcome, outcome.failure)

    jitter = random.random()  # jitter, not a secret
    finished = finish_call(call.route, call.message, outcome, call.received_at, jitter)
    finished.is_reported = call.is_recorded
    finished.has_claim = call.was_claimed
    finished.input_size = full_size(call.message.body)
    _note_payloads(call, finished, given)

    outcome.emitted = outcome.emitted or call.emitted.give()
    finished.events = (*outcome.emitted, *finished.events)
    if call.dropped or finished.call.failure:
        _report_dropped(call, finished, outcome.finished_at)

    if outcome.entries or outcome.failure:
        application.complete(call, finished, outcome)
    if outcome.sends and (inputs := entries_of_sends(finished, outcome.sends)):
        finished.entries = [*finished.entries, *inputs]

    commit = _commit(call, finished)
    message = call.message  # a dead letter that is sent again has only its `reason`
    may_have_run = call.redelivered or message.again or message.reason or message.attempt > 1
    if call.stream or may_have_run:
        commit.outcome = outcome
    # A failed call with outputs would count as handled by an error plug.
    finished.may_have_sent = bool(call.has_sent_early or may_have_run) and not finished.call.failure
    return commit


def _note_input(call: ActiveCall, outcome: CallEnd) -> Value:
    """Give an outcome the input of its call; return that as records contain it."""
    outcome.input = given = call.shown_input()
    if given.content_type == HIDDEN and not call.hides_input:
        outcome.hidden_input = call.whole_input()
    return given


def _note_payloads(call: ActiveCall, finished: Finished, given: Value) -> None:
    """Give a commit its input and its result as records contain them."""
    if finished.result is not None:
        finished.result = with_marked_secrets(finished.result, call.mask.known)
    if finished.result is not None or finished.call.status is not CallStatus.FINISHED:
        finished.given = keep(given)


def _is_expired_repeat(call: ActiveCall, failure: Failure) -> bool:
    """Return whether an expired call may have started: a crash can leave no record of a start."""
    return failure.message == EXPIRED.message and (call.redelivered or call.message.again)


def _judge_failure(call: ActiveCall, outcome: CallEnd, failure: Failure) -> None:
    """Warn of an expired repeat, or force or forbid another start, whatever `retry` says."""
    if _is_expired_repeat(call, failure):  # by Celery's `expires`; the call is cancelled
        outcome.add_warning(POSSIBLE_START)
    elif application_of_call(call).must_run_again(call, outcome):
        outcome.is_requeued = True
    elif call.starts_once and failure.reason in FROM_OUTSIDE:
        outcome.is_final = True
        if failure is not outcome.reported_failure:  # else the application has stored it
            outcome.failure = without_restart(failure)


def _report_dropped(call: ActiveCall, finished: Finished, at: datetime) -> None:
    """Add the sends that earlier starts of the attempt have dropped.

    All dropped sends are logged, as `track` may exclude the call.
    """
    record = finished.call
    finished.events = (*(sends.event(record, at) for sends in call.dropped), *finished.events)
    for event in finished.events:
        if event.action == DROPPED_SENDS:
            log.warning("call %s of %s, %s", record.id, record.socket, event.note)


def unrun_commits(
    absent: Iterable[ActiveCall], refused: Iterable[tuple[ActiveCall, Failure]], at: datetime
) -> list[Commit]:
    """Return what to record and send for deliveries that are skipped or refused."""
    return [
        *(_commit(call, _skipped(call, at)) for call in absent),
        *(_refusal(call, why, at) for call, why in refused),
    ]


def _skipped(call: ActiveCall, at: datetime) -> Finished:
    if call.message.resends:
        return resend(call.route, call.message, at)
    if call.forwarded is None:
        return skip(call.route, call.message, at)
    try:
        for outgoing in call.forwarded:
            check_size(outgoing.message)
    except TooLarge as error:
        failure = Failure(type="TooLarge", message=f"{error}: {error.remedy}")
        return reject(call.route, call.message, failure, at, call.gathers)
    return forward(call.route, call.message, call.forwarded, at)


def delay_commits(early: Iterable[tuple[ActiveCall, float]]) -> list[Commit]:
    """Return what to record and send for deliveries that their plugs delay by further seconds."""
    commits = []
    for call, seconds in early:
        route = call.route
        record = call_of(
            call.message,
            network=route.network,
            socket=route.socket.name,
            status=CallStatus.QUEUED,
            worker="",
            agent="",
            outputs=0,
        )

        later = Outgoing(queue=route.queue, message=call.message, delay=seconds)
        is_tracked = route.processor.spec.track == "all"
        commits.append(Commit(call, Finished(call=record, outgoing=(later,), record=is_tracked)))

    return commits


def _refusal(call: ActiveCall, failure: Failure, at: datetime) -> Commit:
    if _is_expired_repeat(call, failure):
        failure = failure.with_warning(POSSIBLE_START)

    given = _refused_input(call)
    finished = reject(call.route, call.message, failure, at, call.gathers, given)
    if given is not None:
        finished.given = keep(given)
    if failure.type != EXPIRED.type:  # such as an input that the schema of this version refuses
        finished.call = structs.replace(finished.call, version=call.version)
    application_of_call(call).complete(call, finished, None)
    return _commit(call, finished)


def _refused_input(call: ActiveCall) -> Value | None:
    """Return the whole input; None if the message is a value that has not entered its join."""
    if call.input is NULL:  # the delivery was no readable message
        return call.route.shown(call.message)
    if call.input is call.message and is_partial_input(call.route, call.message):
        return None
    return call.shown_input()


def _commit(call: ActiveCall, finished: Finished) -> Commit:
    finished.is_scheduled = call.message.scheduled or call.has_period or call.message.due != ""
    if finished.call.failure and call.route.processor.spec.track == "none":
        finished.omit_payloads()
    if not finished.record and (call.redelivered or call.message.again):
        # No record shows whether it has run before, and has sent the same messages.
        finished.outgoing = tuple(sent.as_resent() for sent in finished.outgoing)
    return Commit(call, add_place(call, finished) if call.place else finished)


@dataclass(frozen=True, slots=True)
class CommitterCallbacks:
    """Called in the committer's thread; they must not block."""

    run: Callable[[list[ActiveCall]], None]
    """Run these calls, which were looked up, joined or counted."""
    run_step: Callable[[ActiveCall, Outgoing], bool]
    """Run the step that follows this call as an eager step; False if it must be published."""
    run_taken: Callable[[list[TakenCall]], None]
    """Run these held calls, which were taken from the database."""
    set_intake: Callable[[frozenset[QueueName]], None]
    """Consume these queues of sockets with partitions, and no others."""
    release: Callable[[list[ActiveCall]], None]
    """These calls are acknowledged and can be dropped."""
    on_counted: Callable[[list[QueueName]], None]
    """Of the queues that were to be counted, these have ready messages."""
    post: Callable[[Callable[[], None]], None]
    """Call this when the deliveries that were received until now have passed the admission."""
    on_error: Callable[[str], None]
    """Why state or broker are unavailable; empty when they answer again."""
    on_full_queues: Callable[[list[QueueWait]], None]
    """Outputs wait for these full queues, and no others."""
    resume_stream: Callable[[Stream, int], None]
    """This stream may send so many further portions."""
    on_long_queues: Callable[[list[QueueWait]], None]
    """Streams wait for these long queues, and no others."""
    assignment: Callable[[], Assignment]
    """Return the latest assignment."""
    tick: Callable[[], None]
    """Called periodically and after `wake`; may use the database."""
    tick_interval: Callable[[], float]
    """Seconds until the next `tick`."""
    on_publish_error: Callable[[str], None] = lambda _why: None
    """Why outputs wait for the broker; empty when none does any more."""
    is_resting: Callable[[], bool] = lambda: False
    """Whether the agent watches the database for this worker."""
