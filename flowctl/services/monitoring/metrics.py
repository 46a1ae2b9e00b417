"""Time series of metrics of one object for charts.

The scheduler records a value when it changes; it is valid until the next one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime, timedelta
from statistics import fmean
from typing import NamedTuple

from msgspec import Struct

from flowctl.errors import NotFound
from flowctl.services.cluster import processors
from flowctl.services.control import Control
from flowctl.services.queues import queues

_HELD = timedelta(minutes=2)
"""The maximum age of a valid value: unchanged ones are recorded again each minute."""
_OF_PROCESSOR = ("calls", "failed", "duration", "waiting", "running", "deployed", "wanted")
"""The metrics of a processor, in the order of its charts."""
Values = tuple[float | None, ...]

RECENT = 15.0
"""How many minutes small charts show."""


class Series(Struct, frozen=True, kw_only=True):
    """A metric of one object in equal time steps."""

    kind: str
    object: str
    metric: str
    begin: datetime
    end: datetime
    values: tuple[float | None, ...]
    """None for missing measurements."""


def of(
    control: Control, kind: str, name: str, *, minutes: float = 60.0, points: int = 120
) -> dict[str, Series]:
    """Return the time series of an object for the last `minutes`, by metric.

    The kinds are agent (cpu, load, memory, disk), worker (cpu, memory, busy), processor
    (`network/name`: wanted, deployed, running; calls and failed per second and their mean duration, measured
    once a minute; waiting: the messages in its queues), queue (ready, unacked; in and out per second,
    averaged over a minute), plug and socket (those of their queue) and cluster (`all`). A processor that stands
    for a network has those of its copies together.
    """
    if kind in ("plug", "socket"):
        kind, name = "queue", queues.find(control, name)
    end = control.clock.now()
    begin = end - timedelta(minutes=minutes)

    def read(name: str) -> dict[str, Values]:
        steps: dict[str, list[TimedValue]] = {}
        for sample in control.store.scheduling.samples(kind, name, "", begin - _HELD):
            value = TimedValue(sample.at.timestamp(), sample.value)
            steps.setdefault(sample.metric, []).append(value)
        if kind == "processor" and (waiting := _waiting_series(control, name, begin - _HELD)):
            steps["waiting"] = waiting
        return {
            metric: tuple(resample(found, begin.timestamp(), end.timestamp(), points))
            for metric, found in sorted(steps.items())
        }

    if kind == "processor":
        found = _of_processor(
            [read(address) for address in _working_processors(control, name)], points
        )
    else:
        found = read(name)
    return {
        metric: Series(kind=kind, object=name, metric=metric, begin=begin, end=end, values=values)
        for metric, values in found.items()
    }


def _working_processors(control: Control, address: str) -> list[str]:
    """Return a processor, or its copies if it stands for a network."""
    network, _, name = address.partition("/")
    try:
        _, *copies = processors.with_copies(control, control.store.flows.processor(name, network))
    except NotFound:  # its metrics remain
        return [address]
    return [f"{network}/{copy.name}" for copy in copies] or [address]


def _of_processor(parts: Sequence[Mapping[str, Values]], points: int) -> dict[str, Values]:
    """Return the metrics of processors together; one that has no values yet is included if others have."""
    if not any(parts):
        return {}
    empty: Values = (None,) * points
    columns = {
        metric: list(zip(*(part.get(metric, empty) for part in parts), strict=True))
        for metric in _OF_PROCESSOR
    }
    found = {metric: tuple(map(_sum, values)) for metric, values in columns.items()}
    found["duration"] = tuple(map(_mean, columns["duration"], columns["calls"]))
    return found


def _sum(values: Values) -> float | None:
    known = [value for value in values if value is not None]
    return sum(known) if known else None


def _mean(durations: Values, rates: Values) -> float | None:
    """Return the mean duration of calls at these rates; without calls, that of the last durations."""
    known = [pair for pair in zip(durations, rates, strict=True) if pair[0] is not None]
    weights = [rate or 0.0 for _, rate in known]
    values = [duration or 0.0 for duration, _ in known]
    return fmean(values, weights if any(weights) else None) if known else None


def _waiting_series(control: Control, address: str, since: datetime) -> list[TimedValue]:
    """Return the number of messages that waited in all queues of a processor, each time it changed."""
    network, _, processor = address.partition("/")
    names = [
        row.name
        for row in queues.rows_of(control, network)
        if row.role != "dead" and row.reader == processor
    ]
    found = [
        sample
        for name in names
        for sample in control.store.scheduling.samples("queue", name, "ready", since)
    ]
    present: dict[str, float] = {}
    steps = []
    for sample in sorted(found, key=lambda sample: sample.at):
        present[sample.object] = sample.value
        steps.append(TimedValue(sample.at.timestamp(), sum(present.values())))
    return steps


def recent_cpu(control: Control, agent: str, points: int) -> tuple[float | None, ...]:
    """Return the recent CPU usage of a host in percent; empty without measurements."""
    found = of(control, "agent", agent, minutes=RECENT, points=points)
    return found["cpu"].values if "cpu" in found else ()


class TimedValue(NamedTuple):
    """A value that holds from a moment on."""

    at: float
    value: float


def resample(
    steps: Sequence[TimedValue], begin: float, end: float, number: int
) -> list[float | None]:
    """Return the value at the end of each of `number` equal spans; None before the first value.

    >>> resample([TimedValue(0, 1.0), TimedValue(5, 3.0)], -2, 10, 4)
    [1.0, 1.0, 3.0, 3.0]
    """
    found: list[float | None] = []
    held, index = None, 0
    for column in range(1, number + 1):
        until = begin + (end - begin) * column / number
        while index < len(steps) and steps[index].at <= until:
            held, index = steps[index].value, index + 1
        found.append(held)
    return found
