"""Replaces a queue by one with other arguments, without losing messages.

Messages move to a temporary queue, the old queue is deleted when it is empty, the new one is
declared, and the messages move back. After a crash they are in the temporary queue, where the next
leader finds them.

The embedded broker deletes a queue in one step only if it holds no messages. RabbitMQ has no such
step and does not report unacknowledged messages of others: there a queue is replaced only while its
processor has no workers, it has no consumers and nothing arrives.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterable

from flowctl.broker.base import Broker, Depth, QueueSpec
from flowctl.errors import FlowError, QueueMismatch
from flowctl.model.addresses import QueueName, aside_queue

log = logging.getLogger(__name__)

_ROUNDS = 10


class PublishLocks:
    """Held by the threads of the scheduler that keep retrying full queues, while they publish.

    RabbitMQ would confirm a message that arrives just before its queue is deleted.
    """

    def __init__(self) -> None:
        self.outbox = threading.Lock()
        self.timers = threading.Lock()


def replace_queue(
    broker: Broker, spec: QueueSpec, *, atomic: bool, locks: PublishLocks | None = None
) -> None:
    """Replace the existing queue by one with these arguments.

    In any case its messages are in the temporary queue afterwards: see `restore_messages`.

    Raises:
        QueueMismatch: it is in use; no message was lost.
    """
    if not atomic and _depth(broker, spec.name).consumers:
        raise in_use(spec.name)
    broker.declare([QueueSpec(name=aside_queue(spec.name))])
    broker.move(spec.name, aside_queue(spec.name))  # without the locks, as it may take long
    locks = locks or PublishLocks()
    with locks.outbox, locks.timers:
        for _ in range(_ROUNDS):
            moved = broker.move(spec.name, aside_queue(spec.name))
            # Without an atomic delete, a queue counts as quiet after a round without arrivals.
            if not atomic and (moved or _depth(broker, spec.name).consumers):
                continue
            if broker.delete(spec.name, if_empty=True) and _is_declared(broker, spec):
                return
    raise in_use(spec.name)


def unfinished_replacements(broker: Broker, names: Iterable[QueueName]) -> set[QueueName]:
    """Return the queues whose temporary queue may hold messages."""
    aside = {aside_queue(name): name for name in names}
    return {aside[temporary] for temporary in broker.depth(aside)}


def restore_messages(broker: Broker, name: QueueName) -> bool:
    """Move messages back from the temporary queue; return whether none are left there."""
    aside = aside_queue(name)
    if aside not in broker.depth([aside]):
        return True
    try:
        broker.move(aside, name)
        return broker.delete(aside, if_empty=True)
    except FlowError as error:
        log.warning("messages of %s are still in %s: %s", name, aside, error)
        return False


def _is_declared(broker: Broker, spec: QueueSpec) -> bool:
    """Declare the new queue; False if a consumer declared the old one again."""
    try:
        broker.declare([spec])
    except QueueMismatch:
        return False
    return True


def _depth(broker: Broker, name: QueueName) -> Depth:
    return broker.depth([name]).get(name, Depth())


def in_use(name: QueueName) -> QueueMismatch:
    """Return the error for a queue that cannot be replaced now."""
    return QueueMismatch(
        f"queue {name} is in use and keeps its old arguments",
        remedy="stop its processor and all senders for a moment",
    )
