"""Messages per second in and out of each queue, measured once a minute from recorded calls.

Queues without traffic in this term are skipped, so that an idle system writes almost nothing.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime, timedelta

from flowctl.broker.base import Depth
from flowctl.model.calls.call_queries import InputRate
from flowctl.model.networks.flow import Track
from flowctl.planning import rates
from flowctl.services.control import Control
from schedulerd.flow_cache import CachedFlows

EVERY = 60.0
"""Seconds over which a rate is averaged."""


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
            calls = self._calls(now - timedelta(seconds=seconds), model)
            out = {queue: rates.departure_rate(counts, seconds) for queue, counts in calls.items()}
            moved = {queue for queue, rate in out.items() if rate} | {
                queue for queue, _ in self._values
            }
            moved |= {name for name, count in held.items() if count != self._held.get(name, count)}
            self._values = {}
            for queue in moved & set(held):
                growth = rates.growth_rate(self._held.get(queue, held[queue]), held[queue], seconds)
                leaving = out.get(queue, 0.0)
                self._values[queue, "out"] = round(leaving, 2)
                self._values[queue, "in"] = round(rates.arrival_rate(leaving, growth), 2)
            self._at, self._held = moment, held
        return self._values

    def _calls(self, since: datetime, model: CachedFlows) -> dict[str, list[InputRate]]:
        """Return the numbers of calls of each queue; only for processors that record every call."""
        counted = {(p.network, p.name) for p in model.processors if p.spec.track is Track.ALL}
        plugs = {(plug.network, plug.name): plug.queue for plug in model.plugs}
        sockets = {(socket.network, socket.name): socket.queue for socket in model.sockets}
        found: dict[str, list[InputRate]] = {}
        for network in sorted({processor.network for processor in model.processors}):
            for pace in self._control.store.traffic.calls.pace(network, since):
                # Plugs of other networks, which are unknown here, send to the queue of the socket.
                queue = plugs.get((network, pace.plug)) or sockets.get((network, pace.socket))
                owner = (network, pace.socket.partition(".")[0])
                if queue and owner in counted:
                    found.setdefault(queue, []).append(pace)
        return found
