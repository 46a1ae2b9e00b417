"""What the queues held when they were first asked, so that many runs cost one request each."""

from contextlib import suppress

from flowctl.base.clock import within
from flowctl.broker.base import Depth
from flowctl.errors import Denied, Unavailable
from flowctl.model.addresses import QueueName, network_of
from flowctl.services.control import Control
lazy from flowctl.services.queues import backlog

_BROKER_TIMEOUT = 2.0
_SHORT_QUEUE = 200
"""Dead letters up to which a queue is searched for a call; RabbitMQ has to deliver them all."""


class QueueReadings:
    """Reads each queue once, and also remembers that the broker has not answered."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._depths: dict[QueueName, Depth | None] = {}
        self._letters: dict[QueueName, set[str] | None] = {}

    def depth(self, queue: QueueName) -> Depth | None:
        """Return the depth of a queue, without timers; None if it is unknown."""
        if queue not in self._depths:
            self._depths[queue] = None
            with suppress(Unavailable, Denied), within(_BROKER_TIMEOUT):
                self._depths[queue] = backlog.due_depths(self._control, [queue]).get(queue, Depth())
        return self._depths[queue]

    def letters(self, queue: QueueName) -> set[str] | None:
        """Return the IDs of the dead letters of a queue; None if it has some that are not read."""
        if queue not in self._letters:
            self._letters[queue] = self._read_letters(queue)
        return self._letters[queue]

    def _read_letters(self, queue: QueueName) -> set[str] | None:
        depth = self.depth(queue)
        if not (depth and depth.ready):
            return set()
        if depth.ready > _SHORT_QUEUE:
            return None

        try:
            self._control.may_read_messages(network_of(queue))
            with within(_BROKER_TIMEOUT):
                letters = backlog.peek(self._control, queue, limit=_SHORT_QUEUE)
        except Denied:
            return None
        except Unavailable:
            return set()
        return {letter.id for letter in letters}
