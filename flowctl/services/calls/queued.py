"""Finds a call in the records, or as a queued message.

A call is recorded when a worker commits it, or after it has run for a second. Until then only its
message exists.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from msgspec import Struct, structs

from flowctl.base.text.formatting import clock_time, plural
from flowctl.broker.base import Envelope, QueuePosition
from flowctl.errors import Denied, NotFound, StateDenied, TimedOut
from flowctl.model.addresses import (
    NO_QUEUE,
    QueueName,
    is_trash,
    network_of,
    queue_of,
    queue_prefix,
    trashed_queue,
)
from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call, Result
from flowctl.model.calls.cancellation_keys import Recipient
from flowctl.model.calls.held_calls import HeldCall, HeldQuery
from flowctl.model.calls.messages import Failure, Message, Timer
from flowctl.model.calls.values import Value
from flowctl.model.calls.waits import held_text
from flowctl.model.cluster.access import Role
from flowctl.model.cuts import ALL, at_limit
from flowctl.model.ids import CallId, RunId, is_id
from flowctl.model.networks.flow import Socket, Track
from flowctl.model.states import CallStatus
from flowctl.model.summaries import CallRecords, QueueRow
from flowctl.services.control import Control
from flowctl.services.waiting import ConditionState
lazy from flowctl.services import waiting
lazy from flowctl.services.calls import calls, due_labels
lazy from flowctl.services.cluster import health
lazy from flowctl.services.queues import backlog, hidden_messages, queues, stored_calls, trash
lazy from flowctl.services.records import events
lazy from flowctl.services.waits import waits

_SEARCHES = (1.0, 2.5)
"""Seconds to wait for the record of a call after each search of RabbitMQ.

A search does not find delivered messages.

