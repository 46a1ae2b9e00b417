"""The held calls of a local run: the rules and the table of a cluster, with the simulated time."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import datetime, timedelta
from math import inf

from msgspec import structs

from agentd.worker.call.active_call import ActiveCall
from flowctl.model.calls.commits import Finished
from flowctl.model.calls.held_calls import HeldCall, TakenCall
from flowctl.model.networks.flow import SocketSpec
from flowctl.services.control import Control

_LEASE = "local"


class LocalPartitions:
    """Times are simulated seconds."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._start = control.clock.now()
        self._sockets: dict[str, SocketSpec] = {}
        self.due = inf
        """When `take` may find a call."""

    def hold(self, holds: Sequence[tuple[ActiveCall, HeldCall]], now: float) -> None:
        """Store calls."""
        self._sockets |= {held.socket: call.route.socket.spec for call, held in holds}
        calls = [held for _, held in holds]
        self._control.store.traffic.partitions.hold(self._sockets, calls, now=self._at(now))
        self.due = min(self.due, now)

    def take(self, now: float) -> list[TakenCall]:
        """Return the next call of each socket; for a batch, the next calls."""
        partitions, at = self._control.store.traffic.partitions, self._at(now)
        rooms = [([name], s.batch.size if s.batch else 1) for name, s in self._sockets.items()]
        taken = partitions.take(self._sockets, _LEASE, rooms, at)
        outlook = partitions.outlook(self._sockets, at)
        due_in = 0.0 if taken.calls or outlook.ready else outlook.due_in if outlook.used else None
        self.due = inf if due_in is None else max(now, round(now + due_in, 6))
        return taken.calls

    def prepare(self, outcomes: Iterable[Finished], now: float) -> None:
        """Let the delays of retries that keep their place count from the simulated time."""
        ahead = (self._at(now) - self._control.clock.now()).total_seconds()
        for finished in outcomes:
            if finished.place:
                self.due = min(self.due, now)
            if finished.retry:
                finished.retry = structs.replace(finished.retry, delay=finished.retry.delay + ahead)

    def _at(self, now: float) -> datetime:
        return self._start + timedelta(seconds=now)
