"""Finds the waits for full queues that depend on their own senders.

A call stays unacknowledged while its outputs wait for room, so its socket takes no others. If the
consumer of the full queue in turn waits for that socket, neither continues. Compositions are known
only when they run, so such a cycle is found in the waits that the workers report.
"""

from collections.abc import Iterator, Sequence
from functools import cache

from flowctl.model.addresses import QueueName, SocketName, processor_of, queue_of, split_queue
from flowctl.model.cluster.fleet import QueueWait
from flowctl.model.networks.naming import resolve_target
from flowctl.services.control import Control

CHECK_INTERVAL = 2.0
"""Seconds between the searches of a worker whose outputs have long been waiting."""
SenderWait = tuple[str, QueueName]
"""A socket of this worker, and a queue that it waits for."""


def find_cyclic(control: Control, network: str, own: Sequence[QueueWait]) -> set[SenderWait]:
    """Return those waits of a worker whose queue gets no room until their sender moves."""
    graph = _WaitGraph(control, network, own)
    return {
        (socket, wait.queue)
        for wait in own
        for socket in wait.sockets
        if queue_of(network, SocketName(socket)) in graph.awaited_from(wait.queue)
    }


class _WaitGraph:
    """Which queues wait for which; the queue of a socket also stands for that socket."""

    def __init__(self, control: Control, network: str, own: Sequence[QueueWait]) -> None:
        self._network = network
        self._own = own
        self._plugs = cache(control.store.flows.plugs)
        self._workers = cache(control.store.fleet.workers)

    def awaited_from(self, start: QueueName) -> set[QueueName]:
        """Return a queue, and all those that must move before it gets room."""
        reached = {start}
        pending = [start]
        while pending:
            new = set(self._awaited_by(pending.pop())) - reached
            reached |= new
            pending += new
        return reached

    def _awaited_by(self, queue: QueueName) -> Iterator[QueueName]:
        network, socket = split_queue(queue)
        for plug in self._plugs(network):
            if plug.queue == queue:
                yield queue_of(*resolve_target(network, plug.spec))
        if network == self._network:
            yield from (wait.queue for wait in self._own if socket in wait.sockets)
        workers = self._workers(network, processor_of(socket))
        for report in filter(None, (worker.call_report for worker in workers)):
            # A stream keeps its executor while it waits, and so stops the other sockets, too.
            senders = {socket, *(call.socket for call in report.long_calls if call.is_stream)}
            for wait in report.queue_waits:
                if not senders.isdisjoint(wait.sockets):
                    yield wait.queue
