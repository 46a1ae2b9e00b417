"""One of Celery's queues, which is some sockets of a processor, each with its own queue."""

from flowctl.model.calls.messages import Message
from flowctl.model.cuts import Bounded, Cut
from flowctl.model.networks.flow import Processor, Socket
from flowctl.portable.celery.names import name_of
from flowctl.services.control import Control
lazy from flowctl.services.queues import backlog


def sockets_of(control: Control, network: str, queue: str) -> list[Socket]:
    """Return the sockets in which the tasks of a queue wait; none if it is not applied."""
    return [
        socket
        for socket in control.store.flows.sockets(network)
        if name_of(socket.spec.celery_queue or socket.processor) == name_of(queue)
    ]


def count(control: Control, network: str, queue: str) -> tuple[int, int] | None:
    """Return the tasks that are due and wait, and the consumers; None if the queue is not applied.

    As in Celery, whose workers hold them, delayed tasks do not count.
    """
    sockets = sockets_of(control, network, queue)
    if not sockets:
        return None
    depths = backlog.due_depths(control, [socket.queue for socket in sockets]).values()
    waiting = sum(depth.waiting for depth in depths)
    consumers = max((depth.consumers for depth in depths), default=0)
    return waiting, consumers


def waiting(
    control: Control, network: str, processor: str, most: int
) -> list[tuple[Socket, Message]]:
    """Return the oldest tasks that are due and wait for a processor.

    Raises:
        Denied: there are some, and the user may not read messages.
    """
    sockets = {socket.queue: socket for socket in control.store.flows.sockets(network, processor)}
    tasks: list[tuple[Socket, Message]] = []
    for queue, depth in backlog.due_depths(control, sockets).items():
        if depth.waiting:
            control.may_read_messages(network)
            messages = backlog.peek(control, queue, limit=min(most, depth.waiting))
            tasks += [(sockets[queue], m) for m in messages if not m.delayed_until]
    now = control.clock.now()
    return sorted(tasks, key=lambda task: task[1].sent_at or now)[:most]


def delayed(control: Control, network: str, most: int) -> Bounded[tuple[Socket, Message]]:
    """Return the delayed tasks of a network, up to `most` of each socket."""
    timers = control.store.timers
    sockets = {socket.queue: socket for socket in control.store.flows.sockets(network)}
    counts = timers.counts(sockets)

    rows = [
        (sockets[queue], message)
        for queue in sorted(counts)
        for message in timers.messages(queue, most)
    ]
    cuts = (
        Cut(
            f"only the first {most:,} of {count:,} delayed calls of {queue} are listed"
        ).referring_to(f"flowctl queue peek {queue}")
        for queue, count in counts.items()
        if count > most
    )
    return Bounded(rows, tuple(cuts))


def names_in(control: Control, processor: Processor) -> list[str]:
    """Return the queues that a processor runs."""
    sockets = control.store.flows.sockets(processor.network, processor.name)
    return sorted({socket.spec.celery_queue for socket in sockets} - {""}) or [processor.name]
