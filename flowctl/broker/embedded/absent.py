"""What replaces the embedded broker on a system without daemons."""

from collections.abc import Iterable
from typing import Any

from flowctl.base.system import platforms
from flowctl.broker.base import Depth, QueueSpec
from flowctl.model.addresses import QueueName


class AbsentBroker:
    """Accepts the queues of a network and keeps none: a local run has its queues in memory.

    All other methods of `Broker` report that the daemons need Linux.
    """

    def declare(self, queues: Iterable[QueueSpec]) -> None:
        """Do nothing."""

    def adopt(self, queues: Iterable[QueueSpec], *, waits: bool) -> None:
        """Do nothing."""

    def queues(self) -> list[QueueName]:
        """Return no queues."""
        return []

    def depth(self, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
        """Return no depths, as for queues that do not exist."""
        return {}

    def close(self) -> None:
        """Do nothing."""

    def __getattr__(self, name: str) -> Any:
        platforms.require_daemons()
        raise AttributeError(name)
