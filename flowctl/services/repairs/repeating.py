"""Builds and sends the message that repeats a recorded call, for a replay or a retry."""

from collections.abc import Sequence
from contextlib import suppress

from msgspec import structs

from flowctl.base.text.approval_links import has_hidden_link
from flowctl.errors import (
    Denied,
    Refused,
)
from flowctl.model.addresses import (
    SocketName,
    has_socket,
)
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import HANDLER
from flowctl.model.calls.messages import (
    Due,
    Message,
    Outgoing,
    Payload,
    SendOptions,
)
from flowctl.model.calls.pointers import Pointer
from flowctl.model.calls.repeats import Repeat
from flowctl.model.calls.replay_plans import repeat_id
from flowctl.model.calls.tickets import late_ticket
from flowctl.model.calls.values import Value
from flowctl.model.ids import CallId, derived_id, new_id
from flowctl.model.networks.collectors import Collector
from flowctl.model.networks.flow import Socket
from flowctl.model.states import TERMINAL, CallStatus
from flowctl.services.control import Control
lazy from flowctl.services.calls import publishing
lazy from flowctl.services.networks import renamed_queues
lazy from flowctl.services.queues import queues
lazy from flowctl.services.records import call_pages
lazy from flowctl.services.repairs import replaced_inputs

_GIVE_INPUT = "give it with --input"
_INPUTS_PER_READ = 500


def read_input(control: Control, call: Call, remedy: str = _GIVE_INPUT) -> Value:
    """Return the input of a call; `remedy` tells how to give one that is not on record.

    Raises:
        Refused: it is not recorded; the message tells why.
    """
    recorded = control.store.traffic.calls.input(call.id)
    if recorded is not None:
        return recorded

    if control.store.traffic.calls.stand_in(call.id):
        raise hidden_input(call, remedy)
    if call.status is CallStatus.JOINED:
        raise Refused(
            f"the value of {call.id} was used by another call",
            remedy=f"replay that call, which flowctl trace {call.id} shows",
        )
    if call.status not in TERMINAL:
        raise Refused(f"call {call.id} is {call.status}", remedy="wait until it has ended")
    raise Refused(f"the input of {call.id} is not on record", remedy=remedy)


def hidden_input(call: Call, remedy: str = _GIVE_INPUT) -> Refused:
    """Return the refusal to read the input of a call, which its task or its sender hides."""
    return Refused(f"the input of {call.id} is hidden, so it is not on record", remedy=remedy)


def with_hidden_links(control: Control, calls: Sequence[Call]) -> set[str]:
    """Return the calls whose recorded inputs lack the secret part of the link of an approval."""
    ids: set[str] = set()
    with suppress(Denied):  # such an account cannot repeat a call from its record either
        for batch in call_pages.by_input_size(control, calls, _INPUTS_PER_READ):
            inputs = control.store.traffic.calls.inputs([call.id for call in batch])
            ids.update(
                id_ for id_, value in inputs.items() if value and has_hidden_link(value.body)
            )
    return ids


def repeat_of(old: Call, message: Message) -> Repeat:
    """Return the repeat of a call by a message."""
    return Repeat(old=old, id=message.id, run_id=message.run_id)


def is_canvas_pattern(call: Call) -> bool:
    """Return whether a call represents a canvas pattern, not a call of a socket."""
    return not has_socket(call.socket)


def by_socket(control: Control, calls: Sequence[Call]) -> dict[tuple[str, SocketName], list[Call]]:
    """Return calls by the present network and name of their socket, which may be removed."""
    grouped: dict[tuple[str, SocketName], list[Call]] = {}
    present = renamed_queues.present_sockets(control, calls)
    for call in calls:
        if not is_canvas_pattern(call):
            grouped.setdefault(present[call.id], []).append(call)
    return grouped


def collectors_around(control: Control, socket: Socket) -> list[Collector]:
    """Return the gathers and joins whose generator or fork precedes a socket, outermost first."""
    collectors = control.store.traffic.unrun_calls.collectors(socket.network)
    return collectors.around(socket.name, socket.queue)


def with_late_tickets(message: Message, around: Sequence[Collector]) -> Message:
    """Return a message whose result ends at these gathers and joins, which do not run again.

    Their other values are not repeated. `model/calls/tickets.py` explains tickets.
    """
    return structs.replace(
        message, gathers=tuple(late_ticket(collector, message.id) for collector in around)
    )


def new_message(
    control: Control, old: Call, value: Value, due: Due, *, run_id: str = "", once: bool = False
) -> Message:
    """Return the message that repeats a call in a run, by default a new one.

    With `once`, the message has a key. A handler stays a handler, to pass on its failure.
    """
    options = SendOptions(
        run_id=run_id,
        replays=old.id,
        key=old.id if once else "",
        key_suffices=once,
        sender=old.sender if run_id else "",
    ).with_due(due)
    call_id = repeat_id(old.id) if once else CallId(new_id())
    message = Message.first(call_id, value, options, sent_at=control.clock.now())
    if not old.is_handler:
        return message
    no_canvas = CallId(derived_id("alone", call_id))
    pointer = Pointer(no_canvas, (HANDLER,), is_composition=True, is_handler=True)
    return structs.replace(message, canvas=pointer.text())


def input_of(control: Control, old: Call, edited: Payload | None, command: str) -> Value:
    """Return the input with which a command repeats a call: `edited`, or else the recorded one."""
    if edited:
        return Value(edited.body, replaced_inputs.content_type(control, old, edited))

    remedy = f"flowctl {command} {old.id[:12]} --input JSON"
    recorded = read_input(control, old, remedy)
    if has_hidden_link(recorded.body):
        raise Refused(
            f"the input of {old.id} has the link of an approval, which is not on record",
            remedy=f"decide with `flowctl approve`, or give another input: {remedy}",
        )
    return recorded


def checked(control: Control, socket: Socket, messages: Sequence[Message]) -> list[Outgoing]:
    """Return the messages of repeats for the transaction that settles their calls."""
    publishing.check(control, socket, messages)
    queues.declare(control, queues.socket_specs(socket))
    return [Outgoing(queue=socket.queue, message=message) for message in messages]


def send_replays(control: Control, socket: Socket, messages: Sequence[Message]) -> None:
    """Settle calls with the new runs that replay them, and send these."""
    outgoing = control.store.traffic.successors.send_replays(checked(control, socket, messages))
    publishing.publish_stored(control, outgoing, [socket])
