"""Events of applications, for which steps wait; the event log (`calls.Event`) is something else.

An event and a wait are both calls, at two sockets of a processor with the type `event`. Each is
held like the call of an approval, under the name of the event, until it has a decision.
`state/calls/event_matching.py` makes these decisions.
"""

from datetime import datetime
from typing import Annotated

from msgspec import Meta, Struct

from flowctl.model.addresses import QueueName, socket_queue, split_queue, split_socket

WAIT_PREFIX = "wait_for_"
"""Steps wait for the events of the socket `paid` at the socket `wait_for_paid`."""
RECEIVED_FROM = "received the event of call "
"""Precedes the ID of the event in the output of a wait; replays and deletions by tags follow it."""
UNDELIVERED = "undelivered"
"""The type of the failure of an event that no wait has received in time."""
DEFAULT_KEEP = 86_400.0
"""Seconds for which an event is kept if its socket has no `timeout`."""
_LONGEST_WAIT = 36_500 * 86_400


class WaitInput(Struct, frozen=True, forbid_unknown_fields=True):
    """The input of a wait."""

    name: Annotated[str, Meta(min_length=1)] | int
    timeout: (
        Annotated[float, Meta(ge=0, le=_LONGEST_WAIT)] | Annotated[datetime, Meta(tz=True)] | None
    ) = None
    """Seconds from the arrival of the wait, or a time."""


def event_of(output: str) -> str:
    """Return the ID of the event in the output of a wait; empty if it has received none."""
    return output.partition(RECEIVED_FROM)[2].partition("\n")[0]


def socket_pair(socket: QueueName) -> tuple[QueueName, QueueName]:
    """Return the sockets of the events and of the waits, given one of them.

    >>> socket_pair("shop.events.wait_for_paid")
    ('shop.events.paid', 'shop.events.wait_for_paid')
    """
    network, full_name = split_queue(socket)
    processor, name = split_socket(full_name)
    name = name.removeprefix(WAIT_PREFIX)
    waits = socket_queue(network, processor, WAIT_PREFIX + name)
    return socket_queue(network, processor, name), waits
