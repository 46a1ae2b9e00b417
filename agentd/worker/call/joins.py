"""Joins: what a delivery contributes, and the input of a complete join. Pure.

A plug on an argument fills that argument; a plug with `gather` fills one position of a list; if a
socket waits for all its plugs, each of them fills a separate position. Arguments that were sent
together and are complete are joined with each other only. In a join by a field, a value without
an argument fills the one that no plug fills. Values with a ticket for the join are
collected like those of a gather, and paired afterwards. The values are stored in the state
database; the transaction that completes a join decides which call runs.

In the mode `zip`, each value is used once. In the mode `latest`, the newest value of each argument
is used again.
"""

from collections.abc import Callable, Iterator, Sequence

import msgspec
from msgspec import structs

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.forwarding import calls_of_fork, gathered_argument, incomplete_gather
from agentd.worker.call.routing import CallRoute, waiting_record
from flowctl.errors import Malformed
from flowctl.model.addresses import queue_of
from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.joining import (
    Arrival,
    Slot,
    answered_argument,
    collected,
    field_key,
    join_field,
    needs,
    takes,
    tickets_of_values,
)
from flowctl.model.calls.messages import Message
from flowctl.model.calls.tickets import (
    ABSENT,
    Tickets,
    is_gathered_value,
    is_lost,
    late_ticket,
    needs_all,
)
from flowctl.model.calls.values import JSON, Value
from flowctl.model.networks.collectors import Collector
from flowctl.model.networks.flow import Argument, JoinMode
from flowctl.model.states import CallStatus


def is_join(call: ActiveCall, arguments_of: Callable[[ActiveCall], Sequence[Argument]]) -> bool:
    """Return whether the call only contributes a value to a join.

    `arguments_of` returns those of its task.
    """
    message = call.message
    if message.content_type == ABSENT:
        return _own_ticket(call, arguments_of(call)) is not None
    if call.route.inbound is None and is_gathered_value(message):
        return True  # it fails there
    if call.route.socket.spec.join.field:
        return message.content_type not in (ARGUMENTS, BOUND)  # complete arguments need no join
    if call.route.inbound is None:
        return bool(message.argument)
    return bool(_argument(call) or _gathers(call))


def is_gathered(call: ActiveCall) -> bool:
    """Return whether the call has the values of a complete gather as input."""
    return call.gathers is not None and bool(_gathers(call))


def _argument(call: ActiveCall) -> str:
    plug = call.route.inbound
    if plug is not None and call.route.waits:
        return plug.name
    return plug.spec.argument if plug is not None else call.message.argument


def _gathers(call: ActiveCall) -> str:
    plug = call.route.inbound
    return plug.spec.gather if plug is not None else ""


def arrival(call: ActiveCall, arguments: Sequence[Argument]) -> Arrival:
    """Return what the call contributes; `arguments` are those of the socket's task.

    Raises:
        Malformed: the call does not belong to what the plug gathers, there is no such argument, or
            the value lacks the field by which it is joined.
    """
    if call.route.inbound is None and is_gathered_value(call.message):
        raise Malformed(
            "it is one value of a list, and no plug gathers that list into "
            f"{call.route.socket.name}"
        )

    if awaited := _own_ticket(call, arguments):
        collector, tickets = awaited
        return _collected_arrival(call, collector, tickets, arguments)
    if gathers := _gathers(call):
        raise Malformed(
            f"the message does not descend from {gathers}, which this plug gathers"
            " (only values that it yields do)"
        )

    argument = _argument(call)
    message = call.message
    rule = call.route.socket.spec.join
    needed = call.route.waits or needs(arguments)
    if rule.field and not argument:
        argument = answered_argument(needed, call.route.plugged, call.route.linked)
    needed = needed or (argument,)

    together = tuple(message.together.split(",")) if message.together else ()
    _check_names(call, together or (argument,), arguments)

    is_whole = set(needed) <= set(together)
    key = message.run_id if rule.by_run or is_whole else ""
    field = ""
    if rule.field and not is_whole:
        field = join_field(rule.field, message, argument)
        key = field_key(field)
    elif _must_be_complete(call):
        _check_complete(needed, together or (argument,))

    is_latest = rule.mode is JoinMode.LATEST and not is_whole
    return Arrival(
        slot=_slot(call, key, argument),
        field=field,
        call=waiting_record(call.route, message, received_at=call.received_at),
        mode="latest" if is_latest else "zip",
        absences=tuple(call.route.tickets(message).pass_on(message, ())) if is_latest else (),
        needs=tuple(dict.fromkeys(needed + together)) if is_whole else needed,
        takes=() if call.route.waits else takes(arguments),
        socket_id=call.route.socket.id,
    )


def _check_names(call: ActiveCall, names: Sequence[str], arguments: Sequence[Argument]) -> None:
    """Refuse unknown arguments, before they are joined with valid values.

    Raises:
        Malformed: there is no such argument.
    """
    known = call.route.waits or takes(arguments)
    if wrong := [name for name in names if known and name not in known]:
        spec = call.route.socket.spec
        raise Malformed(f'{spec.task or spec.name} has no argument "{wrong[0]}"')


def _must_be_complete(call: ActiveCall) -> bool:
    """Return whether no other send may supply the arguments that a value's own send lacks."""
    route = call.route
    if route.inbound or call.message.plug or route.waits:
        return False
    if route.processor.spec.typed:  # only its plugs start a join
        return True

    may_join = route.socket.spec.join.has_rule or any(route.plugged | route.linked)
    return bool(call.message.together) and not may_join


