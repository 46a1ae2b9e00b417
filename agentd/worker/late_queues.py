"""Lets a worker with many new tasks start before the queues for their dead letters exist.

Creating these queues takes RabbitMQ half of the time, and the scheduler creates them last. Until
the worker has checked such a queue, a dead letter for the queue stays in the outbox, and its call
stays unacknowledged (`commit/outputs.py`).
"""

from collections import deque
from collections.abc import Sequence

from flowctl.broker.base import REGISTERED_AFTER, QueueSpec, split_by_urgency
from flowctl.model.addresses import QueueName
from flowctl.services.cluster import fleet
from flowctl.services.control import Control

FEWEST = 16
"""Fewer queues are created within a moment."""
CREATION_TIMEOUT = 5.0
"""Seconds without a further queue after which the worker no longer waits for the scheduler."""


class LateQueues:
    """The late queues of a worker; no method waits for a queue, as commits need the same thread."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self.names: frozenset[QueueName] = frozenset()
        """May be read from any thread."""
        self._specs: list[QueueSpec] = []
        self._missing: deque[QueueName] = deque()
        self._appeared_at = 0.0

    def defer(self, needed: Sequence[QueueSpec], provided: Sequence[QueueSpec]) -> list[QueueSpec]:
        """Choose the late ones among the needed queues, and return the others."""
        checked = {spec.name for spec in provided} - self.names
        _, deferrable = split_by_urgency(needed)
        late = [spec for spec in deferrable if spec.name not in checked]
        if not (self.names or self._is_worth_deferring(late)):
            return list(needed)
        self._specs = late
        self._missing = deque(spec.name for spec in late)
        self._appeared_at = self._control.clock.monotonic()
        self.names = frozenset(self._missing)
        return [spec for spec in needed if spec.name not in self.names]

    def due(self) -> list[QueueSpec]:
        """Return the late queues once the broker has saved all, or no further one appears."""
        clock = self._control.clock
        while self._missing and self._exists(self._missing[0]):
            self._missing.popleft()
            self._appeared_at = clock.monotonic()
        wait = CREATION_TIMEOUT if self._missing else REGISTERED_AFTER
        return self._specs if clock.monotonic() - self._appeared_at >= wait else []

    def release(self) -> None:
        """Let messages pass, after the queues that `due` returned have been provided."""
        self._specs = []
        self._missing.clear()
        self.names = frozenset()

    def _is_worth_deferring(self, specs: Sequence[QueueSpec]) -> bool:
        """Return whether these are many queues that a scheduler has still to create."""
        if len(specs) < FEWEST or self._exists(specs[-1].name):
            return False
        return fleet.leader(self._control) is not None

    def _exists(self, name: QueueName) -> bool:
        return bool(self._control.broker.depth([name]))
