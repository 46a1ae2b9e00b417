"""The messages that subscriptions hold or have returned, for backups. Pure.

A backup reads the queues, where it misses the messages that workers hold, or return meanwhile. So
each worker reports those itself.
"""

from __future__ import annotations

from collections.abc import Iterable

from flowctl.broker.base import Broken, Delivery
from flowctl.broker.rabbit.window import UnackedDeliveries
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Outgoing
from flowctl.model.calls.received_messages import ReceivedMessages

MAX_RETURNED = 10_000
"""Maximum number of returned messages that a subscription remembers."""


class TrackedDeliveries(UnackedDeliveries[Delivery | Broken]):
    """Deliveries of one channel, with the IDs of those that went back to their queues."""

    def __init__(self, window: int) -> None:
        super().__init__(window)
        self.returned: dict[str, QueueName] = {}
        """The queue by message ID."""

    def note_returned(self, numbers: Iterable[int]) -> None:
        """Remember deliveries that are about to be returned."""
        for delivery in map(self.items.get, numbers):
            if isinstance(delivery, Delivery) and len(self.returned) < MAX_RETURNED:
                self.returned[delivery.message.id] = delivery.queue

    def clear(self) -> None:
        """Forget all deliveries; the broker returns them to their queues."""
        self.note_returned(self.items)
        super().clear()


def take_received(channels: Iterable[TrackedDeliveries]) -> ReceivedMessages:
    """Return what these channels hold and have returned, and forget the latter."""
    messages: list[Outgoing] = []
    returned: dict[str, QueueName] = {}
    is_complete = True
    for tracked in channels:
        deliveries = (
            delivery for delivery in tracked.items.values() if isinstance(delivery, Delivery)
        )
        messages += [
            Outgoing(queue=delivery.queue, message=delivery.message) for delivery in deliveries
        ]
        is_complete &= len(tracked.returned) < MAX_RETURNED
        returned |= tracked.returned
        tracked.returned = {}
    return ReceivedMessages(messages=tuple(messages), returned=returned, is_complete=is_complete)
