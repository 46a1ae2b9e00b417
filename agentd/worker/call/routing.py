"""What follows from the outcome of a call: its record, its outputs and their queues. Pure.

A result goes to all result plugs of its socket. A failure, after its retries, goes to all error
plugs; without error plugs of its network the message goes to the dead letters of the socket, with
the reason. A cancelled call sends nothing. Ids of outputs derive from the call, so repeating a
commit sends the same ids.

`message.gathers` has the tickets of a message. `flowctl/model/calls/failed_tickets.py` decides what
happens to the tickets of a call that fails.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from typing import Any

import msgspec
from msgspec import structs

from agentd.runtime.failures import EXPIRED_WHILE_WAITING
from agentd.worker.call.collected_sends import NONE_COLLECTED, Collected, reason_for_drop
from agentd.worker.call.raised_failures import with_original_input
from agentd.worker.call.retries import is_poll, next_attempt
from agentd.worker.call.sent_calls import (
    NoTarget,
    Send,
    Sends,
    further_calls,
    keys_of,
    next_input,
    sent_calls,
    socket_of_step,
)
from flowctl.errors import TooLarge
from flowctl.model.addresses import QueueName, dead_queue, processor_of
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.chosen_pairs import Choices, ChosenPairs, queues_of, with_choice
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.failed_tickets import (
    LOST_WAY,
    after_cancellation,
    after_failure,
    noticed_failure,
)
from flowctl.model.calls.hidden_inputs import shown_input
from flowctl.model.calls.messages import DIVERGED, OMITTED, POLL, Failure, Gather, Message, Outgoing
from flowctl.model.calls.plug_messages import (
    SKIPPED,
    child_message,
    delayed_calls,
    delayed_targets,
    failure_document,
    over_plug,
    with_whole_input,
)
from flowctl.model.calls.quoted_values import without_values
from flowctl.model.calls.scatters import Scatter, forking_plugs, send_once
from flowctl.model.calls.secret_parameters import is_secret_name
from flowctl.model.calls.tickets import ABSENT, Tickets, Unchosen, is_lost, reason_of
from flowctl.model.calls.values import HIDDEN, NULL, Value, check_size
from flowctl.model.networks.collectors import NO_COLLECTORS, Collectors
from flowctl.model.networks.flow import Plug, PlugKind, Processor, Socket
from flowctl.model.networks.limits import Retry
from flowctl.model.networks.name_history import NO_NAMES, SocketNames
from flowctl.model.networks.naming import named_target
from flowctl.model.networks.nodes import SOURCELESS, UNMATCHED, ProcessorType
from flowctl.model.states import CallStatus
from flowctl.portable.formats.references import full_size
from flowctl.portable.tasks.entries import Entry
lazy from agentd.worker.call.app_requests import app_requests
lazy from flowctl.model.calls import refused_sends

MAX_HOPS = 1000
EXPIRED = Failure(type="expired", message=EXPIRED_WHILE_WAITING)
_HIDDEN_MISFIT = Failure(type="schema", message="the hidden input does not fit the task")
"""The usual message quotes parts of the input."""


class CallOutput(Value, frozen=True):
    """One value that a call sends; only to the plug `plug` if that is set."""

    plug: str | None = None
    routes: list[str] | None = None
    """The routes that a stream has chosen; for other calls see `CallEnd.routes`."""


class CallEnd(msgspec.Struct):
    """How the execution of one call ended."""

    started_at: datetime
    finished_at: datetime
    duration: float
    result: Value = NULL
    outputs: list[CallOutput] | None = None
    """Yielded values and those written to `plugs`; None: the result itself is sent."""
    scatter: bool = False
    """The outputs came from a generator and can be gathered."""
    routes: list[str] | None = None
    failure: Failure | None = None
    classes: tuple[str, ...] = ()
    """Full names of the exception's class and its bases; empty if unknown."""
    is_final: bool = False
    """No retry follows, whatever the type: it is a raised `flowctl.Failure`, or `at_most_once`."""
    reraises: bool = False
    """See `Finished.reraises`."""
    printed: str = ""
    gathers: tuple[Gather, ...] | None = None
    """The tickets of the values of its join or gather; None: those of the message."""
    retry_after: float = 0.0
    """Seconds before the next attempt, as requested by the exception."""
    sends: Sends = ()
    """The calls that the function sent; after a failure, only those with a `task_id` leave."""
    collected: Collected = NONE_COLLECTED
    """The sends that its executor has counted; the frame of a failure does not contain them."""
    retry: Send | None = None
    """The next attempt, if the function has sent it itself."""
    hidden_input: Value | None = None
    """The input, if only its secrets keep it out of the record; handlers get it."""
    is_requeued: bool = False
    """The function has returned its message to the queue."""
    is_postponed: bool = False
    """The function has not started; the call returns after `retry_after`, and uses no retry."""
    entries: Sequence[Entry] = ()
    """What the application's result backend has stored for the outcome."""
    reported_failure: Failure | None = None
    """The failure that the application has handled; if `failure` differs, `entries` are void."""
    is_stream: bool = False
    """The outputs were committed while the call ran."""
    version: int = 0
    """The version of the processor that decided the outcome."""
    emitted: Sequence[Event] = ()
    """The events of the function that are written with the outcome."""
    input: Value | None = None
    """The whole input of the function, or its stand-in; None for that in the message."""

    def add_warning(self, warning: str) -> None:
        """Add a warning to the failure, and keep `entries` valid if they belong to it."""
        assert self.failure is not None
        is_handled = self.failure is self.reported_failure
        self.failure = self.failure.with_warning(warning)
        if is_handled:
            self.reported_failure = self.failure


