"""Requests for what an account may not do with queues at the broker.

RabbitMQ does not distinguish reading messages from removing them, and knows no locks. So accounts
of people may only publish, and the leading scheduler does the rest for them. The database checks
each request.
"""

from collections.abc import Sequence
from enum import StrEnum

from msgspec import Struct

from flowctl.model.addresses import NO_QUEUE, QueueName
from flowctl.model.calls.messages import Message

MOST_BYTES = 8 * 1024 * 1024
"""The approximate size of an answer; a single larger message is still returned."""
_PROPERTIES = 300
"""Approximate bytes of a message besides its body."""
_GROWTH = 20
"""Limits the next page, as its messages may be larger."""


def size_of(message: Message) -> int:
    """Return the approximate size of a message in an answer."""
    return len(message.body) + _PROPERTIES


def page_after(page: Sequence[Message]) -> int:
    """Return how many messages of a queue to read after a page: as many as fit into an answer.

    RabbitMQ reads everything before an offset again, so a long queue takes few large pages.
    """
    size = sum(map(size_of, page)) / len(page)
    return max(1, min(_GROWTH * len(page), int(MOST_BYTES / size)))


class QueueAction(StrEnum):
    """What is requested; most names are those of the methods of a broker."""

    PEEK = "peek"
    LOCATE = "locate"
    PURGE = "purge"
    REMOVE = "remove"
    MOVE = "move"
    DECLARE = "declare"
    DELETE = "delete"
    """Delete those of some unused queues that are empty."""
    EMPTY = "empty"
    """Delete queues in the trash with their messages."""


class QueueRequest(Struct, frozen=True, kw_only=True):
    """A request."""

    act: QueueAction
    network: str
    """The network of the first queue."""
    queues: tuple[QueueName, ...]
    """The queue; for a move also its target; for a search, a declaration and a deletion all queues.
    """
    ids: tuple[str, ...] | None = None
    """IDs of messages; None means all."""
    limit: int = 0
    offset: int = 0


class QueueAnswer(Struct, frozen=True, kw_only=True):
    """The answer of the scheduler."""

    count: int = 0
    """The number of messages that were moved or removed, or of queues that were deleted."""
    messages: tuple[Message, ...] = ()
    queue: QueueName = NO_QUEUE
    """For a search, the queue that contains the message."""
    ahead: int | None = None
    """For a search, the number of messages before it."""
    error: str = ""
    remedy: str = ""
    missing: str = ""
    """The name of a queue that does not exist."""
