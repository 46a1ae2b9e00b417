"""The messages that subscriptions hold or have returned, for backups. Pure.

A backup reads the queues, where it misses the messages that workers hold, or return meanwhile. So
each worker reports those itself.
"""

from collections.abc import Callable, Iterable

from flowctl.broker.base import Broken, Delivery
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.received_messages import ReceivedMessages

MAX_RETURNED = 10_000
"""Maximum number of returned messages that a subscription remembers."""


class Received:
    """The deliveries of one subscription, with the IDs of those that went back to their queues."""

    def __init__(self, unacked: Callable[[], Iterable[Delivery | Broken]]) -> None:
        self.unacked = unacked
        self.returned: dict[str, QueueName] = {}
        """The queue by message ID."""

    def note_returned(self, deliveries: Iterable[Delivery | Broken]) -> None:
        """Remember deliveries that the broker has taken back."""
        for delivery in deliveries:
            if isinstance(delivery, Delivery) and len(self.returned) < MAX_RETURNED:
                self.returned[delivery.message.id] = delivery.queue


def take_received(subscriptions: Iterable[Received]) -> ReceivedMessages:
    """Return what these subscriptions hold and have returned, and forget the latter."""
    messages: list[Outgoing] = []
    returned: dict[str, QueueName] = {}
    is_complete = True
    for received in subscriptions:
        messages += [
            Outgoing(queue=delivery.queue, message=delivery.message)
            for delivery in received.unacked()
            if isinstance(delivery, Delivery)
        ]
        is_complete &= len(received.returned) < MAX_RETURNED
        returned |= received.returned
        received.returned = {}

    return ReceivedMessages(messages=tuple(messages), returned=returned, is_complete=is_complete)