@dataclass(frozen=True)
class CallRoute:
    """The origin of a call and the possible destinations of its outcome."""

    network: str
    worker: str
    agent: str
    processor: Processor
    socket: Socket
    queue: QueueName
    """The queue the delivery came from; retries go back there."""
    outbound: tuple[Plug, ...] = ()
    """The plugs of this socket, for results and errors."""
    collectors: Collectors = NO_COLLECTORS
    """The gathers and joins of the network."""
    inbound: Plug | None = None
    """The plug whose queue it is; None for direct calls."""
    waits: tuple[str, ...] = ()
    """The plugs that must all have delivered before a call runs, in order."""
    extras: Mapping[str, Any] = field(default_factory=dict)
    """Additional fields of each CALL frame, by the type of the processor."""
    queues: Mapping[str, QueueName] = field(default_factory=dict)
    """The queues to which the function may send, by socket."""
    tagging: frozenset[QueueName] = frozenset()
    """See `Assignment.tagging`."""
    names: SocketNames = NO_NAMES
    priority: str = ""
    """The priority of messages that have none."""
    rank: int = 1
    """The `rank_of` the priority whose messages the queue contains."""
    has_lane: bool = False
    """Whether the calls of its socket have a separate prefetch."""

    plugged: frozenset[str] = frozenset()
    """The arguments of the socket that plugs fill."""
    linked: frozenset[str] = frozenset()
    """The arguments that plugs of other networks fill, if the socket joins by a field."""
    canary: CallRoute | None = None
    """During a rollout: the same with the timeout and the retries of the new version."""

    def of_version(self, version: int) -> CallRoute:
        """Return the route with the settings for a call that this version of the network runs."""
        canary = self.canary
        return canary if canary and canary.processor.network_version == version else self

    @cached_property
    def is_builtin(self) -> bool:
        """Whether the worker checks or answers its calls, also after their socket was removed."""
        return self.processor.spec.type in SOURCELESS or bool(self.socket.spec.schemas)

    @cached_property
    def delayed_targets(self) -> dict[str, str]:
        """See `plug_messages.delayed_targets`."""
        return delayed_targets(self.network, self.outbound, self.processor.spec.track)

    def retry_rule(self, classes: Sequence[str] = ()) -> Retry:
        """Return the retries after a failure with an exception of these classes, or without one.

        With `at_most_once`, only the socket's apply, and only to exceptions: after any other
        failure, the function may have done its work.
        """
        spec = self.socket.spec
        if spec.at_most_once:
            return (spec.retry if classes else None) or Retry()
        return spec.retry or self.processor.spec.retry

    def shown(self, given: Value) -> Value:
        """Return an input as records and failures contain it."""
        if self.processor.spec.type is not ProcessorType.TASK:
            # An approval or an event takes its result from the record.
            return shown_input(given, hide_input=True) if self.socket.spec.hide_input else given
        return shown_input(
            given, hide_input=self.socket.spec.hide_input, parameters=self._secret_parameters
        )

    @cached_property
    def _secret_parameters(self) -> tuple[str, ...]:
        return tuple(filter(is_secret_name, self.socket.parameters))

    def tickets(self, message: Message, joined: tuple[Gather, ...] | None = None) -> Tickets:
        """Return the tickets of a call.

        `joined` are those of its values if it has completed a join or gather.
        """
        if joined is not None:
            return Tickets.of(self.collectors, self.socket.queue, joined)
        tickets = Tickets.of(self.collectors, self.queue, message.gathers)
        is_whole_input = not (self.inbound or message.argument or message.content_type == ABSENT)
        # A dead letter of a join that returns with another input does not pass the join again.
        return tickets.without(self.own_collectors) if is_whole_input else tickets

    @cached_property
    def own_collectors(self) -> list[str]:
        """The gathers and the join at the socket."""
        return [
            collector.name
            for collector in self.collectors.by_name.values()
            if collector.socket == self.socket.name
        ]

    @cached_property
    def plug_names(self) -> list[str]:
        """The plugs that the function may name."""
        return [plug.name for plug in self.outbound if plug.network == self.network]


