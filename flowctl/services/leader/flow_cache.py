"""Cache of all flows, read again only when the revision changed."""

from __future__ import annotations

import threading
from collections.abc import Sequence

from msgspec import Struct

from flowctl.broker.base import QueueSpec
from flowctl.model.networks.flow import Plug, Processor, Socket
from flowctl.model.networks.naming import dead_queue, with_queue
from flowctl.services.control import Control
from flowctl.services.queues.queues import specs_of

REVISION_MAX_AGE = 1.5
"""Seconds for which threads reuse a revision that another thread has read."""


class CachedFlows(Struct, frozen=True, kw_only=True):
    """All networks at one revision. Of a processor only the desired state is up to date."""

    revision: int
    processors: tuple[Processor, ...]
    sockets: tuple[Socket, ...]
    plugs: tuple[Plug, ...]
    consumers: dict[str, tuple[str, str]]
    """Network and name of the processor that consumes each queue."""
    owners: dict[str, tuple[str, str]]
    """The same for all queues, including those of dead letters."""
    queues: tuple[QueueSpec, ...]
    priorities: dict[str, tuple[str, ...]] = {}
    """The priorities that have a separate queue, by queue."""
    expiring: tuple[str, ...] = ()
    """The queues to which messages with `expires` were sent."""
    paused: dict[str, str] = {}
    """The queues that lead to paused sockets, each with the name of the socket."""


class FlowCache:
    """The flows read last; thread-safe."""

    def __init__(self, control: Control) -> None:
        self._store = control.store
        self._clock = control.clock
        self._lock = threading.Lock()
        self._model: CachedFlows | None = None
        self._noted = (0, float("-inf"))

    def revision(self) -> int:
        """Return the present revision, at most `REVISION_MAX_AGE` old."""
        revision = self._store.revision()
        self._noted = (revision, self._clock.monotonic())
        return revision

    def fresh(self) -> CachedFlows:
        """Return the flows, at most `REVISION_MAX_AGE` old."""
        revision, at = self._noted
        if self._clock.monotonic() - at > REVISION_MAX_AGE:
            revision = self._store.revision()
        with self._lock:
            if self._model is None or self._model.revision != revision:
                # The revision was read first: newer changes are read again next time.
                self._model = self._read(revision)
            return self._model

    def _read(self, revision: int) -> CachedFlows:
        flows = self._store.flows
        processors, sockets, plugs = flows.processors(), flows.sockets(), flows.plugs()
        consumers = {socket.queue: (socket.network, socket.processor) for socket in sockets}
        for plug in with_queue(plugs):
            consumers[plug.queue] = (plug.network, plug.spec.target.partition(".")[0])
        dead = {dead_queue(socket.queue): consumers[socket.queue] for socket in sockets}
        return CachedFlows(
            revision=revision,
            processors=tuple(processors),
            sockets=tuple(sockets),
            plugs=tuple(plugs),
            consumers=consumers,
            owners=consumers | dead,
            queues=tuple(specs_of(sockets, plugs)),
            priorities=self._store.queue_traits.priorities(),
            expiring=tuple(self._store.queue_traits.expiring()),
            paused=_paused_queues(sockets, plugs),
        )


def _paused_queues(sockets: Sequence[Socket], plugs: Sequence[Plug]) -> dict[str, str]:
    paused = [socket for socket in sockets if socket.paused]
    places = {(socket.network, socket.name) for socket in paused}
    inbound = (plug for plug in with_queue(plugs) if (plug.network, plug.spec.target) in places)
    return {own.queue: own.name for own in paused} | {own.queue: own.spec.target for own in inbound}