def _check_complete(needed: Sequence[str], given: Sequence[str]) -> None:
    """Refuse a call that lacks an argument."""
    if missing := [name for name in needed if name not in given]:
        raise Malformed(f'missing argument "{missing[0]}"')


def complete(call: ActiveCall, arrived: Arrival, slots: Sequence[Slot]) -> None:
    """Give a call the input and tickets of its completed join's values, or set `forwarded`."""
    route = call.route
    tickets = tickets_of_values(route.collectors, route.socket.name, route.queue, slots)
    if arrived.mode == "latest":
        tickets = _of_last_value(call, tickets)
    call.gathers = tickets.entries()
    call.joined += tuple(_awaited_messages(call, slots))

    values = [slot for slot in slots if slot.message.content_type != ABSENT]
    if arrived.mode != "latest":  # its values are used again, long after their own calls
        _expire_with_first(call, [slot.message for slot in values])

    if arrived.is_fork:
        call.forwarded = calls_of_fork(route, call.message, arrived, slots)
        order = {name: place for place, name in enumerate(arrived.needs)}
        values.sort(key=lambda slot: order.get(slot.argument, len(order)))
    elif _lacks_value(call, slots):
        call.forwarded = incomplete_gather(route, call.message, tickets)
    elif _gathers(call) and arrived.needs:
        call.forwarded = gathered_argument(route, call.message, tickets, values)

    if call.forwarded is None:
        _set_input(call, values)


def _lacks_value(call: ActiveCall, slots: Sequence[Slot]) -> bool:
    """Return whether a gather needs all values, and one of them has lost its way."""
    plug = call.route.inbound
    gather = call.route.collectors.by_name.get(plug.name) if plug else None
    return gather is not None and needs_all(gather) and any(is_lost(slot.message) for slot in slots)


def _expire_with_first(call: ActiveCall, values: Sequence[Message]) -> None:
    """Let the call of a join expire when the first of its values does; dead letters do not."""
    if ends := [value.expires for value in values if value.expires and not value.reason]:
        call.message = structs.replace(call.message, expires=min(ends))


def _of_last_value(call: ActiveCall, tickets: Tickets) -> Tickets:
    """Return the tickets of a call of `latest`: its other values have returned theirs."""
    names = tickets.collectors.by_name
    late = {name: late_ticket(names[name], call.message.id) for name in tickets.carried}
    of_message = call.route.tickets(call.message)
    return of_message.holding(late | of_message.carried)


def _set_input(call: ActiveCall, slots: Sequence[Slot]) -> None:
    waits = call.route.waits
    values = [
        (slot.argument, slot.message) for slot in slots if not waits or slot.argument in waits
    ]
    call.named = not (waits or _gathers(call))
    if any(value.content_type != JSON for _, value in values):
        call.parts = tuple((name, value.content_type, len(value.body)) for name, value in values)
        body = b"".join(value.body for _, value in values)
    elif call.named:
        pairs = [msgspec.json.encode(name) + b":" + value.body for name, value in values]
        body = b"{" + b",".join(pairs) + b"}"
    else:
        body = b"[" + b",".join(value.body for _, value in values) + b"]"
    call.input = Value(body)


def _awaited_messages(call: ActiveCall, slots: Sequence[Slot]) -> Iterator[Message]:
    """Yield the other messages whose senders wait; of other runs only if a field matched them."""
    last = call.message
    is_matched = call.route.socket.spec.join.field
    for message in (slot.message for slot in slots):
        is_related = is_matched or message.run_id == last.run_id
        if message.reply_to and message.id != last.id and is_related:
            yield message


def _own_ticket(
    call: ActiveCall, arguments: Sequence[Argument]
) -> tuple[Collector, Tickets] | None:
    """Return the gather or join that waits for the message, if any, and all of its tickets."""
    route = call.route
    if not (call.message.gathers and route.own_collectors):
        return None
    if route.inbound and _gathers(call):
        name = route.inbound.name
    elif (route.inbound is None or _argument(call)) and _has_all_plugs(route, arguments):
        name = route.socket.id
    else:
        return None
    tickets = route.tickets(call.message)
    return (route.collectors.by_name[name], tickets) if name in tickets.carried else None


def _has_all_plugs(route: CallRoute, arguments: Sequence[Argument]) -> bool:
    """Return whether plugs fill all required arguments of a function."""
    return bool(route.waits) or route.plugged.issuperset(needs(arguments))


def _collected_arrival(
    item: ActiveCall, collector: Collector, tickets: Tickets, arguments: Sequence[Argument]
) -> Arrival:
    """Return the arrival of a value with a ticket; a gather has `needs` only if it is joined."""
    route = item.route
    message = item.message
    argument = _argument(item) if route.inbound or message.content_type != ABSENT else ""
    needed = route.waits or needs(arguments)
    if argument:
        _check_names(item, [argument], arguments)

    if collector.generator and (not argument or needed == (argument,) == tuple(route.plugged)):
        needed = ()
    elif collector.generator:
        needed = needed or (argument,)

    ticket = tickets.carried[collector.name]
    if ticket not in message.gathers:
        message = structs.replace(message, gathers=tickets.entries())
    slot = structs.replace(_slot(item, "", argument), message=message)

    call = waiting_record(route, message, received_at=item.received_at)
    if collector.has_timeout and message.content_type == ABSENT:
        call = structs.replace(call, status=CallStatus.JOINED)

    return structs.replace(
        collected(collector, ticket, slot, call), needs=needed, socket_id=route.socket.id
    )


def _slot(call: ActiveCall, key: str, argument: str) -> Slot:
    route = call.route
    return Slot(
        socket=queue_of(route.network, route.socket.name),
        key=key,
        argument=argument,
        message=call.message,
    )