def route_outcome(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime, jitter: float
) -> Finished:
    """Return what is committed for a call that ended; `jitter` in [0, 1) randomises a retry."""
    try:
        finished = _route(route, message, outcome, received_at, jitter)
        if outcome.sends:
            add_sends(finished, route, message, outcome)
        if outcome.failure:
            _note_dropped(finished, outcome, committed=len(_sends_to_commit(outcome)))
        if finished.outgoing and (outcome.failure is None or outcome.sends or outcome.retry):
            for outgoing in finished.outgoing:
                check_size(outgoing.message)
    except TooLarge as error:
        outcome.failure = Failure(type="TooLarge", message=f"{error}: {error.remedy}")
    except NoTarget as error:
        outcome.failure = Failure(type="send", message=error.message)
    else:
        return finished

    outcome.retry = None
    outcome.is_requeued = False
    finished = _route(route, message, outcome, received_at, jitter)
    _note_dropped(finished, outcome, committed=0)
    return finished


def _sends_to_commit(outcome: CallEnd) -> Sends:
    """Return the sends that are committed with an outcome."""
    if outcome.failure is None:
        return outcome.sends
    return tuple(send for send in outcome.sends if send.task_id)


def _note_dropped(finished: Finished, outcome: CallEnd, *, committed: int) -> None:
    """Add the event for the sends of a failed attempt, except the `committed` ones."""
    assert outcome.failure is not None
    is_all_in_frame = any(not send.task_id for send in outcome.sends)
    others = NONE_COLLECTED if is_all_in_frame else outcome.collected
    collected = Collected(len(outcome.sends) - committed + others.number, others.is_exact)
    for dropped in collected.dropped(finished.call.attempt, reason_for_drop(outcome.failure)):
        finished.events += (dropped.event(finished.call, outcome.finished_at),)