Within a second a worker starts a call that it received, or returns its message. After another
second the call is recorded as running.
"""
RECORDED_WITHIN = sum(_SEARCHES)
"""Seconds after which a call that has left its queue has a record."""
EXPIRED = "records are deleted after a while: `flowctl gc --dry-run` reports when"
UNSEARCHED = "it may still be queued: this account may not search queues"
"""`outcomes.py` recognizes by this remedy that a `NotFound` does not prove a call missing."""


class QueuedCall(Struct, frozen=True, kw_only=True):
    """A call, taken from its message if it is not recorded yet."""

    call: Call
    waits: str = ""
    """Where the call waits, and why; empty if the call runs or has ended."""
    given: Value | None = None
    """The input in its message; None if only the record was read, or payloads are hidden."""


def find(control: Control, name: str) -> QueuedCall:
    """Return the call with this ID, also a queued one; a prefix finds those in the database.

    Raises:
        NotFound: there is none.
    """
    try:
        call = calls.find(control, name)
    except NotFound:
        name = calls.complete_id(control, name)
        if not is_id(name):
            raise
    else:  # a call that a function sent is on record during its delay
        if call.status is CallStatus.QUEUED and (timer := _timer_of(control, call.id)):
            return _find_delayed(control, timer)
        return QueuedCall(call=call, waits=waits.explain(control, [call]).get(call.id, ""))
    if (account := control.store.accounts.cached) and account.role is Role.CALLER:
        raise NotFound("call", name, remedy=UNSEARCHED)
    # In the order in which a message moves: timer, outbox, queue, held call, record. So none is
    # missed on its way.
    if timer := _timer_of(control, name):
        return _find_delayed(control, timer)
    return _find_held(control, name) or _search(control, name)


def is_at_embedded_broker(control: Control, call_id: str) -> bool:
    """Return whether a call is in the queue of a socket; False with RabbitMQ, whose search is slow.

    Unlike `find`, this does not read why the call waits.
    """
    if not control.settings.broker.startswith("embedded:"):
        return False
    names = [socket.queue for socket in control.store.flows.sockets()]
    return backlog.locate_envelope(control, call_id, names) is not None


def find_first(control: Control, name: str) -> QueuedCall:
    """Like `find`; a user who may not read messages also finds the first call of a listed run."""
    try:
        control.may_read_messages(*control.limits())
    except Denied:
        with suppress(Denied):  # an account that may only call
            if listed := _find_listed(control, RunId(calls.complete_id(control, name))):
                return listed
    return find(control, name)


def _find_listed(control: Control, run_id: RunId) -> QueuedCall | None:
    """Return the first call of a run that `queued_runs.py` names, without its input."""
    if not is_id(run_id) or control.store.traffic.run_search.known([run_id]):
        return None

    sockets = {socket.queue: socket for socket in control.store.flows.sockets()}
    if control.settings.broker.startswith("embedded:"):
        located = backlog.locate_envelope(control, run_id, sockets)
    else:
        located = _locate_by_tag(control, run_id, sockets)
    if located is None:
        return None

    queue, envelope = located
    if envelope.run_id != run_id:
        return None

    empty = Message.first(CallId(run_id), Value(b"", ""))
    message = structs.replace(empty, sent_at=envelope.sent_at)
    position = QueuePosition(queue=queue, message=message, delivered=envelope.delivered)
    first = _describe_queued(control, position, None)
    if first.call.status is not CallStatus.QUEUED or envelope.delivered:
        return QueuedCall(call=first.call, waits=first.waits)

    why = _unserved_reason(control, first.call.network, first.call.socket)
    return QueuedCall(call=first.call, waits=f"in {queue}" + (f": {why}" if why else ""))


def _locate_by_tag(
    control: Control, run_id: RunId, sockets: Mapping[QueueName, Socket]
) -> tuple[QueueName, Envelope] | None:
    """Return the queue to which a run without a record was sent, if the run must still be there."""
    sent = control.store.traffic.run_search.tagged_send(run_id)
    if sent is None:
        return None
    queue = control.store.renaming.history().present(queue_of(sent.network, sent.socket), sent.at)
    if queue not in sockets or not calls.is_recorded(control, sockets[queue]):
        return None
    depth = backlog.due_depths(control, [queue]).get(queue)
    return (queue, Envelope(run_id, "", sent.at)) if depth and depth.ready else None


def _find_held(control: Control, name: str) -> QueuedCall | None:
    """Return a call that is held, or that a worker has taken from the held calls."""
    queue = NO_QUEUE
    with suppress(StateDenied):  # an account that may only call
        queue = stored_calls.held_queue(control, name)
    if not queue:
        return None
    for held in waits.held_calls(control, HeldQuery(ids=[name])):
        (shown,) = hidden_messages.shown(control, held.socket, [held.message])
        given = shown if held.message.content_type else None
        text = _describe_held(control, held)
        return QueuedCall(call=waits.call_of_held(held), waits=text, given=given)
    message = Message.first(CallId(name), Value(b"", ""))
    position = QueuePosition(queue=queue, message=message, delivered=True)
    return structs.replace(_describe_queued(control, position, None), given=None)


def _describe_held(control: Control, held: HeldCall) -> str:
    """Return what a held call waits for, and whether its socket is paused."""
    pause = waits.pause_of(control, held.socket)
    return held_text(held, control.clock.now(), pause, waits.failed_ahead(control, held))


def _search(control: Control, name: str) -> QueuedCall:
    """Return a call that was neither recorded nor delayed a moment ago."""
    unsent = stored_calls.unsent_message(control, name)
    queue_rows = {
        row.name: row for row in [*queues.list_with_orphans(control), *trash.list_trash(control)]
    }
    outside = QueuePosition(queue=unsent.queue, message=unsent.message) if unsent else None

    # The embedded broker knows what workers have received: there a call is either queued or on
    # record.
    is_embedded = control.settings.broker.startswith("embedded:")
    remedy = _why_unrecorded(control)

    for timeout in (0.0,) if is_embedded else _SEARCHES:
        try:
            control.may_read_messages(*control.limits())
            position = backlog.locate(control, name, queue_rows)
        except Denied:  # the user may not read queues, but records
            position = None
            remedy = UNSEARCHED

        if held := _find_held(control, name):
            return held
        if position:
            if stored_calls.is_purged_copy(control, position.queue, name):
                position = structs.replace(
                    position, queue=trashed_queue(position.queue), delivered=True
                )
            return _describe_queued(control, position, queue_rows.get(position.queue))

        if call := _await_record(control, name, 0.0 if outside else timeout):
            return QueuedCall(call=call)
        if outside:
            return _describe_queued(control, outside, queue_rows.get(outside.queue))

    raise NotFound("call", name, remedy=remedy)


def _why_unrecorded(control: Control) -> str:
    if all(processor.spec.track is Track.ALL for processor in control.store.flows.processors()):
        return EXPIRED
    return f"with `track: errors` or `none`, a call that succeeds has no record; {EXPIRED}"


def _timer_of(control: Control, call_id: str) -> Timer | None:
    """Return the timer of a delayed call, with an empty message if the user may not read queues."""
    timer = stored_calls.timer_of(control, call_id)
    if timer is not None:
        with suppress(Denied):
            control.may_read_messages(network_of(timer.queue))
            return stored_calls.timer_of(control, call_id, with_payload=True)
    return timer


def delay_of(control: Control, call_id: str) -> str:
    """Return a sentence about a call that is delayed or held; empty if it is not."""
    timer = stored_calls.timer_of(control, call_id)
    if timer is None or is_trash(timer.queue):
        held = waits.held_calls(control, HeldQuery(ids=[call_id]))
        return f"the call is held: {_describe_held(control, held[0])}" if held else ""
    return f"the call is delayed until {clock_time(timer.due_at, 'seconds')}"


def _find_delayed(control: Control, timer: Timer) -> QueuedCall:
    queue_rows = {row.name: row for row in queues.rows_of(control)}
    if is_trash(timer.queue):
        queue_rows = {row.name: row for row in trash.list_trash(control)}
    message = structs.replace(timer.message, delayed_until=timer.due_at)
    queued_call = _describe_queued(
        control, QueuePosition(queue=timer.queue, message=message), queue_rows.get(timer.queue)
    )
    return queued_call if message.content_type else structs.replace(queued_call, given=None)


def records(control: Control, call: Call) -> CallRecords:
    """Return all records of a call."""
    given, result = payloads(control, call)
    outputs, total = calls.page(control, CallFilter(parent=call.id, ascending=True))
    cut = at_limit(len(outputs), "first", total).referring_to(f"flowctl trace {call.id[:12]}")
    newest_events, event_cuts = events.of_call(control, call.id, limit=50)
    return CallRecords(
        call=call,
        given=given,
        result=result,
        sent=outputs,
        again=control.store.traffic.calls.replays([call.id]),
        events=newest_events,
        tags=due_labels.tags_of(control, call.run_id),
        dropped_sends=events.dropped_sends(control, call.id),
        sent_cuts=(cut,) if total > len(outputs) else (),
        event_cuts=event_cuts,
    )


def payloads(control: Control, call: Call) -> tuple[Value | None, Result | None]:
    """Return the input and the result of a call, as far as they are recorded and readable."""
    traffic = control.store.traffic
    given = None
    with suppress(NotFound, StateDenied):  # an account may not be allowed to read payloads
        given = traffic.calls.input(call.id) or traffic.calls.stand_in(call.id)
        return given, traffic.calls.result(call.id)
    return given, None


def large_results(control: Control, calls: Sequence[Call]) -> dict[str, bytes]:
    """Return the results of a run that contain references, by their call.

    There are none if payloads are hidden.
    """
    with suppress(StateDenied):
        return control.store.values.results_with_references([call.id for call in calls])
    return {}


def run(control: Control, name: str) -> list[Call]:
    """Return the `calls.trace` of a run, or the call that it begins with while that is queued.

    Raises:
        NotFound: there is neither such a run nor such a call.
    """
    try:
        return waits.with_held(control, calls.trace(control, name), ALL)
    except NotFound:
        return [find_first(control, name).call]


def _await_record(control: Control, name: str, timeout: float) -> Call | None:
    """Return the record of a call as soon as there is one, or None after `timeout` seconds."""
    recorded: list[Call] = []

    def look() -> ConditionState:
        with suppress(NotFound):
            recorded.append(calls.find(control, name))
        return ConditionState(bool(recorded), name)

    if not look().done and timeout:
        with suppress(TimedOut):
            waiting.until(look, control.clock, timeout=timeout)
    return recorded[0] if recorded else None


def _describe_queued(control: Control, position: QueuePosition, row: QueueRow | None) -> QueuedCall:
    message = position.message
    network = row.network if row else network_of(position.queue)
    socket = _socket(control, position.queue, row, network)
    status, why = _status_in_queue(control, position, row, network, socket)

    failure = None
    if status in (CallStatus.FAILED, CallStatus.CANCELLED):
        failure = Failure(type=message.reason or status, message=why)

    call = call_of(
        message,
        network=network,
        socket=socket,
        status=status,
        worker="",
        agent="",
        outputs=0,
        failure=failure,
    )

    (shown,) = hidden_messages.shown(control, position.queue, [message])
    return QueuedCall(call=call, waits=why, given=Value(shown.body, shown.content_type))


def _socket(control: Control, queue: QueueName, row: QueueRow | None, network: str) -> str:
    """Return the socket that a queue leads to, derived from its name if the plug was removed."""
    if row and row.role in ("socket", "dead"):
        return row.owner
    plugs = control.store.flows.plugs(network)
    target = next((plug.spec.target for plug in plugs if plug.queue == queue), "")
    return target or queue.removeprefix(queue_prefix(network))


def _status_in_queue(
    control: Control, position: QueuePosition, row: QueueRow | None, network: str, socket: str
) -> tuple[CallStatus, str]:
    role = row.role if row else ""
    if role == "trash":
        return CallStatus.CANCELLED, "a user removed its message: flowctl queue trash"
    if role == "dead":
        return CallStatus.FAILED, f"its message is a dead letter: flowctl queue retry {socket}"
    if calls.is_dropped(control, [CallId(position.message.id)], Recipient(network, socket)):
        return CallStatus.CANCELLED, "a user cancelled it while it was queued"

    if position.delivered:
        return (
            CallStatus.QUEUED,
            f"a worker has received it from {position.queue} and will start it",
        )
    if position.ahead is None:
        due_at = position.message.delayed_until
        until = f" until {clock_time(due_at, 'seconds')}" if due_at else ""
        return CallStatus.QUEUED, f"its delivery to {position.queue} is delayed{until}"

    before = f"after {plural(position.ahead, 'message')}" if position.ahead else "first"
    why = _unserved_reason(control, network, socket)
    return CallStatus.QUEUED, f"{before} in {position.queue}" + (f": {why}" if why else "")


def _unserved_reason(control: Control, network: str, socket: str) -> str:
    try:
        return health.unserved_reason(control, network, socket)
    except NotFound:
        return "its processor was removed"
