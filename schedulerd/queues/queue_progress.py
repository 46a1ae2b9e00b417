"""Finds the time up to which workers have received all that was sent to a socket.

A wait must not time out while an event that was sent in time is still on its way: as a timer, in
the outbox, or in a queue. RabbitMQ does not show what workers have received and not yet stored, so
the worker checks a timeout once more (`agentd/worker/commit/approvals.py`).
"""

from collections.abc import Collection, Container
from datetime import datetime, timedelta

from flowctl.model.addresses import QueueName
from flowctl.services.control import Control

OTHER_WORKERS_LAG = 3.0
"""Seconds in which other workers store what they have; each worker knows only its own messages."""
_OVERTAKING = timedelta(seconds=5)
"""A message that was sent so much later is behind the others, also by the clock of another host."""


class QueueProgress:
    """Follows the messages that were sent to some queues until `sent_until`, on their way."""

    def __init__(self, control: Control, socket: QueueName) -> None:
        self._control = control
        self._socket = socket
        self.sent_until = control.store.traffic.approvals.now()
        self._published_at: datetime | None = None
        self._received_at: float | None = None

    def has_arrived(self, queues: Collection[QueueName], unordered: Container[str] = ()) -> bool:
        """Return whether workers have all these messages.

        `queues` are those of the socket. In the `unordered` ones, a priority can change the order.
        """
        approvals = self._control.store.traffic.approvals
        # In the order in which a message moves, so that none is missed on its way.
        if approvals.has_unpublished(queues, self.sent_until):
            self._published_at = None
            return False
        self._published_at = self._published_at or approvals.now()

        depths = self._control.broker.depth(queues)
        # A busy queue is never empty, but it keeps the order of its messages.
        later = self._published_at + _OVERTAKING
        for queue in (queue for queue, depth in depths.items() if depth.ready or depth.unacked):
            if queue in unordered or not approvals.holds_sent_after(self._socket, queue, later):
                return False

        now = self._control.clock.monotonic()
        if self._received_at is None:
            self._received_at = now
        has_one_worker = all(depth.consumers <= 1 for depth in depths.values())
        return has_one_worker or now - self._received_at >= OTHER_WORKERS_LAG
