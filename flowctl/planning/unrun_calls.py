"""What follows when a message ends without a worker: it expired, was purged or lost its queue.

The call fails or is cancelled as if a worker had ended it, so gathers, canvases and error plugs
continue. A message loses its queue when its socket or plug is removed. Pure.

The same code ends a value after the timeout of its join (`timed_out`), and a failed call that a
user deletes (`given_up`). `model/calls/failed_tickets.py` decides what the collectors get.
"""

from collections.abc import Sequence
from datetime import datetime

from msgspec import Raw, Struct, json, structs

from flowctl.base.text.formatting import duration
from flowctl.model.addresses import QueueName, SocketName, dead_queue, queue_of
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.call_events import BY_USER, LOST_START
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.failed_tickets import (
    Aftermath,
    after_cancellation,
    after_failure,
    after_removal,
)
from flowctl.model.calls.hidden_inputs import shown_input
from flowctl.model.calls.inputs import ARGUMENTS, StoredInput, as_json, keep
from flowctl.model.calls.joining import (
    JOIN_TIMEOUT,
    Arrival,
    ExpiredValue,
    Slot,
    collected,
    tickets_of_values,
)
from flowctl.model.calls.messages import (
    BROKER_REASONS,
    PURGED,
    REMOVED,
    Failure,
    Gather,
    Message,
    Outgoing,
)
from flowctl.model.calls.plug_messages import (
    SKIPPED,
    child_message,
    failure_document,
    over_plug,
    with_whole_input,
)
from flowctl.model.calls.scatters import Scatter
from flowctl.model.calls.tickets import (
    ABSENT,
    FAILED_HERE,
    Tickets,
    at_stream_end,
    branch,
    reason_of,
)
from flowctl.model.calls.values import HIDDEN, Value
from flowctl.model.networks.collectors import NO_COLLECTORS, Collectors
from flowctl.model.networks.flow import Plug, PlugKind, Socket, Track
from flowctl.model.networks.waits import Join
from flowctl.model.states import TERMINAL, CallStatus


class Destination(Struct, frozen=True, kw_only=True):
    """The socket that the messages of a queue were for."""

    queue: QueueName
    network: str
    socket: SocketName
    track: Track = Track.ALL
    hide_input: bool = False
    parameters: tuple[str, ...] = ()
    error_plugs: Sequence[Plug] = ()
    collectors: Collectors = NO_COLLECTORS
    is_gather: bool = False
    """Whether the queue is that of a plug with `gather`."""
    waits: Sequence[str] = ()
    """With `wait: all`, the plugs into the socket, in the order of its input."""
    priority: str = ""
    """That of the messages in the queue that have none."""


class UnrunCall(Struct, frozen=True, kw_only=True):
    """A message that ended without a worker."""

    message: Message
    destination: Destination
    failure: Failure

    @property
    def awaits_backoff(self) -> bool:
        """Whether it is a retry that no worker has received; a lease is then of a past attempt."""
        message = self.message
        return message.attempt > 1 and message.delayed_until is not None and not message.again

    @property
    def is_purged_repeat(self) -> bool:
        """Whether it was purged, and another message of its call may exist."""
        return self.failure.type == PURGED and (self.message.keyed or self.message.again)

    def ends(self, record: Call) -> bool:
        """Return whether a recorded call waits for this message, not a later attempt or send."""
        sent_at = self.message.sent_at
        # The record of a retry has the attempt that failed.
        awaited = record.attempt + 1 if record.status is CallStatus.RETRYING else record.attempt
        is_later = awaited > self.message.attempt or (
            record.sent_at and sent_at and record.sent_at > sent_at
        )
        return not is_later and record.status not in (*TERMINAL, CallStatus.WAITING)

    def with_interruption(self, record: Call) -> UnrunCall:
        """Return this end with a warning, if the record shows that the function had started."""
        is_unfinished = record.status in (CallStatus.RECEIVED, CallStatus.RUNNING)
        if not (record.started_at and is_unfinished):
            return self
        return self._with_warning("the call had started before, and may have had effects")

    def with_possible_copy(self, *, is_leased: bool) -> UnrunCall:
        """Return this end with a warning, if a worker may have another message of the call."""
        if not (self.message.resent or (is_leased and not self.awaits_backoff)):
            return self
        return self._with_warning("a worker may have a second copy of the call, which still runs")

    def _with_warning(self, warning: str) -> UnrunCall:
        if self.failure.type not in (PURGED, *BROKER_REASONS):
            return self
        return structs.replace(self, failure=self.failure.with_warning(warning))

    def corrects(self, record: Call) -> bool:
        """Return whether a call had lost its consumer, and its message now ended otherwise."""
        was_orphaned = (
            record.is_unrun and record.failure is not None and record.failure.type == REMOVED
        )
        return was_orphaned and self.failure.type != REMOVED


