"""Cache of the processors, sockets and plugs of all networks.

They are read again only when the revision of the desired state has changed.
"""

import threading
from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from flowctl.broker.base import QueueSpec
from flowctl.model.addresses import QueueName, dead_queue, processor_of
from flowctl.model.calls.queue_switches import Switches
from flowctl.model.cluster.revisions import are_only_cancellations
from flowctl.model.networks.flow import Plug, Processor, Socket
from flowctl.model.networks.naming import with_queue
from flowctl.model.networks.nodes import HOLDING
from flowctl.services.control import Control
from flowctl.services.queues.queues import specs_of
lazy from flowctl.planning import socket_state

REVISION_MAX_AGE = 1.5
"""Seconds for which threads reuse a revision that another thread has read."""


class CachedFlows(Struct, frozen=True, kw_only=True):
    """All networks at one revision. Of a processor only the desired state is up to date."""

    revision: int
    processors: tuple[Processor, ...]
    sockets: tuple[Socket, ...]
    plugs: tuple[Plug, ...]
    consumers: dict[QueueName, tuple[str, str]]
    """Network and name of the processor that consumes each queue."""
    owners: dict[QueueName, tuple[str, str]]
    """The same for all queues, including those of dead letters."""
    queues: tuple[QueueSpec, ...]
    """The queues at the broker."""
    priorities: dict[QueueName, tuple[str, ...]] = {}
    """The priorities that have a separate queue, by queue."""
    switches: Switches = {}
    expiring: tuple[QueueName, ...] = ()
    """The queues to which messages with `expires` were sent."""
    targets: dict[QueueName, str] = {}
    """The socket that each queue of `consumers` leads to, as `processor.socket`."""
    held: frozenset[QueueName] = frozenset()
    """The queues whose messages a user keeps waiting, for example by a pause."""
    holding: tuple[QueueName, ...] = ()
    """The sockets of approvals, events and waits."""


class FlowCache:
    """The flows read last; thread-safe."""

    def __init__(self, control: Control, max_age: float = REVISION_MAX_AGE) -> None:
        self._max_age = max_age
        self._store = control.store
        self._clock = control.clock
        self._lock = threading.Lock()
        self._model: CachedFlows | None = None
        self._noted = (0, float("-inf"))
        """The revision that `revision` read last, and the monotonic time of that read."""

    def revision(self) -> int:
        """Read the present revision from the database, and note it for `fresh`."""
        revision = self._store.revision()
        self._noted = (revision, self._clock.monotonic())
        return revision

    def fresh(self) -> CachedFlows:
        """Return the flows, at most `max_age` seconds old."""
        revision, at = self._noted
        if self._clock.monotonic() - at > self._max_age:
            revision = self._store.revision()
        with self._lock:
            if self._model and are_only_cancellations(self._model.revision, revision):
                self._model = replace(self._model, revision=revision)
            if self._model is None or self._model.revision != revision:
                # The revision was read first: newer changes are read again next time.
                self._model = self._read(revision)
            return self._model

    def _read(self, revision: int) -> CachedFlows:
        flows = self._store.flows
        processors = flows.processors()
        sockets = flows.sockets()
        plugs = flows.plugs()
        priorities, switches = self._store.queue_parts.read()

        consumers: dict[QueueName, tuple[str, str]] = {
            socket.queue: (socket.network, socket.processor) for socket in sockets
        }
        targets: dict[QueueName, str] = {socket.queue: socket.name for socket in sockets}
        for plug in with_queue(plugs):
            targets[plug.queue] = plug.spec.target
            consumers[plug.queue] = (plug.network, processor_of(plug.spec.target))
        dead = {dead_queue(socket.queue): consumers[socket.queue] for socket in sockets}

        return CachedFlows(
            revision=revision,
            processors=tuple(processors),
            sockets=tuple(sockets),
            plugs=tuple(plugs),
            consumers=consumers,
            owners=consumers | dead,
            queues=tuple(specs_of(sockets, plugs)),
            priorities=priorities,
            switches=switches,
            expiring=tuple(self._store.queue_traits.expiring()),
            targets=targets,
            held=_held_queues(processors, consumers, targets),
            holding=_holding_sockets(processors, sockets),
        )


def _holding_sockets(
    processors: Sequence[Processor], sockets: Sequence[Socket]
) -> tuple[QueueName, ...]:
    names = {(each.network, each.name) for each in processors if each.spec.type in HOLDING}
    return tuple(socket.queue for socket in sockets if (socket.network, socket.processor) in names)


def _held_queues(
    processors: Sequence[Processor],
    consumers: Mapping[QueueName, tuple[str, str]],
    targets: Mapping[QueueName, str],
) -> frozenset[QueueName]:
    by_key = {(processor.network, processor.name): processor for processor in processors}
    return frozenset(
        queue
        for queue, key in consumers.items()
        if key in by_key and socket_state.is_held(by_key[key], targets[queue])
    )
