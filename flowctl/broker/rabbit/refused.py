"""Queues that this user may not read; retried until the permission is granted."""

from __future__ import annotations

from collections.abc import Callable

from flowctl.broker.rabbit.channel_script import ScriptRunner, try_consuming
from flowctl.broker.rabbit.connection import RabbitConnection
from flowctl.broker.rabbit.loop import Loop
from flowctl.model.addresses import QueueName

PAUSE = 15.0
"""Seconds between attempts."""


class RefusedQueues:
    """The refused queues of one subscription; used only in the loop's thread.

    They are tried on a separate channel: a refusal closes the channel with all its deliveries.
    """

    def __init__(
        self, loop: Loop, link: RabbitConnection, permitted: Callable[[QueueName], None]
    ) -> None:
        self._loop = loop
        self._link = link
        self._permitted = permitted
        self._names: set[QueueName] = set()

    def __contains__(self, queue: QueueName) -> bool:
        return queue in self._names

    def __bool__(self) -> bool:
        return bool(self._names)

    def add(self, queue: QueueName) -> None:
        """Add a refused queue."""
        if queue not in self._names:
            self._names.add(queue)
            self._loop.later(PAUSE, lambda: self._try(queue))

    def close(self) -> None:
        """Stop retrying."""
        self._names.clear()

    def _try(self, queue: QueueName) -> None:
        if queue not in self._names:
            return
        connection = self._link.connection
        if connection is None or not connection.is_open:
            self._loop.later(PAUSE, lambda: self._try(queue))
        else:
            ScriptRunner(
                connection, try_consuming(queue), lambda _, error: self._on_tried(queue, error)
            )

    def _on_tried(self, queue: QueueName, error: Exception | None) -> None:
        if error is not None:
            self._loop.later(PAUSE, lambda: self._try(queue))
        elif queue in self._names:
            self._names.remove(queue)
            self._permitted(queue)
