"""The queues from which dead letters came; a letter has the name of its time."""

from collections.abc import Callable
from functools import cache

from flowctl.model.addresses import QueueName, queue_of
from flowctl.model.networks.naming import resolve_target
from flowctl.services.control import Control


def origin_finder(control: Control, socket_queue: QueueName) -> Callable[[QueueName], QueueName]:
    """Return a function that gives the present name of the queue that a dead letter came from.

    The dead letters are those of the socket with `socket_queue`.

    If several objects have had that name, it is the one that leads to the socket, or else the
    socket itself.
    """
    history = control.store.renaming.history()

    @cache
    def find(origin: QueueName) -> QueueName:
        meanings = history.meanings(origin)
        if len(meanings) == 1:
            return meanings[0] or socket_queue
        inbound = {
            plug.queue
            for plug in control.store.flows.plugs()
            if queue_of(*resolve_target(plug.network, plug.spec)) == socket_queue
        }
        return next((name for name in meanings if name in inbound), socket_queue)

    return find