def outcome(
    unrun: UnrunCall, at: datetime, joined: Sequence[Slot] = ()
) -> tuple[Finished, Arrival | None]:
    """Return what is committed for a call, and the absence that takes its place.

    There is an absence only if a collector consumes the queue of the call.

    `joined` are its values if it has completed a join or gather.
    """
    destination = unrun.destination
    # Later calls inherit the priority that a worker would have given to this one.
    message = structs.replace(
        unrun.message, priority=unrun.message.priority or destination.priority
    )
    unrun = structs.replace(unrun, message=message)

    tickets = _tickets(unrun, joined)
    is_absence = message.content_type == ABSENT and not joined
    whole = _joined_input(destination, joined) if joined else message
    given = shown_input(whole, hide_input=destination.hide_input, parameters=destination.parameters)
    failure = failure_document(
        SKIPPED if is_absence else unrun.failure, message, destination.socket, "", given
    )

    has_failed = failure.type in (*BROKER_REASONS, JOIN_TIMEOUT, LOST_START.type)
    status = CallStatus.FAILED if has_failed else CallStatus.CANCELLED
    call = structs.replace(_call(destination, message, status), failure=failure, finished_at=at)
    after = _aftermath(unrun, tickets, call, given, is_absence=is_absence)
    call = structs.replace(call, outputs=after.outputs)

    # An absence for this same queue is stored directly: it could expire there as the message did.
    arrivals = (_arrival(destination, sent) for sent in after.outgoing)
    arrival = next(filter(None, arrivals), None)
    sent = [
        output for output in after.outgoing if not arrival or output.message.id != arrival.call.id
    ]
    if failure.type == JOIN_TIMEOUT and (
        after.is_awaited or not _is_reported(destination, given, failure)
    ):
        sent.append(_dead_letter(destination, message, failure))

    failure_events = [_failure_event(call, failure, at)] if has_failed else []
    is_gathered = any(collector.queue == destination.queue for collector in tickets.awaiting())
    # A single value of a gather or join is not the input of the function.
    is_whole = message.content_type and not (is_absence or is_gathered or message.argument)
    finished = Finished(
        call=call,
        outgoing=tuple(sent),
        sent=tuple(after.records),
        events=(*failure_events, *after.events(call)),
        given=keep(given) if joined or is_whole else StoredInput(),
        pointer=message.canvas,
    )

    if destination.track is Track.NONE:
        finished.omit_payloads()
    return finished, arrival


def _failure_event(call: Call, failure: Failure, at: datetime) -> Event:
    return Event(
        id=0,
        at=at,
        kind="call",
        object=call.id,
        action="failed",
        note=f"{failure.type}: {failure.message}",
        network=call.network,
        run_id=call.run_id,
    )


def _joined_input(destination: Destination, joined: Sequence[Slot]) -> Value:
    """Return the input that the function would have received from a complete join or gather."""
    values = [
        (slot.argument, Raw(as_json(slot.message)))
        for slot in joined
        if slot.message.content_type != ABSENT
    ]
    if destination.is_gather:
        return Value(json.encode([value for _, value in values]))
    named = dict(values)
    if destination.waits:
        return Value(json.encode([named[plug] for plug in destination.waits if plug in named]))
    return Value(json.encode(named), ARGUMENTS)


def _tickets(unrun: UnrunCall, joined: Sequence[Slot]) -> Tickets:
    destination = unrun.destination
    collectors = destination.collectors
    if joined:
        return tickets_of_values(collectors, destination.socket, destination.queue, joined)
    tickets = Tickets.of(collectors, destination.queue, unrun.message.gathers)
    if unrun.failure.type != JOIN_TIMEOUT:
        return tickets
    return tickets.without(
        collector.name for collector in tickets.awaiting() if collector.queue == destination.queue
    )


def _aftermath(
    unrun: UnrunCall, tickets: Tickets, call: Call, given: Value, *, is_absence: bool
) -> Aftermath:
    """Return what follows from the end of a call.

    Unless a user has cancelled it, its message may return.
    """
    message = unrun.message
    if is_absence and unrun.failure.type == BY_USER.type:  # with its run
        return Aftermath([], [], False)

    if is_absence:
        # Part 0 of 1 is the whole ticket; the branch only adds the mark of the failure.
        carried = {
            name: branch(ticket, 0, 1, FAILED_HERE) for name, ticket in tickets.carried.items()
        }
        return Aftermath(
            tickets.holding(carried).pass_on(message, (), reason=reason_of(message)), [], False
        )

    if unrun.failure.type == BY_USER.type:
        return after_cancellation(tickets, message, call)
    is_reported = call.status is CallStatus.FAILED and not message.canvas
    reports = _reports(unrun, call, given, tickets.scatters) if is_reported else []
    return after_failure(tickets, message, call, reports)


