"""Converts RabbitMQ deliveries to messages of flowctl."""

from typing import Any

from msgspec import structs
from pika import BasicProperties

from flowctl.broker.base import Broken, Delivery
from flowctl.broker.properties import from_properties, republish_headers, salvage
from flowctl.broker.rabbit.amqp.codec import Delivered
from flowctl.broker.rabbit.arguments import death_of, socket_exchange
from flowctl.errors import Malformed
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import UNKNOWN_SENDER, Message

_OF_CALLER = socket_exchange(QueueName("")).encode()
"""The beginning of the exchanges to which only callers publish."""


def parse_delivery(
    tag: tuple[int, int], queue: QueueName, delivered: Delivered
) -> Delivery | Broken:
    """Return a delivery with its message, or as `Broken` if it is invalid."""
    properties = delivered.properties
    body = delivered.body
    headers = properties.get("headers") or {}
    if "x-first-death-queue" in headers:
        properties = _with_origin(properties, headers)

    try:
        message = from_properties(properties, body)
    except Malformed as error:
        return Broken(tag=tag, queue=queue, body=body, reason=str(error))

    if _OF_CALLER in delivered.place and not message.sender:  # a client of an earlier release
        message = structs.replace(message, sender=UNKNOWN_SENDER)

    return Delivery(
        tag=tag,
        queue=queue,
        message=message,
        redelivered=delivered.redelivered,
        deliveries=_count_returns(headers) if delivered.redelivered else 0,
    )


def readable_message(properties: dict[str, Any], body: bytes) -> Message:
    """Return a message for display; an invalid one has a `reason`."""
    return salvage(_with_origin(properties, properties.get("headers") or {}), body)


def forward_properties(properties: dict[str, Any]) -> BasicProperties:
    """Return the properties for publishing a fetched message to another queue.

    The queue in which it expired is kept. `user_id` is omitted: the broker accepts only our own.
    """
    headers = _with_origin(properties, properties.get("headers") or {}).get("headers") or {}
    kept = {name: value for name, value in properties.items() if name != "user_id"}
    kept["headers"] = republish_headers(headers)
    return BasicProperties(**kept)


def _count_returns(headers: dict[str, Any]) -> int:
    """Return how often the queue got this message back.

    The broker sets the header at the first return; before that it is a copy from another queue.
    """
    count = headers.get("x-delivery-count", 0)
    return count if isinstance(count, int) else 0


def _with_origin(properties: dict[str, Any], headers: dict[str, Any]) -> dict[str, Any]:
    """Return properties that contain why and where the broker made the message a dead letter."""
    if (death := death_of(headers)) is None:
        return properties
    # A dead letter that was sent again still has its former reason.
    return properties | {"headers": headers | {"x-fc-reason": death[0], "x-fc-origin": death[1]}}
