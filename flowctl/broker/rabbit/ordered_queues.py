"""Keeps readers from changing the order of a queue.

RabbitMQ is read by fetching messages and returning them, and meanwhile a consumer receives later
ones. The consumer of a queue whose order matters stores all messages in the database, so readers
let it do that instead.
"""

import logging
from collections.abc import Callable, Iterable

from flowctl.base.system.backoff import Backoff
from flowctl.base.system.polling import poll
from flowctl.broker.base import Depth
from flowctl.model.addresses import QueueName

log = logging.getLogger(__name__)

EMPTIED_WITHIN = 60.0
"""Seconds for which a reader that needs all messages waits for the consumer."""


class OrderedQueues:
    """Decides whether a queue is read; one that is missing or has no consumer always is."""

    def __init__(
        self,
        depths: Callable[[Iterable[QueueName]], dict[QueueName, Depth]],
        is_ordered: Callable[[QueueName], bool],
    ) -> None:
        self._depths = depths
        self._is_ordered = is_ordered

    def readable(self, queues: Iterable[QueueName]) -> list[QueueName]:
        """Return the queues that have ready messages, and can be read without changing an order."""
        depths = self._depths(queues)
        return [
            name for name, depth in depths.items() if depth.ready and not self._is_busy(name, depth)
        ]

    def may_read(self, queue: QueueName) -> bool:
        """Return whether to read a queue, for a reader that may miss consumed messages."""
        depth = self._depths([queue]).get(queue)
        return depth is None or not self._is_busy(queue, depth)

    def must_read(self, queue: QueueName) -> bool:
        """Wait while a consumer empties an ordered queue; return False if it did: none are left."""
        for _ in poll(Backoff(0.02, 0.5), timeout=EMPTIED_WITHIN):
            depth = self._depths([queue]).get(queue)
            if depth is None or not self._is_busy(queue, depth):
                return True
            if not depth.ready:
                return False
        log.warning(
            "reading queue %s while its worker stores a backlog: calls may change their order",
            queue,
        )
        return True

    def _is_busy(self, queue: QueueName, depth: Depth) -> bool:
        return bool(depth.consumers) and self._is_ordered(queue)
