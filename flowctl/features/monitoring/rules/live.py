"""Measurements of a running flow, for pictures and bottleneck analysis."""

from collections.abc import Sequence
from datetime import datetime
from itertools import zip_longest

import msgspec
from msgspec import Struct, structs

from flowctl.model.addresses import SocketName, processor_of
from flowctl.model.calls.waits import Wait
from flowctl.model.cluster.evidence import Sides
from flowctl.model.summaries import Trend
lazy from flowctl.planning import rates

SILENT = "silent"
"""The status of a processor whose agents send no heartbeats."""
STALLED = "stalled"
"""The status of a processor whose work does not complete."""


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
    in_progress: int = 0
    """The part of `depth` that is being processed."""
    delay: str = ""
    """Its delay in words."""
    delayed: int = 0
    """Messages that wait for it."""
    waiting: int = 0
    """The backlog of its queue, as every view counts it: `Depth.waiting`."""
    held: int = 0
    """The part of `waiting` that is held in the database, and so is not in `depth`."""

    @property
    def has_backlog(self) -> bool:
        """Whether more messages wait than pass in half a second."""
        return self.waiting > (self.out_rate or 0.0) / 2

    @property
    def drains_in(self) -> float | None:
        """Seconds until its queue is empty; None if it does not shrink."""
        return rates.seconds_until_empty((self.depth or 0) + self.held, self._growth)

    @property
    def fills_in(self) -> float | None:
        """Seconds until its queue is full; None if it does not fill."""
        if self.held:  # they make it grow, but take no room
            return None
        return rates.seconds_until_full(self.depth or 0, self._growth, self.limit)

    @property
    def _growth(self) -> float:
        if self.depth is None or self.in_rate is None or self.out_rate is None:
            return 0.0
        return self.in_rate - self.out_rate


class ProcessorLive(Struct, frozen=True, kw_only=True):
    """Measurements of a processor, or of one of its tasks."""

    desired: int = msgspec.field(default=0, name="wanted")
    running: int | None = 0
    utilisation: float | None = None
    """The busy part of its present concurrency, 0 to 1."""
    failures: int = 0
    """Calls that failed in the time range of the rates."""
    is_failing: bool = False
    """See `TaskFailures`, also for the next three; only the cards of a live graph have them."""
    has_failing_attempts: bool = False
    failed_attempts: int = 0
    failed_runs: int = 0
    status: str = ""
    limiting: str = ""
    """Why it limits its flow; empty if it does not."""
    lock: str = ""
    """Who locked it, when and why; empty if it is not locked."""
    finding: str = ""
    """Why it accepts no calls, or fewer than it should; empty if there is no such finding."""
    closed: bool = False
    """Whether it is a closed gate."""
    hold_labels: tuple[str, ...] = ()
    """The words for a request that holds its calls although its processor runs.

    The longest comes first.
    """
    paused_sockets: int = 0
    """For a processor, the number of its sockets that a user holds back."""
    rate: float | None = None
    """Ended calls per second; None if calls are not recorded."""
    seconds: float | None = None
    """The mean duration of recent calls."""
    history: tuple[float, ...] = ()
    """Calls per second in the last minutes, the oldest first."""
    rate_limit: float = 0.0
    """The calls per second that its rate limit allows; 0 without one."""
    is_rate_limited: bool = False
    """Whether calls wait for the rate limit."""
    waiting: int = 0
    """Messages in those of its queues that have a backlog; held calls are among its `waits`."""
    dead_letters: int = 0
    incomplete: int = 0
    """Joins and gathers that have waited for a value for some seconds."""
    gathers: bool = False
    """Whether all of those are gathers."""
    delayed: int = 0
    """Messages that wait for the time of their first attempt."""
    retrying: int = 0
    """Messages that wait for the time of another attempt."""
    waits: tuple[Wait, ...] = ()
    """Its held calls, and the values in its joins by a field: they are meant to wait."""
    measured_at: datetime | None = None
    """Set if there are `waits`, for their ages."""
    sides: Sides | None = None
    """Its two versions, during a rollout."""
    is_task: bool = False
    """Whether it is a task.

    Then `utilisation` is its share of the time of its processor's executors.
    """
    has_long_call: bool = False
    """Whether a call of the task has been running for some seconds."""

    @property
    def concurrency(self) -> str:
        """The running and the desired concurrency, such as `2/4`."""
        return f"{'?' if self.running is None else self.running}/{self.desired}"


def with_state(task: ProcessorLive, processor: ProcessorLive) -> ProcessorLive:
    """Return the measurements of a task with the state of its processor.

    The state applies only as far as it concerns the task.
    """
    is_spared = processor.status == STALLED and not (task.has_long_call or task.waiting)
    return structs.replace(
        task,
        desired=processor.desired,
        running=processor.running,
        utilisation=None if processor.utilisation is None else task.utilisation,
        status=task.status if is_spared else processor.status,
        finding=task.finding if is_spared else processor.finding,
        limiting=task.limiting if processor.limiting else "",
    )


def with_sum(whole: ProcessorLive, parts: Sequence[ProcessorLive]) -> ProcessorLive:
    """Return measurements with the calls and messages of all parts together."""
    paces = [part.rate for part in parts if part.rate is not None]
    busy = sum((part.rate or 0.0) * (part.seconds or 0.0) for part in parts)
    return structs.replace(
        whole,
        rate=sum(paces) if paces else None,
        seconds=busy / sum(paces) if any(paces) else None,
        history=tuple(map(sum, zip_longest(*(part.history for part in parts), fillvalue=0.0))),
        waits=tuple(sorted((w for part in parts for w in part.waits), key=lambda w: -w.count)),
        measured_at=next(filter(None, (part.measured_at for part in parts)), None),
        gathers=all(part.gathers for part in parts if part.incomplete),
        is_failing=any(part.is_failing for part in parts),
        has_failing_attempts=any(part.has_failing_attempts for part in parts),
        **{name: sum(getattr(part, name) for part in parts) for name in _COUNTS},
    )


_COUNTS = (
    "failures",
    "failed_attempts",
    "failed_runs",
    "waiting",
    "dead_letters",
    "incomplete",
    "delayed",
    "retrying",
)


class Overlay(Struct, frozen=True, kw_only=True):
    """Measurements for a picture; missing ones are omitted."""

    plugs: dict[str, PlugLive] = {}
    """By the name of the edge, also of one for sends."""
    processors: dict[str, ProcessorLive] = {}
    sockets: dict[str, ProcessorLive] = {}
    """Those of the task of each socket."""

    def of(self, card: str) -> ProcessorLive | None:
        """Return the measurements for the card of a processor or socket."""
        return self.sockets.get(card) or self.processors.get(processor_of(SocketName(card)))
