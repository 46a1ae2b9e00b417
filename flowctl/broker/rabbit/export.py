"""Copies the messages of queues: they are fetched, copied and returned to their positions.

The functions are scripts (`channel_script.py`). They also read the delay queues of earlier releases
(`arguments.py`).
"""

from collections import Counter
from collections.abc import Callable, Collection
from datetime import datetime
from hashlib import sha256

from flowctl.base.clock import SystemClock
from flowctl.broker.rabbit.admin import CHUNK, chunk_after, depths
from flowctl.broker.rabbit.amqp.codec import Delivered
from flowctl.broker.rabbit.arguments import delay_names
from flowctl.broker.rabbit.channel_script import Script
from flowctl.broker.rabbit.queue_reader import QueueReader
from flowctl.broker.rabbit.read import readable_message
from flowctl.broker.rabbit.search import levels
from flowctl.model.addresses import QueueName
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.ids import derived_id

MAX_ROUNDS = 3
"""Number of times that the rest of a queue is read, which grows while others send."""
Take = Callable[[list[Outgoing]], None]


def ready(queue: QueueName, take: Take) -> Script[None]:
    """Copy the messages that are ready now; a missing queue has none.

    All are returned at the end: to return some earlier would change the order.
    """
    reader = QueueReader(queue)
    unnamed: Counter[bytes] = Counter()
    size = CHUNK

    for _ in range(MAX_ROUNDS):
        # Messages that workers return meanwhile come before the others, which then need another
        # round.
        known = yield from depths([queue])
        if queue not in known:
            return  # it was deleted, with the messages held here
        if not (left := known[queue].ready):
            break

        while left > 0 and (fresh := (yield from reader.fetch(min(size, left)))):
            take(
                [
                    Outgoing(queue=queue, message=_message_with_id(queue, raw, unnamed))
                    for raw in fresh
                ]
            )
            size = chunk_after(sum(len(raw.body) for raw in fresh) / len(fresh))
            left -= len(fresh)

    yield from reader.give_back()


def _message_with_id(queue: QueueName, raw: Delivered, unnamed: Counter[bytes]) -> Message:
    """Return a message; a missing ID is derived from its content, to recognize it later."""
    if raw.properties.get("message_id"):
        return readable_message(raw.properties, raw.body)
    content = sha256(raw.body).digest()
    unnamed[content] += 1
    name = derived_id("unnamed", queue, content.hex(), str(unnamed[content]))
    return readable_message(raw.properties | {"message_id": name}, raw.body)


def export_delayed(
    queues: Collection[QueueName], take: Take, *, remove: bool = False
) -> Script[None]:
    """Copy the delayed messages for these queues, with the rest of their delay.

    With `remove`, they are deleted as well.
    """
    now = SystemClock().now()
    seconds = {name: level / 1000 for level in levels() for name in delay_names(level)}
    for name, depth in (yield from depths(seconds)).items():
        left = depth.ready
        reader = QueueReader(name)
        while left > 0 and (fresh := (yield from reader.fetch(min(CHUNK, left)))):
            left -= len(fresh)
            selected = [raw for raw in fresh if raw.routing_key in queues]
            take([with_delay(raw, seconds[name], now) for raw in selected])
            if remove:
                yield from reader.acknowledge(selected)
        yield from reader.give_back()


def with_delay(raw: Delivered, delay: float, now: datetime) -> Outgoing:
    """Return a delayed message with the rest of its delay.

    RabbitMQ does not say when it received a message. That is known only of first attempts, which
    are sent at once; others get the whole delay.
    """
    message = readable_message(raw.properties, raw.body)
    if message.sent_at and message.attempt == 1 and not message.again:
        passed = (now - message.sent_at).total_seconds()
        delay = min(delay, max(0.0, delay - passed))
    return Outgoing(queue=QueueName(raw.routing_key), message=message, delay=delay)
