"""The fleet for the leader's jobs; it is not read again while nothing happens in it.

Only the agents and a digest of the rest are then read. `CachedFleet.reading` stays the same, and
the jobs skip what they derive from that rest.
"""

from typing import NamedTuple

from msgspec.structs import astuple, replace

from flowctl.model.cluster.placement import Fleet, FleetDigest
from flowctl.services.control import Control

LARGE = 100
"""Processors or queues from which the heartbeats of workers are no reason to read the fleet."""
RESTS_AFTER = 30.0
"""Seconds without a change after which a fleet rests; the planner's usual delays are shorter."""
MAX_AGE = 60.0
"""Seconds after which a resting fleet is read anyway."""
SMALL_PLAN_AGE = 20.0
"""The same for the plan of a fleet that is not large, and in which nothing waits."""

_STATES, _CALLS, _BEATS = 1, 2, 3
"""How many parts of a `FleetDigest` are compared."""


class CachedFleet(NamedTuple):
    """A fleet, and the number of the complete reading that it comes from."""

    fleet: Fleet
    reading: int


class FleetCache:
    """The fleet that was read last; used in one thread, and with one of its two methods."""

    def __init__(self, control: Control) -> None:
        self._fleets = control.store.fleet
        self._clock = control.clock
        self._last: CachedFleet | None = None
        self._digest = FleetDigest(None, None, None)
        """That of `_last`."""
        self._read_at = self._changed_at = 0.0

    def for_plan(self, *, is_final: bool) -> CachedFleet:
        """Return the present fleet; `is_final` means that the last plan has left nothing open."""
        if self._is_large(0):
            return self._read(_STATES if is_final else _CALLS, RESTS_AFTER, MAX_AGE)
        return self._read(_STATES, RESTS_AFTER, SMALL_PLAN_AGE if is_final else 0.0)

    def for_measuring(self, queues: int) -> CachedFleet:
        """Return the present fleet; the measurements of a large one may be `MAX_AGE` old."""
        if self._is_large(queues):
            return self._read(_CALLS, RESTS_AFTER, MAX_AGE)
        return self._read(_BEATS, 0.0, MAX_AGE)

    def _is_large(self, queues: int) -> bool:
        return self._last is not None and max(len(self._last.fleet.processors), queues) >= LARGE

    def _read(self, parts: int, rests_after: float, max_age: float) -> CachedFleet:
        last = self._last
        known = astuple(self._digest)[:parts]
        now = self._clock.monotonic()

        may_rest = self._read_at - self._changed_at >= rests_after
        if last is not None and may_rest and now - self._read_at < max_age:
            agents, digest = self._fleets.digest()
            if astuple(digest)[:parts] == known:
                return CachedFleet(replace(last.fleet, agents=agents), last.reading)

        fleet, self._digest = self._fleets.with_digest()
        if astuple(self._digest)[:parts] != known:
            self._changed_at = now
        self._read_at = now
        self._last = CachedFleet(fleet, last.reading + 1 if last else 1)
        return self._last
