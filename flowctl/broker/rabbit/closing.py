"""Closes the channel of a subscription so that no acknowledgement is lost."""

from __future__ import annotations

from typing import Any

from pika import spec

from flowctl.broker.rabbit.loop import Loop
from flowctl.broker.rabbit.prefetch import SubscriptionConsumers, cancel
from flowctl.broker.rabbit.window import UnsettledDeliveries

CLOSE_WITHIN = 3.0
"""Seconds after which the channel is closed although cancels were not confirmed."""


def close_channel(
    loop: Loop, channel: Any, consumers: SubscriptionConsumers, deliveries: UnsettledDeliveries[Any]
) -> None:
    """Cancel the consumers, return their deliveries, then close the channel.

    A queue confirms a cancel only after the acknowledgements before it, which could be lost if the
    channel closed at once. Deliveries that a closing channel returns count as failed.
    """
    left = set(consumers.living())

    def close() -> None:
        if channel.is_open:
            # This includes deliveries that arrived before the cancel was confirmed.
            if deliveries.unsettled:
                channel.basic_nack(max(deliveries.unsettled), multiple=True)
                deliveries.lost()
            channel.close()

    def on_cancelled(frame: Any) -> None:
        left.discard(frame.method.consumer_tag)
        if not left:
            close()

    channel.add_callback(on_cancelled, [spec.Basic.CancelOk], one_shot=False)
    for tag in consumers.tags():
        cancel(channel, tag)
    loop.later(CLOSE_WITHIN if left else 0.0, close)
