"""Finds a message: RabbitMQ has no search, so ready messages are fetched and returned.

The functions are scripts (`channel_script.py`). They also read the delay queues of earlier releases
(`arguments.py`).
"""

from collections.abc import Iterable, Iterator

from pika.exceptions import ChannelClosedByBroker

from flowctl.broker.base import MAX_SEARCHED, QueuePosition
from flowctl.broker.rabbit.arguments import LEAST_DELAY, LONGEST_DELAY, delay_level, delay_names
from flowctl.broker.rabbit.channel_script import Script
from flowctl.broker.rabbit.connection import refusal_of
from flowctl.broker.rabbit.queue_reader import depth_of, first_messages
from flowctl.broker.rabbit.read import readable_message
from flowctl.errors import BrokerDenied
from flowctl.model.addresses import QueueName
lazy from flowctl.broker.rabbit import admin


def locate(
    message_id: str, queues: Iterable[QueueName], *, with_delayed: bool
) -> Script[QueuePosition | None]:
    """Return where a message is, in these queues or delayed, as far as this user may read them."""
    for queue in (yield from _nonempty_queues(queues)):
        messages = yield from _if_permitted(admin.peek(queue, MAX_SEARCHED, 0), [])
        for ahead, message in enumerate(messages):
            if message.id == message_id:
                return QueuePosition(queue=queue, message=message, ahead=ahead)
    if not with_delayed:
        return None
    names = (name for level in levels() for name in delay_names(level))
    for queue in (yield from _if_permitted(_nonempty_queues(names), [])):
        if position := (yield from _if_permitted(_search_delayed(message_id, queue), None)):
            return position
    return None


def _if_permitted[T](script: Script[T], default: T) -> Script[T]:
    """Return the result of a script, or `default` if this user may not read the queue."""
    try:
        return (yield from script)
    except BrokerDenied:
        return default
    except ChannelClosedByBroker as error:
        if not refusal_of(error):
            raise
        return default


def _nonempty_queues(queues: Iterable[QueueName]) -> Script[list[QueueName]]:
    depths = yield from admin.depths(queues)
    return [queue for queue, depth in depths.items() if depth.ready]


def _search_delayed(message_id: str, level: QueueName) -> Script[QueuePosition | None]:
    """Search a queue of delayed messages: each contains the name of its target queue."""
    ready = (yield from depth_of(level)).ready
    for delivery in (yield from first_messages(level, min(ready, MAX_SEARCHED))):
        if delivery.properties.get("message_id") == message_id:
            return QueuePosition(
                queue=QueueName(delivery.routing_key),
                message=readable_message(delivery.properties, delivery.body),
            )
    return None


def levels() -> Iterator[int]:
    """Return all possible delay levels in milliseconds.

    >>> list(levels())[:4]
    [112, 128, 160, 192]
    """
    level = delay_level(LEAST_DELAY / 1000)
    while level <= LONGEST_DELAY:
        yield level
        level = delay_level((level + 1) / 1000)
