"""Joins: what a delivery contributes, and the input of a complete join. Pure.

A plug on an argument fills that argument; a plug with `gather` fills one position of a list; if a
socket waits for all its plugs, each of them fills a separate position. Arguments that were sent
together and are complete are joined with each other only. In a join by a field, a value without
an argument fills the one that no plug fills. The values are stored in the state
database; the transaction that completes a join decides which call runs.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.routing import waiting_record
from flowctl.errors import Malformed
from flowctl.model.calls.canvas import BOUND
from flowctl.model.calls.inputs import ARGUMENTS
from flowctl.model.calls.joining import (
    Arrival,
    Slot,
    answered_argument,
    field_key,
    join_field,
    needs,
    takes,
)
from flowctl.model.calls.messages import Gather, Message
from flowctl.model.calls.plug_messages import ABSENT, find_scatter, gather_key
from flowctl.model.calls.values import JSON, Value
from flowctl.model.networks.flow import Argument, JoinMode


def is_join(item: ActiveCall) -> bool:
    """Return whether the call only contributes a value to a join."""
    if item.route.socket.spec.join.field:
        # An absence has no field, and complete arguments need no join.
        return item.message.content_type not in (ABSENT, ARGUMENTS, BOUND)
    if item.route.inbound is None:
        return bool(item.message.argument)
    if _gathers(item) and item.message.content_type == ABSENT:
        return _find(item) is not None  # else it is for a gather further on
    return bool(_argument(item) or _gathers(item))


def is_gathered(item: ActiveCall) -> bool:
    """Return whether the call has the values of a complete gather as input."""
    return item.gathers is not None


def _argument(item: ActiveCall) -> str:
    plug = item.route.inbound
    if plug is not None and item.route.waits:
        return plug.name
    return plug.spec.argument if plug is not None else item.message.argument


def _gathers(item: ActiveCall) -> str:
    plug = item.route.inbound
    return plug.spec.gather if plug is not None else ""


def arrival(item: ActiveCall, arguments: Sequence[Argument]) -> Arrival:
    """Return what the call contributes; `arguments` are those of the socket's task.

    Raises:
        Malformed: the call does not belong to what the plug gathers, there is no such argument, or
            the value lacks the field by which it is joined.
    """
    if gathers := _gathers(item):
        return _gather_arrival(item, gathers)
    argument, message = _argument(item), item.message
    rule, needed = item.route.socket.spec.join, item.route.waits or needs(arguments)
    if rule.field and not argument:
        argument = answered_argument(needed, item.route.plugged, item.route.linked)
    needed = needed or (argument,)
    together = tuple(message.together.split(",")) if message.together else ()
    _check_names(item, together or (argument,), arguments)
    is_whole = set(needed) <= set(together)
    key, field = message.run_id if rule.by_run or is_whole else "", ""
    if rule.field and not is_whole:
        field = join_field(rule.field, message, argument)
        key = field_key(field)
    elif item.route.processor.spec.typed and item.route.inbound is None and not item.route.waits:
        _check_complete(needed, together or (argument,))
    return Arrival(
        slot=_slot(item, key, argument),
        field=field,
        call=waiting_record(item.route, message, received_at=item.received_at),
        mode="latest" if rule.mode is JoinMode.LATEST and not is_whole else "zip",
        needs=tuple(dict.fromkeys(needed + together)) if is_whole else needed,
        takes=() if item.route.waits else takes(arguments),
    )


def _check_names(item: ActiveCall, names: Sequence[str], arguments: Sequence[Argument]) -> None:
    """Refuse unknown arguments, before they are joined with valid values.

    Raises:
        Malformed: there is no such argument.
    """
    known = item.route.waits or takes(arguments)
    if wrong := [name for name in names if known and name not in known]:
        spec = item.route.socket.spec
        raise Malformed(f'{spec.task or spec.name} has no argument "{wrong[0]}"')


def _check_complete(needed: Sequence[str], given: Sequence[str]) -> None:
    """Refuse a direct call of a typed task that lacks an argument: only its plugs start a join."""
    if missing := [name for name in needed if name not in given]:
        raise Malformed(f'missing argument "{missing[0]}"')


def complete(item: ActiveCall, slots: Sequence[Slot]) -> None:
    """Set the input of the call to the values of its completed join."""
    waits, gathers = item.route.waits, _gathers(item)
    present = [slot for slot in slots if slot.message.content_type != ABSENT]
    values = [
        (slot.argument, slot.message) for slot in present if not waits or slot.argument in waits
    ]
    item.joined += tuple(_awaited_messages(item, slots))
    item.named = not (waits or gathers)
    if gathers:
        item.gathers = _outer(item)
    if any(value.content_type != JSON for _, value in values):
        item.parts = tuple((name, value.content_type, len(value.body)) for name, value in values)
        body = b"".join(value.body for _, value in values)
    elif item.named:
        pairs = [msgspec.json.encode(name) + b":" + value.body for name, value in values]
        body = b"{" + b",".join(pairs) + b"}"
    else:
        body = b"[" + b",".join(value.body for _, value in values) + b"]"
    item.input = Value(body)


def _awaited_messages(item: ActiveCall, slots: Sequence[Slot]) -> Iterator[Message]:
    """Yield the other messages whose senders wait; of other runs only if a field has matched them."""
    mine, is_matched = item.message, item.route.socket.spec.join.field
    for message in (slot.message for slot in slots):
        is_related = is_matched or message.run_id == mine.run_id
        if message.reply_to and message.id != mine.id and is_related:
            yield message


def _gather_arrival(item: ActiveCall, socket: str) -> Arrival:
    found = _find(item)
    if found is None:
        raise Malformed(f"the message does not descend from {socket}, which this plug gathers")
    return Arrival(
        slot=_slot(item, gather_key(item.message, found), str(found.index)),
        call=waiting_record(item.route, item.message, received_at=item.received_at),
        mode="gather",
        total=max(1, found.total),
    )


def _slot(item: ActiveCall, key: str, argument: str) -> Slot:
    route = item.route
    return Slot(
        socket=f"{route.network}.{route.socket.name}",
        key=key,
        argument=argument,
        message=item.message,
    )


def _find(item: ActiveCall) -> Gather | None:
    """Return the scatter that the inbound plug gathers."""
    return find_scatter(item.message, _gathers(item), item.route.generator)


def _outer(item: ActiveCall) -> tuple[Gather, ...]:
    found = _find(item)
    gathers = item.message.gathers
    return gathers[: gathers.index(found)] if found else gathers
