"""Snapshot of the fleet and of all queue depths, shared by the tasks that run at the same time."""

from collections.abc import Mapping
from functools import partial

from msgspec import Struct

from flowctl.broker.base import Depth
from flowctl.errors import BrokerUnavailable
from flowctl.model.addresses import QueueName
from flowctl.model.cluster.findings import Finding
from flowctl.model.cluster.placement import Fleet
from flowctl.services.control import Control
from flowctl.services.leader.fleet_cache import CachedFleet, FleetCache
from flowctl.services.leader.flow_cache import REVISION_MAX_AGE, CachedFlows, FlowCache
from flowctl.services.leader.quiet_queues import QuietQueues
lazy from flowctl.planning import findings
lazy from flowctl.services.cluster import obstacles
lazy from flowctl.services.queues import backlog


class Snapshot(Struct, frozen=True):
    """The fleet and the queues at about one moment."""

    model: CachedFlows
    fleet: Fleet
    depths: Mapping[QueueName, Depth]
    """By queue, without delayed messages; empty while the broker is unavailable."""
    blocked: Finding | None
    """Why the broker refuses messages; None if it accepts them."""
    reading: int
    """It stays the same while the fleet rests: see `fleet_cache.py`."""


class SnapshotReader:
    """Keeps the last snapshot; used in one thread only."""

    def __init__(
        self, control: Control, flow_cache: FlowCache, good_for: float = REVISION_MAX_AGE
    ) -> None:
        self._control = control
        self._flow_cache = flow_cache
        self._fleet_cache = FleetCache(control)
        self._good_for = good_for
        # The embedded broker answers for all queues with one statement.
        self.quiet = QuietQueues(spares_broker=not control.settings.broker.startswith("embedded:"))
        self._taken: tuple[float, Snapshot] | None = None

    def current(self) -> Snapshot:
        """Return a snapshot, at most `good_for` seconds old."""
        now = self._control.clock.monotonic()
        if self._taken is not None and now - self._taken[0] < self._good_for:
            return self._taken[1]
        model = self._flow_cache.fresh()
        cached = self._fleet_cache.for_measuring(len(model.owners))
        current = Snapshot(model, cached.fleet, *self._queues(model, cached), cached.reading)
        self._taken = now, current
        return current

    def _queues(
        self, model: CachedFlows, fleet: CachedFleet
    ) -> tuple[Mapping[QueueName, Depth], Finding | None]:
        """Return the depths of all queues, and why the broker refuses messages."""
        if not model.queues:
            return {}, None
        try:
            depths = self.quiet.measure(model, fleet, partial(backlog.due_depths, self._control))
        except BrokerUnavailable as error:
            return {}, findings.blocked_broker(error.message, error.remedy)
        return depths, obstacles.broker(self._control)
