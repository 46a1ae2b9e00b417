"""What follows when a message ends without a worker: it expired, was purged, or lost its consumer. Pure.

The call fails or is cancelled as if a worker had ended it, so gathers, canvases and error plugs continue.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime

from msgspec import Struct, json, structs

from flowctl.model.calls.call_columns import call_of
from flowctl.model.calls.calls import Call, Event
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.inputs import StoredInput, keep
from flowctl.model.calls.joining import JOIN_TIMEOUT, Arrival, ExpiredValue, Slot
from flowctl.model.calls.messages import BROKER_REASONS, REMOVED, Failure, Gather, Message, Outgoing
from flowctl.model.calls.plug_messages import (
    ABSENT,
    SKIPPED,
    absences,
    child_message,
    failure_document,
    find_scatter,
    gather_key,
    over_plug,
    substitute,
    with_whole_input,
)
from flowctl.model.calls.values import Value
from flowctl.model.networks.flow import Plug, Track
from flowctl.model.networks.naming import dead_queue
from flowctl.model.networks.waits import Join
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.text.formatting import duration


class Destination(Struct, frozen=True, kw_only=True):
    """The socket that the messages of a queue were for."""

    queue: str
    network: str
    socket: str
    track: Track = Track.ALL
    error_plugs: Sequence[Plug] = ()
    gathering_plugs: Sequence[Plug] = ()
    """The plugs of the socket that lead to a gather."""
    gather: str = ""
    """The socket whose values the plug of this queue gathers."""
    generator: str = ""
    """The ID of that socket."""


class UnrunCall(Struct, frozen=True, kw_only=True):
    """A message that ended without a worker."""

    message: Message
    destination: Destination
    failure: Failure

    @property
    def is_awaited(self) -> bool:
        """Whether its end must be recorded: for users, or for a gather, canvas, sender or error plug."""
        message, destination = self.message, self.destination
        is_needed = message.gathers or message.canvas or message.reply_to or destination.error_plugs
        return destination.track is not Track.NONE or bool(is_needed) or message.attempt > 1

    def ends(self, record: Call) -> bool:
        """Return whether a recorded call waits for this message, and not for a later attempt or send."""
        sent_at = self.message.sent_at
        is_later = record.attempt > self.message.attempt or (
            record.sent_at and sent_at and record.sent_at > sent_at
        )
        return not is_later and record.status not in (*TERMINAL, CallStatus.WAITING)

    def corrects(self, record: Call) -> bool:
        """Return whether a call had lost its consumer, and its message is now gone for another reason."""
        was_orphaned = (
            record.is_unrun and record.failure is not None and record.failure.type == REMOVED
        )
        return was_orphaned and self.failure.type != REMOVED


def outcome(unrun: UnrunCall, at: datetime, *, has_joined: bool) -> tuple[Finished, Arrival | None]:
    """Return what is committed for a call, and the absence that takes its position if it was a value of a gather.

    A call that `has_joined` has completed its join or gather, and would have run with all values.
    """
    message, destination = unrun.message, unrun.destination
    scatter = (
        find_scatter(message, destination.gather, destination.generator)
        if destination.gather
        else None
    )
    outer = message.gathers[: message.gathers.index(scatter)] if scatter else message.gathers
    is_absence = message.content_type == ABSENT and not has_joined
    failure = failure_document(
        SKIPPED if is_absence else unrun.failure, message, destination.socket, ""
    )
    has_failed = failure.type in (*BROKER_REASONS, JOIN_TIMEOUT)
    status = CallStatus.FAILED if has_failed else CallStatus.CANCELLED
    arrival = _arrival(destination, message, scatter) if scatter and not has_joined else None
    sent: list[Outgoing] = []
    if status is CallStatus.FAILED and destination.error_plugs and not message.canvas:
        sent += _reports(destination, message, failure, outer, at)
    if arrival is None and not message.canvas:
        sent += absences(destination.gathering_plugs, message, outer)
    call = structs.replace(
        _call(destination, message, status),
        failure=failure,
        finished_at=at,
        outputs=len(sent) + bool(arrival),
    )
    event = Event(
        id=0, at=at, kind="call", object=call.id, action="failed", note=f"{failure.type}: {failure.message}",
        network=call.network, run_id=call.run_id,
    )  # fmt: skip
    has_input = message.content_type and not (
        is_absence or has_joined or arrival or message.argument
    )
    return Finished(
        call=call,
        outgoing=tuple(sent),
        events=(event,) if status is CallStatus.FAILED else (),
        given=keep(message) if has_input else StoredInput(),
        pointer=message.canvas,
    ), arrival


def timed_out(
    value: ExpiredValue, destination: Destination, join: Join, needed: Sequence[str], at: datetime
) -> Finished:
    """Return what is committed for a value after the timeout of its join; `needed` are the arguments of the join.

    It becomes a dead letter unless an error plug of its network takes it, within the failure.
    """
    argument, message = value.slot.argument, value.slot.message
    missing = [name for name in needed if name not in value.present]
    failure = Failure(
        type=JOIN_TIMEOUT,
        message=f"no value for {' and '.join(missing) or 'another argument'} within {duration(join.timeout)}",
        details={"argument": argument, "missing": missing, "by": join.by, "value": value.field},
    )
    unrun = UnrunCall(message=message, destination=destination, failure=failure)
    finished, _ = outcome(unrun, at, has_joined=False)
    is_reported = with_whole_input(finished.call.failure or failure, message) is not None
    if not (is_reported and any(p.network == destination.network for p in destination.error_plugs)):
        letter = structs.replace(
            message, argument=argument, reason=f"{failure.type}: {failure.message}",
            origin=destination.queue, again=False,
        )  # fmt: skip
        finished.outgoing += (Outgoing(queue=dead_queue(destination.queue), message=letter),)
    return finished


def _reports(
    destination: Destination,
    message: Message,
    failure: Failure,
    gathers: tuple[Gather, ...],
    at: datetime,
) -> list[Outgoing]:
    # The dead letter can be sent again and fail again, and each report needs a separate ID.
    number = int(at.timestamp() * 1e6)
    report = Value(json.encode(with_whole_input(failure, message) or failure))
    return [
        over_plug(plug, child_message(plug, message, number, report, gathers), at)
        for plug in destination.error_plugs
    ]


def _arrival(destination: Destination, message: Message, scatter: Gather) -> Arrival:
    absence = substitute(message)
    slot = Slot(
        socket=f"{destination.network}.{destination.socket}",
        key=gather_key(message, scatter),
        argument=str(scatter.index),
        message=absence,
    )
    call = _call(destination, absence, CallStatus.WAITING)
    return Arrival(slot=slot, call=call, mode="gather", total=max(1, scatter.total))


def _call(destination: Destination, message: Message, status: CallStatus) -> Call:
    return call_of(
        message, network=destination.network, socket=destination.socket, status=status,
        worker="", agent="", outputs=0,
    )  # fmt: skip
