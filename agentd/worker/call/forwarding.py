"""Completed joins and gathers whose last call sends other calls instead of running. Pure.

A `Slot` is a stored value of a join or gather, and `sender` is the message that has completed the
join or gather. There are three cases:

- The list of a gather is only one argument of its function, and goes on to the socket's join.
- A gather lacks a value that it needs. It is sent a message that only fails.
- The values of a fork are not exactly one call. For example, a fork leads to `a` through a
  generator of two values, and to `b` directly. That gives two *pairings*, (a1, b) and (a2, b). Each
  becomes a message, and the tickets of `b` are divided between them.
"""

from collections import Counter
from collections.abc import Iterable, Sequence

import msgspec

from agentd.worker.call.routing import CallRoute
from flowctl.model.calls.failed_tickets import LOST_WAY, notice_value
from flowctl.model.calls.inputs import ARGUMENTS, as_json
from flowctl.model.calls.joining import Arrival, Slot
from flowctl.model.calls.messages import Gather, Message, Outgoing
from flowctl.model.calls.pairing import Pairing, pair
from flowctl.model.calls.tickets import (
    ABSENT,
    Reason,
    Tickets,
    branch,
    follows_failure,
    position_of,
    reason_of,
    unite,
)
from flowctl.model.calls.values import Value
from flowctl.model.ids import child_call_id


def gathered_argument(
    route: CallRoute, sender: Message, tickets: Tickets, values: Sequence[Slot]
) -> list[Outgoing]:
    """Return the message that brings the list of a gather to the join of its socket."""
    assert route.inbound is not None
    message = sender.child(
        child_call_id(sender.id, "gathered", 0),
        _list(values),
        plug=route.inbound.name,
        argument=route.inbound.spec.argument,
        hops=sender.hops,
        gathers=tickets.scatters,
    )
    sent = Outgoing(queue=route.socket.queue, message=message)
    return tickets.pass_on(sender, [sent]) + tickets.return_surplus(sender)


def incomplete_gather(route: CallRoute, sender: Message, tickets: Tickets) -> list[Outgoing]:
    """Return the message by which a gather fails, since one of its values cannot reach it."""
    message = sender.child(
        child_call_id(sender.id, "lost", 0),
        notice_value(f"a value is missing: {LOST_WAY}"),
        plug=sender.plug,
        hops=sender.hops,
    )
    sent = Outgoing(queue=route.queue, message=message)
    return tickets.pass_on(sender, [sent]) + tickets.return_surplus(sender)


def calls_of_fork(
    route: CallRoute, sender: Message, arrived: Arrival, slots: Sequence[Slot]
) -> list[Outgoing] | None:
    """Return the inputs and absences following from a fork's values; None if they are one call."""
    tickets = {
        id(slot): Tickets.of(route.collectors, route.queue, slot.message.gathers) for slot in slots
    }
    socket_tickets = [tickets[id(slot)].carried.get(route.socket.id) for slot in slots]
    positions = [position_of(ticket) if ticket else () for ticket in socket_tickets]
    placed = list(zip(positions, slots, strict=True))
    has_failed_call = any(follows_failure(ticket) for ticket in socket_tickets if ticket)
    pairings = pair(placed, arrived.needs, has_failed_call=has_failed_call)

    absences = [slot for slot in slots if slot.message.content_type == ABSENT]
    has_failure = any(reason_of(slot.message) is Reason.FAILURE for slot in absences)
    tickets = {key: whole.without(route.own_collectors) for key, whole in tickets.items()}
    is_one_call = len(pairings) == 1 and pairings[0].runs and not has_failure
    if is_one_call and _has_all_collectors(pairings[0], absences, tickets):
        return None

    sent: list[Outgoing] = []
    shares = zip(pairings, _shares(pairings, tickets), strict=True)
    for number, (pairing, share) in enumerate(shares):
        inputs = _inputs(route, sender, pairing, number, share.scatters)
        sent += share.pass_on(sender, inputs, str(number))
        sent += share.return_surplus(sender, str(number))

    for slot in absences:
        sent += tickets[id(slot)].pass_on(sender, (), slot.message.id, reason_of(slot.message))
    return sent


def _has_all_collectors(
    pairing: Pairing, absences: Sequence[Slot], tickets: dict[int, Tickets]
) -> bool:
    """Return whether a call may take over the tickets of the absences in its join.

    Otherwise its result would fill the list of a generator from which none of its values descends.
    """
    of_values = {name for slot in pairing.values for name in tickets[id(slot)].carried}
    return all(of_values.issuperset(tickets[id(slot)].carried) for slot in absences)


def _shares(pairings: Sequence[Pairing], tickets: dict[int, Tickets]) -> Iterable[Tickets]:
    """Yield each pairing's tickets; those of a value that several use are divided among them."""
    uses = Counter(id(slot) for pairing in pairings for slot in pairing.values)
    given: Counter[int] = Counter()
    for pairing in pairings:
        parts = []
        for key in map(id, pairing.values):
            carried = tickets[key].carried.items()
            parts.append(
                tickets[key].holding(
                    {n: branch(ticket, given[key], uses[key]) for n, ticket in carried}
                )
            )
            given[key] += 1
        yield unite(parts)


def _inputs(
    route: CallRoute, sender: Message, pairing: Pairing, number: int, scatters: tuple[Gather, ...]
) -> list[Outgoing]:
    """Return the message that runs the function with some values, or fails; none if skipped."""
    if pairing.problem:
        value = notice_value(pairing.problem)
    elif not pairing.runs:
        return []
    elif route.waits:
        by_plug = {slot.argument: slot for slot in pairing.values}
        value = _list([by_plug[name] for name in route.waits])
    else:
        named = {slot.argument: msgspec.Raw(as_json(slot.message)) for slot in pairing.values}
        value = Value(msgspec.json.encode(named), ARGUMENTS)
    call_id = child_call_id(sender.id, "paired", number)
    message = sender.child(call_id, value, hops=sender.hops, gathers=scatters)
    return [Outgoing(queue=route.socket.queue, message=message)]


def _list(values: Sequence[Slot]) -> Value:
    return Value(b"[" + b",".join(as_json(slot.message) for slot in values) + b"]")