def _route(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime, jitter: float
) -> Finished:
    if outcome.failure is None:
        return _route_success(route, message, outcome, received_at)
    if outcome.retry or outcome.is_requeued or outcome.is_postponed:
        return _route_return(route, message, outcome, received_at)
    if outcome.failure.type == "cancelled" and not outcome.is_final:
        return _route_cancellation(route, message, outcome, received_at)
    if outcome.failure.type == "rejected" and route.processor.spec.type is ProcessorType.APPROVAL:
        return _route_rejection(route, message, outcome, received_at)

    rule = route.of_version(outcome.version).retry_rule(outcome.classes)
    delay = next_attempt(
        rule, message, outcome.failure, outcome.classes, jitter, outcome.retry_after
    )
    if delay is None or outcome.is_final or outcome.failure.type == DIVERGED:
        return _route_failure(route, message, outcome, received_at)

    if outcome.failure.type == "interrupted":  # no fault of the call, so it uses no retry
        message = structs.replace(message, polls=message.polls + 1)
    has_polled = is_poll(message, outcome.classes, outcome.retry_after)
    route_again = _route_poll if has_polled else _route_retry
    return route_again(route, message, outcome, received_at, delay)


def _route_return(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime
) -> Finished:
    """Send a call again without asking its rule for retries."""
    if outcome.is_postponed:
        return _route_poll(route, message, outcome, received_at, outcome.retry_after)
    requested = outcome.retry.delay if outcome.retry else 0.0
    return _route_retry(route, message, outcome, received_at, requested)


def add_sends(finished: Finished, route: CallRoute, message: Message, outcome: CallEnd) -> None:
    """Add the calls that the function sent to a commit; raises NoTarget."""
    sends = _sends_to_commit(outcome)
    calls = sent_calls(
        message, sends, route.network, route.queues, outcome.finished_at, names=route.names
    )
    if len(calls) < len(sends) and any(send.is_request for send in sends):
        _add_requests(finished, route, sends, outcome.finished_at)
    finished.sent += tuple(call for call, _ in calls)
    finished.outgoing += tuple(outgoing for _, outgoing in calls)
    finished.keys = keys_of(sends, route.network, route.names)
    finished.may_repeat = any(send.task_id for send in sends)
    if finished.may_repeat:
        finished.further_calls = further_calls(sends, calls, route.network)
    outputs = finished.call.outputs + sum(bool(call.parent) for call, _ in calls)
    finished.call = msgspec.structs.replace(finished.call, outputs=outputs)


def _add_requests(finished: Finished, route: CallRoute, sends: Sends, at: datetime) -> None:
    def queue_of(name: str) -> QueueName:
        return route.queues[socket_of_step(name, route.network, route.queues, route.names)]

    finished.requests = app_requests(sends, finished.call, queue_of, at)


def reject(
    route: CallRoute,
    message: Message,
    failure: Failure,
    at: datetime,
    joined: tuple[Gather, ...] | None = None,
    given: Value | None = None,
) -> Finished:
    """Return what is committed for a delivery that is given up without running.

    `joined` and `given` are `gathers` and `input` of `CallEnd`.
    """
    outcome = CallEnd(at, at, duration=0.0, failure=failure, gathers=joined, input=given)
    return _route_failure(route, message, outcome, at)


def skip(route: CallRoute, message: Message, at: datetime) -> Finished:
    """Return what is committed for an absence that no gather or join of its socket collects."""
    if failure := noticed_failure(message):
        finished = reject(route, message, failure, at)
        # Only a retry of the missing value can repair it.
        finished.outgoing = tuple(sent for sent in finished.outgoing if not _is_dead_letter(sent))
        return finished
    tickets = route.tickets(message).without(route.own_collectors)
    finished = forward(route, message, tickets.pass_on(message, (), reason=reason_of(message)), at)
    if is_lost(message):
        failure = Failure(type=OMITTED, message=f"the gather omits a value: {LOST_WAY}")
        finished.call = msgspec.structs.replace(finished.call, failure=failure)
    return finished


def resend(route: CallRoute, letter: Message, at: datetime) -> Finished:
    """Return the commit of the retry of a refused send, which only sends its value again."""
    record, outgoing = refused_sends.sent_again(letter, route.socket.queue, at)
    call = _record(route, letter, CallStatus.FINISHED, at, CallEnd(at, at, 0.0), outputs=1)
    return Finished(call=call, result=NULL, sent=(record,), outgoing=(outgoing,))


def _is_dead_letter(outgoing: Outgoing) -> bool:
    return bool(outgoing.message.reason)


