"""The length of one of Celery's queues, which is a processor with a queue for each socket."""

from __future__ import annotations

from flowctl.portable.celery.names import name_of
from flowctl.services.control import Control
from flowctl.services.queues import backlog


def count(control: Control, network: str, queue: str) -> tuple[int, int] | None:
    """Return the tasks that are due and wait, and the consumers; None if the queue is not applied.

    As in Celery, whose workers hold them, delayed tasks do not count.
    """
    sockets = control.store.flows.sockets(network, name_of(queue))
    if not sockets:
        return None
    depths = backlog.due_depths(control, [socket.queue for socket in sockets]).values()
    waiting = sum(depth.waiting for depth in depths)
    consumers = max((depth.consumers for depth in depths), default=0)
    return waiting, consumers
