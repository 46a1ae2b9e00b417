"""The values that wait in a join, and the arguments that it waits for.

Each value arrives as a message and is stored in a `Slot`. Values with the same `key` are combined,
by one of three modes: `zip` uses each value once, `latest` keeps the latest value of each argument,
and `gather` waits for all values that descend from one call. The mode `gather` serves gathers and
the joins of forks (`tickets.py`).
"""

from collections.abc import Collection, Iterable, Sequence
from datetime import datetime

from msgspec import Struct, structs

from flowctl.errors import Malformed
from flowctl.model.addresses import QueueName
from flowctl.model.calls.calls import Call
from flowctl.model.calls.field_paths import text_at
from flowctl.model.calls.messages import Gather, Message, Outgoing
from flowctl.model.calls.values import Value
from flowctl.model.ids import derived_id
from flowctl.model.networks.collectors import Collector, Collectors
from flowctl.model.networks.flow import Argument, OnFailure, Plug, Socket
lazy from flowctl.model.calls import tickets

JOINED_BY, JOINED_WITH = "joined by", "joined with"
"""Actions of the events that link two runs: `JOINED_BY` on a value names the call of another run
that used it, and `JOINED_WITH` on that call names the value.
"""
JOIN_TIMEOUT = "join_timeout"
"""The type of the failure of a value that has waited too long."""
FIELD_KEY = "="
"""Begins the key of a join by a field."""
_WAITED = ("POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD")
_NAMED = (*_WAITED, "KEYWORD_ONLY")


def needs(arguments: Sequence[Argument]) -> tuple[str, ...]:
    """Return the names of the required arguments, in order."""
    return tuple(
        argument.name
        for argument in sorted(arguments, key=lambda argument: argument.position)
        if argument.kind in _WAITED and not argument.has_default
    )


def takes(arguments: Sequence[Argument]) -> tuple[str, ...]:
    """Return the names of the keyword arguments; empty if any is accepted, or if unknown."""
    if any(argument.kind == "VAR_KEYWORD" for argument in arguments):
        return ()
    return tuple(argument.name for argument in arguments if argument.kind in _NAMED)


def required_inputs(socket: Socket, plugs: Iterable[Plug]) -> tuple[str, ...]:
    """Return the arguments that a join of the socket needs, or the plugs if it waits for all."""
    if socket.spec.wait_all:
        in_network = [plug for plug in plugs if plug.network == socket.network]
        return tuple(plug.name for plug in in_network if plug.spec.target == socket.name)
    arguments = socket.task.arguments if socket.task else ()
    return needs(arguments) or fed_arguments(socket, plugs)


def fed_arguments(socket: Socket, plugs: Iterable[Plug]) -> tuple[str, ...]:
    """Return the arguments that plugs deliver."""
    specs = (plug.spec for plug in plugs if plug.network == socket.network)
    return tuple(sorted({spec.argument for spec in specs if spec.target == socket.name} - {""}))


def field_key(field: str) -> str:
    """Return the key of a join by a field.

    It is a digest, since accounts with hidden payloads read keys.
    """
    return FIELD_KEY + derived_id("join", field)


def answered_argument(
    needed: Sequence[str], plugged: Collection[str], linked: Collection[str] = ()
) -> str:
    """Return the argument that a value without one fills in a join by a field.

    That is the only argument without a plug.

    `plugged` are filled by plugs of the socket's network, and `linked` by those of others. If all
    have a plug, it is the only one that the socket's network does not fill.

    Raises:
        Malformed: there is no such argument, or more than one.
    """
    free = [name for name in needed if name not in plugged]
    free = [name for name in free if name not in linked] or free
    if len(free) != 1:
        raise Malformed(f"the value must be sent for an argument: {' or '.join(free or needed)}")
    return free[0]


def join_field(path: str, value: Value, argument: str) -> str:
    """Return the text by which a value is joined.

    Raises:
        Malformed: the value has no text or number at the path.
    """
    if not (field := text_at(path, value, argument)):
        raise Malformed(f"the value for {argument} has no {path}, by which the socket joins")
    return field