def forward(
    route: CallRoute, message: Message, outgoing: Sequence[Outgoing], at: datetime
) -> Finished:
    """Return the commit of a call that only sends absences, or inputs of its socket's calls."""
    if any(sent.message.content_type != ABSENT for sent in outgoing):
        call = _record(route, message, CallStatus.JOINED, at, None, outputs=len(outgoing))
    else:
        call = _record(route, message, CallStatus.CANCELLED, at, None, outputs=len(outgoing))
        call = msgspec.structs.replace(call, failure=SKIPPED)
    return Finished(call=call, outgoing=tuple(outgoing))


def _route_success(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime
) -> Finished:
    has_outputs = (route.outbound or message.gathers) and not outcome.is_stream
    sent = _outputs(route, message, outcome) if has_outputs else []
    call = _record(route, message, CallStatus.FINISHED, received_at, outcome, outputs=len(sent))
    return Finished(
        call=call,
        result=outcome.result,
        outgoing=tuple(sent),
        sent=_delayed_calls(route, sent) if route.delayed_targets else (),
        record=route.processor.spec.track == "all",
    )


def _delayed_calls(route: CallRoute, sent: Sequence[Outgoing]) -> tuple[Call, ...]:
    return tuple(delayed_calls(route.network, route.delayed_targets, sent))


def _outputs(route: CallRoute, message: Message, outcome: CallEnd) -> list[Outgoing]:
    outputs = outcome.outputs
    if outputs is None:
        outputs = [CallOutput(outcome.result.body, outcome.result.content_type)]

    plugs = _plugs_for(route, outcome)
    if not route.collectors.by_name:
        scatters = message.gathers if outcome.gathers is None else outcome.gathers
        by_output = _messages_by_output(route, message, plugs, outputs, outcome, scatters)
        return [sent for messages in by_output for sent in messages]

    tickets = route.tickets(message, outcome.gathers)
    by_output = _messages_by_output(route, message, plugs, outputs, outcome, tickets.scatters)
    outgoing = [sent for messages in by_output for sent in messages]
    unchosen = route.collectors.unchosen_arguments(
        offered=(plug.queue for plug in route.outbound if plug.spec.kind is not PlugKind.ERROR),
        chosen={sent.queue for sent in outgoing},
    )
    if not outcome.scatter:
        return send_once(tickets, message, outgoing, unchosen)

    # A value may name a plug that is not among the routes of its call.
    used = queues_of(outgoing)
    chosen = [
        plug
        for plug in plugs
        if plug.queue in used or accepts(plug, CallOutput(b""), outcome.routes)
    ]
    forking = forking_plugs(route.collectors, route.socket.id, chosen)
    is_directed = any(
        output.plug and accepts(plug, output, None) for plug in forking for output in outputs
    )

    scatter = Scatter(tickets, message, route.socket.id, chosen)
    if not is_directed:
        return _scattered(scatter, by_output, unchosen)

    queues = [plug.queue for plug in chosen]
    pairs = ChosenPairs(route.collectors, scatter.open_joins(), message, queues)
    paired = pairs.keep_joins_of_several(Counter(map(queues_of, by_output)))
    scatter = Scatter(tickets, message, route.socket.id, chosen, is_directed=True, paired=paired)

    choices: Choices = {}
    with_pairs = []
    for messages in by_output:
        with_pairs.append(pairs.with_tickets(messages, queues_of(messages), choices))
        choices = with_choice(choices, queues_of(messages))
    return _scattered(scatter, with_pairs, unchosen) + pairs.absences(choices)


def _scattered(
    scatter: Scatter, by_output: Sequence[Sequence[Outgoing]], unchosen: Unchosen
) -> list[Outgoing]:
    """Return the messages for all values of a generator with their tickets, and its absences."""
    absences = scatter.report_choice(unchosen)
    scattered = [
        sent
        for index, messages in enumerate(by_output)
        for sent in scatter.value(index, len(by_output), messages)
    ]
    return scattered + absences + (scatter.surplus() if by_output else scatter.end(0, unchosen))


