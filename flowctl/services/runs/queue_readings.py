"""What the queues held when they were first asked, so that many runs cost one request each."""

from contextlib import suppress

from flowctl.base.clock import within
from flowctl.broker.base import Depth
from flowctl.errors import Denied, Unavailable
from flowctl.model.addresses import QueueName
from flowctl.services.control import Control
lazy from flowctl.services.queues import backlog

_BROKER_TIMEOUT = 2.0


class QueueReadings:
    """Reads each queue once, and also remembers that the broker has not answered."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._depths: dict[QueueName, Depth | None] = {}

    def depth(self, queue: QueueName) -> Depth | None:
        """Return the depth of a queue, without timers; None if it is unknown."""
        if queue not in self._depths:
            self._depths[queue] = None
            with suppress(Unavailable, Denied), within(_BROKER_TIMEOUT):
                self._depths[queue] = backlog.due_depths(self._control, [queue]).get(queue, Depth())
        return self._depths[queue]
