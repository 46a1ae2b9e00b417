"""Finds the queues of a subscription, and keeps trying those that are missing or refused.

Only the loop's thread uses this module, except for `subscribed` and `fault`.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from threading import Event
from typing import Any

from flowctl.broker.rabbit.channel_script import ScriptRunner
from flowctl.broker.rabbit.loop import Loop
from flowctl.broker.rabbit.topology import Topology, ensure
from flowctl.errors import FlowError, NotFound
from flowctl.model.addresses import QueueName

MISSING_PAUSE = 2.0
"""Seconds between checks for a missing queue."""
REFUSED_PAUSE = 15.0
"""Seconds between attempts to consume a queue that this user may not read."""
_AT_ONCE = 4
"""Each check needs a channel, and a server allows only so many."""


class QueueLookups:
    """Passes each queue to `on_found` once it exists, and again after each `look_up`."""

    def __init__(
        self,
        loop: Loop,
        topology: Topology,
        on_found: Callable[[QueueName], None],
        notify: Callable[[bool, str], None],
    ) -> None:
        self.queues: set[QueueName] = set()
        """All queues of the subscription."""
        self.refused: set[QueueName] = set()
        self.subscribed = Event()
        """Set once every queue of the beginning was found, or found missing."""
        self.fault: FlowError | None = None

        self._loop = loop
        self._topology = topology
        self._on_found = on_found
        self._notify = notify

        self._connection: Any = None
        self._round = 0
        """Increases with each change of the connection; checks of earlier rounds are ignored."""
        self._sought: set[QueueName] = set()
        self._reported: set[QueueName] = set()
        self._due: deque[Callable[[], object]] = deque()
        self._running = 0

    def restart(self, connection: Any) -> None:
        """Look all queues up on a new connection; None stops all checks."""
        self._connection = connection
        self._round += 1
        self._sought.clear()
        self._due.clear()
        self._running = 0

        for queue in sorted(self.queues):
            self.look_up(queue)
        self._continue()

    def look_up(self, queue: QueueName, why: str = "", *, cancelled: bool = False) -> None:
        """Make sure that a queue exists; `why` is reported with the result."""
        if self._connection is None or queue in self._sought or queue not in self.queues:
            return

        script = ensure(queue, self._topology.specs.get(queue), cancelled=cancelled)
        done = partial(self._on_checked, self._round, queue, why)
        self._sought.add(queue)
        self._due.append(partial(ScriptRunner, self._connection, script, done))
        self._loop.call(self._continue)

    def refuse(self, queue: QueueName, refusal: str) -> None:
        """Report a queue that this user may not read, and try it again later."""
        if queue not in self.refused:
            self.refused.add(queue)
            self._notify(False, refusal)
        self._loop.later(REFUSED_PAUSE, lambda: self.look_up(queue))

    def permit(self, queue: QueueName, why: str) -> None:
        """Note that a queue is not refused any more."""
        if queue in self.refused:
            self.refused.remove(queue)
            if not self.refused:
                self._notify(True, why)

    def _continue(self) -> None:
        if self._connection is None or not self._connection.is_open:
            return

        while self._due and self._running < _AT_ONCE:
            if self._running and self._connection.is_short_of_channels:
                break
            self._running += 1
            self._due.popleft()()
        if not self._sought:
            self.subscribed.set()

    def _on_checked(
        self, round_: int, queue: QueueName, why: str, exists: bool | None, error: Exception | None
    ) -> None:
        if round_ != self._round or not self._connection.is_open:
            return

        self._running -= 1
        self._sought.discard(queue)
        if queue in self.queues and exists:
            if why or queue in self._reported:
                self._notify(True, f"{why or queue}; consuming again")
            self._reported.discard(queue)
            self._on_found(queue)
        elif queue in self.queues:
            self._on_missing(queue, error, why)
        self._continue()

    def _on_missing(self, queue: QueueName, error: Exception | None, why: str) -> None:
        if not self.subscribed.is_set():
            fault = error if isinstance(error, FlowError) else NotFound("queue", queue)
            self.fault = self.fault or fault
            self.queues.remove(queue)
            return

        if queue not in self._reported:
            self._reported.add(queue)
            self._notify(True, f"{why or 'waiting'}: {error or NotFound('queue', queue)}")
        self._loop.later(MISSING_PAUSE, lambda: self.look_up(queue))