def _plugs_for(route: CallRoute, outcome: CallEnd) -> list[Plug]:
    """Return the plugs for the outputs; what no route of a router accepted goes to `unmatched`."""
    kind = PlugKind.RESULT
    type_ = route.processor.spec.type
    if type_ is ProcessorType.GATE:
        kind = kind if outcome.routes else PlugKind.REJECT
        outcome.routes = None
    elif type_ is ProcessorType.APPROVAL and outcome.failure:
        kind = PlugKind.REJECT
    elif type_ is ProcessorType.ROUTER:
        outcome.routes = outcome.routes or [UNMATCHED]
    return [plug for plug in route.outbound if plug.spec.kind is kind]


def _messages_by_output(
    route: CallRoute,
    message: Message,
    plugs: Sequence[Plug],
    outputs: list[CallOutput],
    outcome: CallEnd,
    scatters: tuple[Gather, ...],
) -> list[list[Outgoing]]:
    """Return the messages for each output, without tickets.

    `scatters` are the positions of the call among the values of earlier generators. No gather waits
    for these values yet; the positions are kept for a gather that is added later.
    """
    sent: list[list[Outgoing]] = [[] for _ in outputs]
    source = route.socket
    indexes_by_plug = [
        [n for n, output in enumerate(outputs) if accepts(plug, output, outcome.routes)]
        for plug in plugs
    ]

    # A gather that is added later would take one of several messages for the whole position.
    if scatters and sum(map(len, indexes_by_plug)) > 1:
        scatters = ()
    is_ungathered = outcome.scatter and not route.collectors.gathers_of(source.id)
    has_positions = is_ungathered and sum(map(bool, indexes_by_plug)) == 1

    for plug, accepted in zip(plugs, indexes_by_plug, strict=True):
        for index, number in enumerate(accepted):
            gathers = scatters
            if has_positions:
                gathers += (Gather(source.name, message.id, index, len(accepted), source.id),)
            child = child_message(plug, message, index, outputs[number], gathers)
            sent[number].append(over_plug(plug, child, outcome.finished_at))
    return sent


def accepts(plug: Plug, output: CallOutput, routes: list[str] | None) -> bool:
    """Return whether an output goes over a plug; `routes` are those that its call chose."""
    if output.plug is None and routes is None:
        return True
    targets = {plug.spec.target, named_target(plug.spec)}
    names = {
        plug.spec.route,
        plug.name,
        *targets,
        *(processor_of(name) for name in targets),
    }
    if output.plug is not None:
        return output.plug in names
    return routes is None or not names.isdisjoint(routes)


def _unfinished_tickets(route: CallRoute, message: Message, outcome: CallEnd) -> Tickets:
    """Return the tickets of a call without a result; a stream has passed on parts of them."""
    tickets = route.tickets(message, outcome.gathers)
    if not outcome.is_stream:
        return tickets
    plugs = [plug for plug in route.outbound if plug.spec.kind is PlugKind.RESULT]
    return Scatter(tickets, message, route.socket.id, plugs).unfinished()


def _route_retry(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime, delay: float
) -> Finished:
    call = _record(route, message, CallStatus.RETRYING, received_at, outcome)
    next_message = msgspec.structs.replace(
        message, attempt=message.attempt + 1, again=False, resent=False
    )
    if route.inbound and next_message.expires:  # the `ttl` of its plug, which begins again
        next_message = msgspec.structs.replace(next_message, expires=None)

    queue = route.queue
    if outcome.retry:
        queue, next_message = next_input(
            next_message, outcome.retry, route.network, route.queues, route.names
        )

    note = f"attempt {message.attempt}: {_summary(outcome.failure)}; retry in {delay:.1f} s"
    return Finished(
        call=call,
        outgoing=(Outgoing(queue=queue, message=next_message, delay=delay),),
        events=(call_event(call, "retried", note, outcome.finished_at),),
    )


