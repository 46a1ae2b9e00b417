"""The fleet for the leader's jobs; a large fleet is not read again while nothing happens in it.

If only heartbeats and their measurements have changed for `RESTS_AFTER` seconds, only the agents
are read. `CachedFleet.reading` then stays the same, and the jobs skip what they derive from the
rest.
"""

from typing import NamedTuple

from msgspec.structs import replace

from flowctl.model.cluster.placement import Fleet
from flowctl.services.control import Control

LARGE = 100
"""Processors or queues from which the check for changes is worth its statements."""
RESTS_AFTER = 30.0
"""Seconds without a change after which a fleet rests; the planner's usual delays are shorter."""
MAX_AGE = 60.0
"""Seconds after which a resting fleet is read anyway."""


class CachedFleet(NamedTuple):
    """A fleet, and the number of the complete reading that it comes from."""

    fleet: Fleet
    reading: int


class FleetCache:
    """The fleet that was read last; used in one thread only."""

    def __init__(self, control: Control) -> None:
        self._fleets = control.store.fleet
        self._clock = control.clock
        self._last: CachedFleet | None = None
        self._digest: object = None
        """That of `_last`, if the fleet is large."""
        self._read_at = self._changed_at = 0.0

    def read(self, queues: int = 0) -> CachedFleet:
        """Return the present fleet; the measurements of its workers may be `MAX_AGE` old.

        `queues` is the number of queues, if the caller has work for each after a new reading.
        """
        last = self._last
        now = self._clock.monotonic()
        if last is not None and self._may_rest(now):
            agents, digest = self._fleets.digest()
            if digest == self._digest:
                return CachedFleet(replace(last.fleet, agents=agents), last.reading)
        is_large = last is not None and max(len(last.fleet.processors), queues) >= LARGE
        fleet, present = self._fleets.with_digest() if is_large else (self._fleets.snapshot(), None)
        if present is None or present != self._digest:
            self._changed_at = now
        self._digest = present
        self._read_at = now
        self._last = CachedFleet(fleet, last.reading + 1 if last else 1)
        return self._last

    def _may_rest(self, now: float) -> bool:
        return self._read_at - self._changed_at >= RESTS_AFTER and now - self._read_at < MAX_AGE
