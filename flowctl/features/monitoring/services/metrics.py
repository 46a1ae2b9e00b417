"""The charts of one object, from the samples of the scheduler.

A level, such as the depth of a queue, is recorded when it changes and is valid until the next
sample. Traffic is recorded as counts, which are added for each step of a chart.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from functools import partial
from math import ceil
from typing import NamedTuple

from flowctl.errors import NotFound
from flowctl.features.monitoring.rules.task_usage import CPU, ESTIMATED_PEAK, PEAK
from flowctl.model.addresses import (
    Address,
    QueueName,
    address_of,
    is_dead,
    network_in,
    split_address,
    split_queue,
)
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.charts import (
    BY_VERSION,
    CHARTS,
    Chart,
    Series,
    Unit,
    Values,
    percentiles,
)
from flowctl.model.cluster.reports import Sample
from flowctl.model.summaries import QueueRow
from flowctl.services.control import Control
from flowctl.services.records.call_selectors import selecting
lazy from flowctl.services.cluster import fleet, processors
lazy from flowctl.services.queues import queues

RECENT = 15.0
"""How many minutes charts show by default."""
POINTS = 180
"""The default maximum of values in a series."""
_HELD = 150.0
"""Seconds for which a level is valid: unchanged ones are recorded again each minute."""
_INTERVAL = 5.0
"""Seconds between samples, if no traffic shows it."""
_RANKS = (50, 95, 99)
_VERSIONS = 4
"""The number of versions in a chart, the newest ones."""
_LATE = timedelta(seconds=20)
"""How much older than the newest sample another one may be when it is stored."""

_SERIES: dict[str, tuple[Unit, dict[str, str]]] = {
    "calls": (Unit.PER_SECOND, {"calls": "calls", "failed": "failed"}),
    "messages": (Unit.PER_SECOND, {"out": "taken", "in": "arrived", "failed": "failed"}),
    "waiting": (Unit.NUMBER, {"waiting": "ready", "dead letters": "dead"}),
    "duration": (Unit.SECONDS, {f"p{rank}": f"p{rank}" for rank in _RANKS} | {"mean": "duration"}),
    "bytes": (Unit.BYTES_PER_SECOND, {"inputs": "bytes_in", "results": "bytes_out"}),
    "concurrency": (Unit.NUMBER, {"busy": "busy", "running": "running", "desired": "wanted"}),
    "versions": (Unit.PER_SECOND, {}),
    "usage": (Unit.PERCENT, {"CPU": "cpu", "memory": "memory", "disk": "disk"}),
    "load": (Unit.NUMBER, {"load": "load"}),
    "cpu": (Unit.PERCENT, {"CPU": "cpu"}),
    "memory": (
        Unit.BYTES,
        {"memory": "memory", "peak memory": PEAK, "~peak memory": ESTIMATED_PEAK},
    ),
    "executors": (Unit.NUMBER, {"busy": "busy"}),
}
"""The unit of each chart, and the metric of each of its series."""
_COUNTS = ("calls", "taken", "arrived", "failed", "bytes_in", "bytes_out")
"""The attributes of `Traffic` that become rates."""
_FORMER = {
    "taken": ("out", "calls"),
    "arrived": ("in",),
    "calls": ("calls",),
    "failed": ("failed",),
}
"""The levels in which schedulers before schema 26 record these rates."""
_LEVELS = ("wanted", "running", "busy", "cpu", "memory", "disk", "load")
"""The first three are those of the concurrency; `wanted` is the desired one."""


class TimedValue(NamedTuple):
    """A value that holds from a moment on."""

    at: float
    value: float


class Steps(NamedTuple):
    """Equal steps of time, in seconds since 1970."""

    begin: float
    end: float
    number: int

    def place(self, at: float) -> float:
        """Return how many steps after the beginning a moment is."""
        return (at - self.begin) / (self.end - self.begin) * self.number

    def spread(self, until: float, seconds: float) -> Iterator[tuple[int, float]]:
        """Yield the steps of a period, each with the rate per second that a count of 1 adds."""
        first = self.place(until - seconds)
        last = self.place(until)
        length = (self.end - self.begin) / self.number
        for step in range(max(0, int(first)), min(self.number, ceil(last))):
            yield step, (min(last, step + 1) - max(first, step)) / (last - first) / length


class SampleCache:
    """Keeps the samples of a time range that moves forward, so that only new ones are read."""

    def __init__(self) -> None:
        self._known: dict[object, list[Sample]] = {}

    def read(
        self,
        control: Control,
        kind: str,
        objects: Sequence[str],
        metrics: Sequence[str],
        since: datetime,
    ) -> list[Sample]:
        """Return the samples of several objects and metrics, oldest first."""
        known = self._known.get(key := (kind, tuple(objects), tuple(metrics)), [])
        recent = max(since, known[-1].at - _LATE) if known else since
        kept = [sample for sample in known if since <= sample.at < recent]
        self._known[key] = kept + control.store.scheduling.samples_of(
            kind, objects, metrics, recent
        )
        return self._known[key]


def charts(
    control: Control,
    kind: str,
    name: str = "",
    *,
    minutes: float = RECENT,
    points: int = POINTS,
    only: Collection[str] = (),
    cache: SampleCache | None = None,
) -> dict[str, Chart]:
    """Return the charts of an object by name; none if nothing was recorded.

    These are the charts in `CHARTS`, or `only` some of them.

    They span the samples of the last `minutes`, in at most `points` steps. `name` is an address
    such as `shop/price` or `shop/price@7`. A processor that stands for a network has the metrics of
    its copies together.
    """
    now = control.clock.now()
    earliest = now - timedelta(minutes=minutes, seconds=_HELD)
    samples = _read(control, kind, name, earliest, cache or SampleCache())
    if not samples:
        return {}

    interval = next((s.traffic.seconds for s in reversed(samples) if s.traffic), _INTERVAL)
    last = samples[-1].at.timestamp()
    # The time after the last sample is not measured yet; it would look like a fall to zero.
    end = last if now.timestamp() - last < 2 * interval else now.timestamp()
    begin = min(max(end - minutes * 60, samples[0].at.timestamp()), end - interval)
    steps = Steps(begin, end, min(points, round((end - begin) / interval)))

    shown = {chart: _SERIES[chart] for chart in CHARTS[kind] if not only or chart in only}
    needed = {metric for _, metrics in shown.values() for metric in metrics.values()}
    if kind == "version":
        values = _of_version(samples, steps)
    else:
        values = _measure([s for s in samples if s.metric != BY_VERSION], steps, interval, needed)

    if "versions" in shown:
        values |= (rates := _version_rates(samples, steps))
        shown["versions"] = Unit.PER_SECOND, {name: name for name in rates}
        if not (rates or only):
            del shown["versions"]

    if end > last and (lease := fleet.last_lease(control)) and lease.expires_at <= now:
        # Without a scheduler, a missing sample does not mean that nothing happened.
        known = max(0, round(steps.place(last)))
        values = {key: (*row[:known], *[None] * len(row[known:])) for key, row in values.items()}

    since, until = (datetime.fromtimestamp(at, now.tzinfo) for at in (begin, end))
    releases = control.store.journal.release_marks(_network_of(kind, name, samples), since)
    chart_of = partial(Chart, begin=since, end=until, releases=releases)
    return {
        chart: chart_of(name=chart, unit=unit, series=_series(metrics, values))
        for chart, (unit, metrics) in shown.items()
    }


def _network_of(kind: str, name: str, samples: Sequence[Sample]) -> str:
    """Return the network whose releases concern an object; empty for all, as for a host."""
    if kind == "network":
        return name
    if kind in ("cluster", "agent", "worker"):
        return ""

    # Unlike `name`, the object of a sample always has its network.
    sample = samples[0]
    if sample.kind == "queue":
        return split_queue(QueueName(sample.object))[0]
    return network_in(Address(sample.object))


def _of_version(samples: Sequence[Sample], steps: Steps) -> dict[str, Values]:
    """Return the metrics of the samples of one version."""
    return _rates(samples, steps, _no_depth(steps), _COUNTS) | _durations(samples, steps)


def _version_rates(samples: Sequence[Sample], steps: Steps) -> dict[str, Values]:
    """Return the calls per second of each version, the newest first."""
    by_version: dict[int, list[Sample]] = defaultdict(list)
    for sample in samples:
        if sample.metric == BY_VERSION and steps.place(sample.at.timestamp()) > 0:
            by_version[int(sample.value)].append(sample)
    return {
        f"@{number}": _rates(by_version[number], steps, _no_depth(steps), ["calls"])["calls"]
        for number in sorted(by_version, reverse=True)[:_VERSIONS]
    }


def _no_depth(steps: Steps) -> dict[str, Values]:
    """Return levels with which a step without traffic has a rate of zero."""
    return {"ready": (0.0,) * steps.number}


def _series(metrics: Mapping[str, str], values: Mapping[str, Values]) -> tuple[Series, ...]:
    """Return the series that have values."""
    candidates = (Series(name, values.get(metric, ())) for name, metric in metrics.items())
    return tuple(series for series in candidates if series.last is not None)


def _read(
    control: Control, kind: str, name: str, since: datetime, cache: SampleCache
) -> list[Sample]:
    """Return the samples of an object and of its queues, oldest first."""
    read = partial(cache.read, control)
    if kind in ("agent", "worker"):
        return read(kind, [name], _LEVELS, since)

    if kind in ("network", "cluster"):
        names = [name] if kind == "network" else [n.name for n in control.store.flows.networks()]
        return read("network", names, (*_LEVELS[:3], "ready", "dead", "traffic"), since)

    if kind == "version":
        selected = selecting(control, CallFilter(), ran_by=name)
        versions = {str(address_of(*own)): selected.versions_of(*own) for own in selected.ran_by}
        version_samples = read("processor", list(versions), [BY_VERSION], since)
        return [sample for sample in version_samples if sample.value in versions[sample.object]]

    processor_samples = []
    metrics = ["ready", "held", "traffic"]
    if kind == "processor":
        network = network_in(Address(name))
        working = _working_processors(control, Address(name))
        processor_metrics = (*_LEVELS[:3], "calls", "failed", "duration", BY_VERSION)
        processor_samples = read(
            kind,
            [address_of(network, processor) for processor in working],
            processor_metrics,
            since,
        )
        names = [row.name for row in queues.rows_of(control, network) if row.reader in working]
    else:
        names = _queues_of(control, kind, name)
        metrics += ["in", "out", *([CPU, PEAK, ESTIMATED_PEAK] if kind == "socket" else [])]

    return sorted(
        processor_samples + read("queue", names, metrics, since), key=lambda sample: sample.at
    )


def _queues_of(control: Control, kind: str, name: str) -> list[str]:
    """Return the queue of a plug or a queue itself.

    For a socket, return all queues that it reads, and its dead letters.
    """
    queue = queues.find(control, name)
    if kind != "socket":
        return [queue]
    network, socket = split_queue(queue)
    rows: Iterable[QueueRow] = queues.rows_of(control, network)
    return [row.name for row in rows if (row.target or row.owner) == socket]


def _working_processors(control: Control, address: Address) -> list[str]:
    """Return the name of a processor, or those of its copies if it stands for a network."""
    network, name = split_address(address)
    try:
        _, *copies = processors.with_copies(control, control.store.flows.processor(name, network))
    except NotFound:  # its metrics remain
        return [name]
    return [copy.name for copy in copies] or [name]


def _measure(
    samples: Sequence[Sample], steps: Steps, interval: float, needed: Collection[str]
) -> dict[str, Values]:
    """Return the values of each metric, at least of the needed ones.

    Those of several objects are added.
    """
    timed: dict[tuple[str, str], list[TimedValue]] = defaultdict(list)
    for sample in samples:
        if not sample.traffic:
            is_of_letters = sample.kind == "queue" and is_dead(QueueName(sample.object))
            metric = "dead" if is_of_letters else ""
            # Half an interval earlier, so that it belongs to the step with the nearest end.
            at = sample.at.timestamp() - interval / 2
            timed[metric or sample.metric, sample.object].append(TimedValue(at, sample.value))

    parts: dict[str, list[Values]] = defaultdict(list)
    for (metric, _), values in timed.items():
        total = "ready" if metric == "held" else metric  # held calls wait, too
        parts[total].append(resample(values, steps, _HELD))
    by_metric = {
        metric: tuple(map(_sum, zip(*rows, strict=True))) for metric, rows in parts.items()
    }
    if len(parts["duration"]) > 1:  # means cannot be added
        del by_metric["duration"]
    if by_metric.keys() & {CPU, PEAK, ESTIMATED_PEAK}:
        by_metric["cpu"] = _cpu_percent(samples, steps, interval)

    by_metric |= _rates(samples, steps, by_metric, [name for name in _COUNTS if name in needed])
    return by_metric | (_durations(samples, steps) if "duration" in needed else {})


def _sum(values: Values) -> float | None:
    known = [value for value in values if value is not None]
    return sum(known) if known else None


def _rates(
    samples: Sequence[Sample], steps: Steps, levels: Mapping[str, Values], names: Sequence[str]
) -> dict[str, Values]:
    """Return the counts per second.

    A step without traffic has zero if depths were recorded in it.
    """
    sums: dict[int, list[float]] = defaultdict(lambda: [0.0] * len(names))
    for sample in samples:
        if traffic := sample.traffic:
            counts = [getattr(traffic, name) for name in names]
            for step, share in steps.spread(sample.at.timestamp(), traffic.seconds):
                row = sums[step]
                for index, count in enumerate(counts):
                    row[index] += count * share

    idle = [None if depth is None else 0.0 for depth in levels.get("ready", [None] * steps.number)]
    rates: dict[str, Values] = {}
    for index, name in enumerate(names):
        former = next((levels[key] for key in _FORMER.get(name, ()) if key in levels), idle)
        rates[name] = tuple(
            round(max(0.0, sums[step][index]), 3)
            if step in sums
            else (idle[step] if former[step] is None else former[step])
            for step in range(steps.number)
        )

    return rates


def _cpu_percent(samples: Sequence[Sample], steps: Steps, interval: float) -> Values:
    """Return the CPU time of a task in percent of one core; an idle task has no samples."""
    percents = [0.0] * steps.number
    for sample in samples:
        if sample.metric == CPU:
            for step, share in steps.spread(sample.at.timestamp(), interval):
                percents[step] += 100 * sample.value * share
    return tuple(round(percent, 1) for percent in percents)


def _durations(samples: Sequence[Sample], steps: Steps) -> dict[str, Values]:
    """Return the percentiles of all calls in each step, from the sum of their histograms."""
    histograms: list[Counter[int]] = [Counter() for _ in range(steps.number)]
    for sample in samples:
        if (traffic := sample.traffic) and (last := steps.place(sample.at.timestamp())) > 0:
            first = round(steps.place(sample.at.timestamp() - traffic.seconds))
            first = min(max(0, first), steps.number - 1)
            for histogram in histograms[first : max(first + 1, round(last))]:
                histogram.update(traffic.durations)
    columns = zip(*(percentiles(histogram, _RANKS) for histogram in histograms), strict=True)
    return {f"p{rank}": values for rank, values in zip(_RANKS, columns, strict=True)}


def recent_cpu(control: Control, agent: str, points: int) -> Values:
    """Return the CPU usage of a host in the last `RECENT` minutes, in percent.

    The result is empty without samples.
    """
    end = control.clock.now()
    begin = end - timedelta(minutes=RECENT)
    samples = control.store.scheduling.samples(
        "agent", agent, "cpu", begin - timedelta(seconds=_HELD)
    )
    values = [TimedValue(sample.at.timestamp(), sample.value) for sample in samples]
    return resample(values, Steps(begin.timestamp(), end.timestamp(), points)) if values else ()


def resample(values: Sequence[TimedValue], steps: Steps, held: float = float("inf")) -> Values:
    """Return the value at the end of each step.

    It is None before the first value, and `held` seconds after the last.

    >>> resample([TimedValue(0, 1.0), TimedValue(5, 3.0)], Steps(-2, 13, 5), held=6)
    (1.0, 1.0, 3.0, 3.0, None)
    """
    resampled: list[float | None] = []
    index = 0
    for step in range(1, steps.number + 1):
        until = steps.begin + (steps.end - steps.begin) * step / steps.number
        while index < len(values) and values[index].at <= until:
            index += 1
        is_valid = index and until - values[index - 1].at <= held
        resampled.append(values[index - 1].value if is_valid else None)
    return tuple(resampled)