def _route_poll(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime, delay: float
) -> Finished:
    # The poll has worked, so earlier errors no longer count.
    counted = structs.replace(message, polls=message.attempt)
    finished = _route_retry(route, counted, outcome, received_at, delay)
    finished.is_poll = True
    if (failure := outcome.failure) and failure.type != POLL:  # a subclass
        as_poll = structs.replace(failure, type=POLL, message=f"{failure.type}: {failure.message}")
        finished.call = structs.replace(finished.call, failure=as_poll)
    # A call may poll for weeks, so only attempts 1, 2, 4, 8 and so on leave an event.
    if message.attempt.bit_count() > 1:
        finished.events = ()
    return finished


def _recorded_failure(
    route: CallRoute, message: Message, outcome: CallEnd, given: Value
) -> Failure:
    """Return the failure of a call as its record and its handlers get it."""
    assert outcome.failure is not None
    failure = _with_hint(outcome.failure, message, route.socket)
    if given.content_type == HIDDEN and failure.reason == _HIDDEN_MISFIT.type:
        failure = _HIDDEN_MISFIT
    document = failure_document(failure, message, route.socket.name, route.worker, given)
    if outcome.hidden_input:
        return with_original_input(document, outcome.hidden_input, given)
    return document


def _route_failure(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime
) -> Finished:
    given = route.shown(outcome.input or message)
    is_hidden = given.content_type == HIDDEN
    failure = _recorded_failure(route, message, outcome, given)
    tickets = _unfinished_tickets(route, message, outcome)

    plugs = [plug for plug in route.outbound if plug.spec.kind is PlugKind.ERROR]
    # Plugs of other networks report failures, but do not take the messages from the dead letters.
    is_unhandled = all(plug.network != route.network for plug in plugs)
    has_expired = failure.reason == EXPIRED.type  # as after a `ttl`

    report = with_whole_input(failure, given) if plugs else None
    # Without a record of its whole input, only its message can repeat the call.
    is_partial = outcome.input is None and is_partial_input(route, message)
    lacks_input = is_hidden or report is None or is_partial
    needs_dead_letter = (is_unhandled or has_expired or lacks_input) and not failure.is_expected

    # Such a call can be retried and fail again, and each report needs a separate ID.
    may_return = needs_dead_letter or tickets.carried or outcome.is_stream
    number = int(outcome.finished_at.timestamp() * 1e6) if may_return else 0
    document = Value(msgspec.json.encode(report or failure))
    scatters = tickets.scatters if len(plugs) == 1 and not outcome.is_stream else ()
    reports = [
        over_plug(
            plug,
            child_message(plug, message, number, document, scatters),
            outcome.finished_at,
        )
        for plug in plugs
    ]

    call = _record(route, message, CallStatus.FAILED, received_at, outcome)
    after = after_failure(tickets, message, call, reports)
    call = msgspec.structs.replace(call, failure=failure, outputs=after.outputs)
    sent = after.outgoing

    if needs_dead_letter or after.is_awaited:
        letter = _with_joined_tickets(route, message, outcome.gathers)
        if not is_partial_input(route, message):
            letter = after.for_retry(letter)
        sent.append(_dead_letter(dead_queue(route.socket.queue), route.queue, letter, failure))

    event = call_event(call, "failed", _summary(failure), outcome.finished_at)
    return Finished(
        call=call,
        outgoing=tuple(sent),
        sent=(*_delayed_calls(route, sent), *after.records),
        events=(event, *after.events(call)),
    )


def _with_joined_tickets(
    route: CallRoute, message: Message, joined: tuple[Gather, ...] | None
) -> Message:
    """Return the last value of a join with the tickets of all, for a retry with another input."""
    if joined is None:
        return message
    carried = Tickets.of(route.collectors, route.queue, message.gathers).carried
    of_socket = (carried[name] for name in route.own_collectors if name in carried)
    return msgspec.structs.replace(message, gathers=(*joined, *of_socket))


def is_partial_input(route: CallRoute, message: Message) -> bool:
    """Return whether a message has only a part of an input: a value for a join or gather."""
    return bool(message.argument or (route.inbound and (route.waits or route.inbound.spec.gather)))