class Slot(Struct, frozen=True, kw_only=True):
    """A value that waits in a join, or was used by the call that completed it."""

    socket: QueueName
    key: str
    """Key that combined values have in common: empty, a run, a `field_key`, or the call that
    scattered or forked.
    """
    argument: str
    """A parameter's name, or the index in a gather."""
    message: Message


class Arrival(Struct, frozen=True, kw_only=True):
    """A value for a join, with the record of its call."""

    slot: Slot
    call: Call
    mode: str
    """`zip`, `latest` or `gather`."""
    needs: tuple[str, ...] = ()
    """zip, latest: the required arguments, in the order of the signature."""
    takes: tuple[str, ...] = ()
    """zip, latest: the arguments that the function accepts; empty for any. Values of others are not
    used.
    """
    total: int = 0
    """gather: the number of values."""
    field: str = ""
    """The text by which it is joined, if that is a field."""
    ticket: Gather | None = None
    """gather: the ticket that the value returns."""
    may_have_failed: bool = False
    """gather: it has `on_failure: fail`, so a failed call of it may be on record."""
    absences: tuple[Outgoing, ...] = ()
    """latest: what is sent if the value starts no call."""
    socket_id: str = ""
    """The socket, which may have got another name than that in `slot`."""

    @property
    def is_fork(self) -> bool:
        """Whether it is collected like a value of a gather, but for the join of a fork."""
        return self.ticket is not None and not self.ticket.socket


def collected(collector: Collector, ticket: Gather, slot: Slot, call: Call) -> Arrival:
    """Return the arrival of a value with a ticket; `slot` has its argument in a join."""
    if collector.generator:
        key = f"{ticket.collector}:{ticket.call_id}"
        slot = structs.replace(slot, key=key, argument=str(ticket.index))
    else:
        slot = structs.replace(slot, key=ticket.call_id)
    return Arrival(
        slot=slot,
        call=call,
        mode="gather",
        total=max(1, ticket.total),
        ticket=ticket,
        may_have_failed=collector.on_failure is OnFailure.FAIL,
    )


def tickets_of_values(
    collectors: Collectors, socket: str, queue: QueueName, slots: Sequence[Slot]
) -> tickets.Tickets:
    """Return the tickets of a call at a socket, given the values of its join or gather.

    `queue` is the queue of the last value.
    """
    at_socket = [
        collector for collector in collectors.by_name.values() if collector.socket == socket
    ]
    gather = next(
        (collector for collector in at_socket if collector.generator and collector.queue == queue),
        None,
    )
    ended = [gather.name] if gather else [collector.name for collector in at_socket]
    of_values = [tickets.Tickets.of(collectors, queue, slot.message.gathers) for slot in slots]
    return tickets.unite(
        [of_value.without(ended) for of_value in of_values], gather.generator_id if gather else ""
    )


class WaitingValues(Struct, frozen=True, kw_only=True):
    """The values that wait for one argument of a join."""

    socket: QueueName
    key: str
    argument: str
    count: int
    oldest_at: datetime
    field: str = ""
    """As in `Arrival`; also empty for accounts with hidden payloads."""


class IncompleteJoins(Struct, frozen=True, kw_only=True):
    """The joins and gathers of a socket that wait for a value."""

    socket: QueueName
    count: int
    oldest_at: datetime


class Gathering(Struct, frozen=True, kw_only=True):
    """Progress of a gather."""

    socket: QueueName
    key: str
    """The plug and the call that scattered, separated by a colon."""
    arrived: int
    total: int | None
    """None until the stream that yields the values has ended."""
    oldest_at: datetime


class ExpiredValue(Struct, frozen=True, kw_only=True):
    """A value that has left its join after the timeout."""

    slot: Slot
    field: str
    present: frozenset[str]
    """The arguments that had a value."""
