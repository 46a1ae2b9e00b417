"""Messages per second in and out of each queue, measured once a minute from recorded calls.

Calls that left a queue are counted; arrivals are that number plus the growth of the queue. Queues
without traffic in this term are skipped, so that an idle system writes almost nothing.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta

from flowctl.broker.base import Depth
from flowctl.model.networks.flow import Track
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from schedulerd.flow_cache import CachedFlows

EVERY = 60.0
"""Seconds over which a rate is averaged."""
_DONE = frozenset({CallStatus.FINISHED, CallStatus.FAILED, CallStatus.JOINED})


class Rates:
    """The rates of the last full minute."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._at: float | None = None
        self._held: dict[str, int] = {}
        self._values: dict[tuple[str, str], float] = {}

    def measure(
        self, now: datetime, model: CachedFlows, depths: Mapping[str, Depth]
    ) -> Mapping[tuple[str, str], float]:
        """Return the rates by queue and metric: `in` and `out`."""
        moment = self._control.clock.monotonic()
        if depths and (self._at is None or moment - self._at >= EVERY):
            seconds = EVERY if self._at is None else moment - self._at
            held = {name: depth.ready + depth.unacked for name, depth in depths.items()}
            done = self._done(now - timedelta(seconds=seconds), model)
            moved = set(done) | {queue for queue, _ in self._values}
            moved |= {name for name, count in held.items() if count != self._held.get(name, count)}
            self._values = {}
            for queue in moved & set(held):
                grown = held[queue] - self._held.get(queue, held[queue])
                leaving = done.get(queue, 0) / seconds
                self._values[queue, "out"] = round(leaving, 2)
                self._values[queue, "in"] = round(max(0.0, leaving + grown / seconds), 2)
            self._at, self._held = moment, held
        return self._values

    def _done(self, since: datetime, model: CachedFlows) -> dict[str, int]:
        """Count the finished calls of each queue; only for processors that record every call."""
        counted = {(p.network, p.name) for p in model.processors if p.spec.track is Track.ALL}
        plugs = {(plug.network, plug.name): plug.queue for plug in model.plugs}
        sockets = {(socket.network, socket.name): socket.queue for socket in model.sockets}
        found: dict[str, int] = {}
        for network in sorted({processor.network for processor in model.processors}):
            for pace in self._control.store.traffic.pace(network, since):
                # Plugs of other networks, which are unknown here, send to the queue of the socket.
                queue = plugs.get((network, pace.plug)) or sockets.get((network, pace.socket))
                owner = (network, pace.socket.partition(".")[0])
                if queue and owner in counted and pace.status in _DONE:
                    found[queue] = found.get(queue, 0) + pace.calls
        return found