def _route_cancellation(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime
) -> Finished:
    """Close a cancelled call: nothing is sent to error plugs or dead letters."""
    assert outcome.failure is not None
    call = _record(route, message, CallStatus.CANCELLED, received_at, outcome)
    tickets = _unfinished_tickets(route, message, outcome)
    # In a cancelled run, each further absence would be cancelled, too.
    if message.content_type == ABSENT and outcome.gathers is None:
        tickets = tickets.holding({})
    after = after_cancellation(tickets, message, call)
    given = route.shown(outcome.input or message)
    failure = failure_document(outcome.failure, message, route.socket.name, route.worker, given)
    return Finished(
        call=msgspec.structs.replace(call, failure=failure, outputs=after.outputs),
        outgoing=tuple(after.outgoing),
        sent=tuple(after.records),
        events=(call_event(call, "cancelled", failure.message, outcome.finished_at),),
    )


def _route_rejection(
    route: CallRoute, message: Message, outcome: CallEnd, received_at: datetime
) -> Finished:
    """Close a call that a person rejected as a cancelled one.

    Its result is for the plugs with `on: reject`.
    """
    finished = _route_cancellation(route, message, outcome, received_at)
    finished.outgoing = tuple(_outputs(route, message, outcome))
    finished.sent = ()
    finished.call = msgspec.structs.replace(finished.call, outputs=len(finished.outgoing))
    return finished


def _dead_letter(queue: QueueName, origin: str, message: Message, failure: Failure) -> Outgoing:
    reason = _summary(failure)[:500]
    return Outgoing(
        queue=queue,
        message=msgspec.structs.replace(
            message,
            reason=reason,
            origin=origin,
            polls=message.attempt - 1,  # a retry by a user has all automatic retries again
            again=False,
            resent=False,
            scheduled=False,
            expires=None,
        ),
    )


def _record(
    route: CallRoute,
    message: Message,
    status: CallStatus,
    received_at: datetime,
    outcome: CallEnd | None,
    *,
    outputs: int = 0,
) -> Call:
    return call_of(
        message,
        network=route.network,
        socket=route.socket.name,
        status=status,
        worker=route.worker,
        agent=route.agent,
        received_at=received_at,
        started_at=outcome.started_at if outcome else None,
        finished_at=outcome.finished_at if outcome else received_at,
        duration=outcome.duration if outcome else None,
        outputs=outputs,
        failure=outcome.failure if outcome else None,
        output=outcome.printed if outcome else "",
        size=full_size(outcome.result.body) if outcome and not outcome.failure else 0,
        version=outcome.version if outcome else 0,
    )


def running_record(
    route: CallRoute,
    message: Message,
    received_at: datetime,
    started_at: datetime,
    version: int = 0,
) -> Call:
    """Return the record of a running call."""
    call = _record(route, message, CallStatus.RUNNING, received_at, None)
    return msgspec.structs.replace(call, started_at=started_at, finished_at=None, version=version)


def waiting_record(route: CallRoute, message: Message, *, received_at: datetime) -> Call:
    """Return the record of a call whose value waits for its join."""
    call = _record(route, message, CallStatus.WAITING, received_at, None)
    return msgspec.structs.replace(call, finished_at=None)


def call_event(call: Call, action: str, note: str, at: datetime) -> Event:
    """Return an event of a call."""
    return Event(
        id=0,
        at=at,
        kind="call",
        object=call.id,
        action=action,
        note=note,
        network=call.network,
        run_id=call.run_id,
    )


def _summary(failure: Failure | None) -> str:
    return f"{failure.type}: {without_values(failure)}" if failure else ""


def _with_hint(failure: Failure, message: Message, socket: Socket) -> Failure:
    """Return a failure that explains why `context.due_at` is None, if that has caused it."""
    if message.due or "NoneType" not in failure.message or "due_at" not in failure.traceback:
        return failure
    hint = "context.due_at is None, because no schedule started this run"
    if hint in failure.message:  # that of a step
        return failure
    if socket.spec.schedule:
        hint += f"; use flowctl schedule fire {socket.name}"
    return structs.replace(failure, message=f"{failure.message} ({hint})")