def timed_out(
    value: ExpiredValue, destination: Destination, join: Join, needed: Sequence[str], at: datetime
) -> Finished:
    """Return what is committed for a value after the timeout of its join.

    `needed` are the arguments of the join.

    It becomes a dead letter unless an error plug of its network takes it, within the failure.
    """
    argument = value.slot.argument
    message = value.slot.message
    missing = [name for name in needed if name not in value.present]
    failure = Failure(
        type=JOIN_TIMEOUT,
        message=(
            f"no value for {' and '.join(missing) or 'another argument'} within "
            f"{duration(join.timeout)}"
        ),
        details={
            "argument": argument,
            "missing": missing,
            "by": join.declared.by,
            "value": value.field,
        },
    )
    message = structs.replace(message, argument=argument)
    return outcome(UnrunCall(message=message, destination=destination, failure=failure), at)[0]


def given_up(
    letter: Message,
    call: Call,
    destination: Destination,
    socket: Socket,
    plugs: Sequence[Plug],
    *,
    has_fired: bool,
    passed: int,
) -> Aftermath:
    """Return what follows when a user deletes a failed call with its dead letter.

    It `has_fired` if it completed a join or gather, and its stream has `passed` on so many values.
    """
    tickets = Tickets.of(destination.collectors, destination.queue, letter.gathers)
    if has_fired or letter.reason.startswith(f"{JOIN_TIMEOUT}:"):
        tickets = tickets.without(
            collector.name for collector in tickets.awaiting() if collector.socket == socket.name
        )
    if passed or (socket.spec.stream and not call.is_unrun):
        outbound = [plug for plug in plugs if plug.spec.source == socket.name]
        results = [plug for plug in outbound if plug.spec.kind is PlugKind.RESULT]
        tickets = Scatter(tickets, letter, socket.id, results).unfinished()
    reports = [Outgoing(queue=plug.queue, message=letter) for plug in destination.error_plugs]
    after = after_removal(tickets, letter, call, reports)
    return after._replace(outgoing=[at_stream_end(sent, passed) for sent in after.outgoing])


def _is_reported(destination: Destination, given: Value, failure: Failure) -> bool:
    """Return whether an error plug of the same network takes a value, within its failure."""
    has_plug = any(plug.network == destination.network for plug in destination.error_plugs)
    return (
        has_plug and given.content_type != HIDDEN and with_whole_input(failure, given) is not None
    )


def _dead_letter(destination: Destination, message: Message, failure: Failure) -> Outgoing:
    reason = f"{failure.type}: {failure.message}"
    letter = structs.replace(
        message, reason=reason, origin=destination.queue, again=False, resent=False
    )
    letter = structs.replace(letter, polls=message.attempt - 1)  # as for a call that has run
    return Outgoing(queue=dead_queue(destination.queue), message=letter)


def _reports(
    unrun: UnrunCall, call: Call, given: Value, scatters: tuple[Gather, ...]
) -> list[Outgoing]:
    message = unrun.message
    at = call.finished_at
    assert at is not None
    assert call.failure is not None
    # The dead letter can be sent again and fail again, and each report needs a separate ID.
    number = int(at.timestamp() * 1e6)
    report = Value(json.encode(with_whole_input(call.failure, given) or call.failure))
    plugs = unrun.destination.error_plugs
    # Positions cannot be divided among several messages; see `Tickets.scatters`.
    scatters = scatters if len(plugs) == 1 else ()
    return [
        over_plug(plug, child_message(plug, message, number, report, scatters), at)
        for plug in plugs
    ]


def _arrival(destination: Destination, sent: Outgoing) -> Arrival | None:
    """Return the arrival of an absence for the collector that consumes the same queue, if any."""
    absence = sent.message
    if sent.queue != destination.queue or absence.content_type != ABSENT:
        return None
    tickets = Tickets.of(destination.collectors, sent.queue, absence.gathers)
    for collector in tickets.awaiting():
        if collector.queue == sent.queue:
            socket = queue_of(destination.network, destination.socket)
            slot = Slot(socket=socket, key="", argument="", message=absence)
            call = _call(destination, absence, CallStatus.WAITING)
            return collected(collector, tickets.carried[collector.name], slot, call)
    return None


def _call(destination: Destination, message: Message, status: CallStatus) -> Call:
    return call_of(
        message,
        network=destination.network,
        socket=destination.socket,
        status=status,
        worker="",
        agent="",
        outputs=0,
    )
