"""Limits a broker to the queues of some networks, for users who have rights in these only."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from flowctl.base.text.environments import covers
from flowctl.broker.base import Broker, Depth, Envelope, QueuePosition
from flowctl.errors import NotFound
from flowctl.model.addresses import QueueName, network_of
from flowctl.model.calls.messages import Message


class ScopedBroker:
    """A broker of which the queues of other networks cannot be found; it shares the connection.

    Publishing is not limited: services check the right to send before.
    """

    def __init__(self, broker: Broker, networks: Sequence[str]) -> None:
        self._broker = broker
        self._networks = frozenset(networks)

    def __getattr__(self, name: str) -> Any:
        """Return the methods that name no queue."""
        return getattr(self._broker, name)

    def depth(self, queues: Iterable[QueueName]) -> dict[QueueName, Depth]:
        """Return the depths of these queues; missing queues are omitted."""
        return self._broker.depth(self._visible(queues))

    def queues(self) -> list[QueueName]:
        """Return the sorted names of all queues known to the broker."""
        return self._visible(self._broker.queues())

    def locate(self, message_id: str, queues: Iterable[QueueName]) -> QueuePosition | None:
        """Return where a message is."""
        return self._broker.locate(message_id, self._visible(queues))

    def peek(self, queue: QueueName, *, limit: int = 50, offset: int = 0) -> list[Message]:
        """Return ready messages, oldest first."""
        return self._broker.peek(self._require_visible(queue), limit=limit, offset=offset)

    def newest(self, queue: QueueName, limit: int) -> list[Envelope] | None:
        """Return the last ready and delivered messages."""
        return self._broker.newest(queue, limit) if self._visible([queue]) else []

    def sample(self, queue: QueueName, limit: int) -> list[Message] | None:
        """Return some of the ready messages."""
        return self._broker.sample(queue, limit) if self._visible([queue]) else []

    def browse(self, queue: QueueName) -> Iterator[list[Message]]:
        """Yield all ready messages, oldest first."""
        return self._broker.browse(self._require_visible(queue))

    def purge(self, queue: QueueName) -> int:
        """Remove all ready messages and return their number."""
        return self._broker.purge(self._require_visible(queue))

    def remove(self, queue: QueueName, message_id: str) -> bool:
        """Remove one ready message by id."""
        return self._broker.remove(self._require_visible(queue), message_id)

    def move(
        self,
        source: QueueName,
        target: QueueName,
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Move ready messages and return how many."""
        return self._broker.move(
            self._require_visible(source), self._require_visible(target), ids=ids, limit=limit
        )

    def drain(
        self,
        queue: QueueName,
        keep: Callable[[list[Message]], None],
        *,
        ids: Sequence[str] | None = None,
        limit: int = 0,
    ) -> int:
        """Pass ready messages to `keep`, and delete them."""
        return self._broker.drain(self._require_visible(queue), keep, ids=ids, limit=limit)

    def delete(self, queue: QueueName, *, if_empty: bool = True) -> bool:
        """Delete a queue."""
        return self._broker.delete(self._require_visible(queue), if_empty=if_empty)

    def delete_all(self, queues: Iterable[QueueName]) -> int:
        """Delete these queues with their messages; return how many there were."""
        return self._broker.delete_all([self._require_visible(queue) for queue in queues])

    def _visible(self, queues: Iterable[QueueName]) -> list[QueueName]:
        return [name for name in queues if covers(self._networks, network_of(name))]

    def _require_visible(self, queue: QueueName) -> QueueName:
        if not self._visible([queue]):
            raise NotFound("queue", queue, remedy="flowctl ls queues")
        return queue
