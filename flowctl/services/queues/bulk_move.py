"""Moves all messages of a queue in batches, so that a long queue does not block the broker.

The progress is reported after each batch.
"""

from collections.abc import Callable

from flowctl.model.addresses import QueueName
from flowctl.services.control import Control
lazy from flowctl.services.queues import backlog

SLICE = 10_000
"""Messages in a batch."""

LogLine = Callable[[int, int], object]
"""Called after each batch with the number of moved messages and the total."""


def ignore_progress(_moved: int, _of: int) -> None:
    """Ignore the progress."""


def move_all(
    control: Control, source: QueueName, target: QueueName, progress: LogLine = ignore_progress
) -> int:
    """Move the messages that are now held, ready or delayed in a queue to another one.

    They are appended to its end. Returns their number.

    Raises:
        NotFound: one of the queues does not exist.
        PublishFailed: the target is full; the messages that fit were moved.
    """
    moved = last_batch = backlog.move(control, source, target, limit=SLICE)
    if last_batch < SLICE:
        return moved
    depth = backlog.depths(control, [source]).get(source)
    left = depth.total - depth.unacked if depth else 0
    total = moved + left
    while left > 0 and last_batch:
        progress(moved, total)
        last_batch = backlog.move(control, source, target, limit=min(SLICE, left))
        moved = moved + last_batch
        left = left - last_batch
    return moved
