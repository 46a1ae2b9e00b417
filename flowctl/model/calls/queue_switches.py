"""The successors of queues whose `max_length` or `ttl` has changed.

RabbitMQ can neither change a queue, nor delete one without losing the messages that arrive at that
moment. So the queue stays, and a successor with the new limits, such as `shop.price.total:~2`,
takes the later messages. Each part of a queue for a priority has separate successors.
"""

from collections.abc import Container, Mapping, Sequence
from datetime import datetime

from msgspec import Struct

from flowctl.model.addresses import QueueName, whole_queue

SEEN_WITHIN = 3.0
"""Seconds after which every sender with a database knows of a switch."""


class Switch(Struct, frozen=True):
    """The change of senders to a successor."""

    successor: QueueName
    at: datetime
    """Senders change at the same time, so that no message overtakes an earlier one."""
    is_read: bool = False
    """Whether workers consume the successor; they first receive the earlier messages."""


type Switches = Mapping[QueueName, Sequence[Switch]]
"""The switches of each part of a queue that has some, oldest first."""


def with_successors(part: QueueName, switches: Switches) -> list[QueueName]:
    """Return a part of a queue and its successors, oldest first."""
    return [part, *(switch.successor for switch in switches.get(part, ()))]


def read_successors(
    switches: Switches, queues: Container[QueueName]
) -> dict[QueueName, tuple[QueueName, ...]]:
    """Return the successors that workers consume, by the part of one of these queues."""
    return {
        part: tuple(switch.successor for switch in of_part if switch.is_read)
        for part, of_part in switches.items()
        if whole_queue(part) in queues
    }


def receiver(part: QueueName, switches: Switches, now: datetime) -> QueueName:
    """Return the queue to which senders publish the messages for a part."""
    past = (switch for switch in reversed(switches.get(part, ())) if switch.at <= now)
    return next((switch.successor for switch in past), part)
