"""Measurements of a running flow, for pictures and bottleneck analysis."""

from __future__ import annotations

import msgspec
from msgspec import Struct

from flowctl.model.summaries import Trend
from flowctl.planning import rates


class PlugLive(Struct, frozen=True, kw_only=True):
    """Measurements of a plug. None means unknown."""

    depth: int | None = None
    """Messages that wait or are being processed."""
    in_rate: float | None = None
    """Incoming messages per second."""
    out_rate: float | None = None
    """Processed messages per second."""
    trend: Trend = Trend.STEADY
    limit: int = 0
    """Maximum length of its queue; 0 for no limit."""

    @property
    def drains_in(self) -> float | None:
        """Seconds until its queue is empty; None if it does not shrink."""
        return rates.seconds_until_empty(self.depth or 0, self._growth)

    @property
    def fills_in(self) -> float | None:
        """Seconds until its queue is full; None if it does not fill."""
        return rates.seconds_until_full(self.depth or 0, self._growth, self.limit)

    @property
    def _growth(self) -> float:
        if self.depth is None or self.in_rate is None or self.out_rate is None:
            return 0.0
        return self.in_rate - self.out_rate


class ProcessorLive(Struct, frozen=True, kw_only=True):
    """Measurements of a processor."""

    desired: int = msgspec.field(default=0, name="wanted")
    running: int | None = 0
    utilisation: float | None = None
    """The busy part of its present concurrency, 0 to 1."""
    failures: int = 0
    status: str = ""
    limiting: str = ""
    """Why it limits its flow; empty if it does not."""
    lock: str = ""
    """Who locked it, when and why; empty if it is not locked."""
    finding: str = ""
    """Why it accepts no calls, or fewer than it should; empty if there is no such finding."""

    @property
    def concurrency(self) -> str:
        """The running and the desired concurrency, such as `2/4`."""
        return f"{'?' if self.running is None else self.running}/{self.desired}"


class Overlay(Struct, frozen=True, kw_only=True):
    """Measurements for a picture; missing ones are omitted."""

    plugs: dict[str, PlugLive] = {}
    processors: dict[str, ProcessorLive] = {}
