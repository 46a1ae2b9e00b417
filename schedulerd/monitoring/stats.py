"""Samples measurements of all objects over time.

A value is stored when it changed, else once a minute, so that an idle system writes almost nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime, timedelta

from flowctl.broker.base import Depth
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.cluster.fleet import Agent, Worker
from flowctl.model.cluster.placement import Fleet
from flowctl.model.cluster.reports import Sample
from flowctl.model.networks.flow import Processor
from flowctl.model.states import AgentStatus, CallStatus
from flowctl.planning.desired_concurrency import target_concurrency
from flowctl.services.control import Control
from schedulerd.monitoring.call_counter import CallCounter
from schedulerd.monitoring.rates import Rates
from schedulerd.snapshot import SnapshotReader

STALE = 60.0
"""Seconds after which an unchanged value is stored again."""

Series = tuple[str, str, str]
"""Kind, object and metric."""


class Sampler:
    """The last value of every series, in one term."""

    def __init__(
        self, control: Control, snapshots: SnapshotReader, term: int | None = None
    ) -> None:
        self._control = control
        self._snapshots = snapshots
        self._rates = Rates(control)
        self._call_counter = CallCounter(control, term)
        self._last: dict[Series, tuple[float, float]] = {}

    def run(self, now: datetime) -> int:
        """Measure everything and store what changed; return the number of stored values."""
        seen = self._snapshots.current()
        rates = self._rates.measure(now, seen.model, seen.depths)
        measured = fleet_values(seen.fleet) | queue_values(seen.depths) | self._calls(now)
        measured |= {("queue", queue, metric): rate for (queue, metric), rate in rates.items()}
        moment = self._control.clock.monotonic()
        fresh = {key: value for key, value in measured.items() if self._is_news(key, value, moment)}
        if fresh:
            self._control.store.scheduling.sample(
                [
                    Sample(at=now, kind=kind, object=name, metric=metric, value=value)
                    for (kind, name, metric), value in fresh.items()
                ]
            )
        kept = {key: self._last[key] for key in measured if key in self._last}
        self._last = kept | {key: (value, moment) for key, value in fresh.items()}
        self._call_counter.run(now)
        return len(fresh)

    def _is_news(self, key: Series, value: float, moment: float) -> bool:
        last = self._last.get(key)
        return last is None or last[0] != value or moment - last[1] >= STALE

    def _calls(self, now: datetime) -> dict[Series, float]:
        """Count the calls of the last minute, and the failed ones among them."""
        count, since = self._control.store.traffic.calls.count, now - timedelta(minutes=1)
        every = count(CallFilter(since=since))
        failed = count(CallFilter(since=since, status=(CallStatus.FAILED,))) if every else 0
        return {("cluster", "all", "calls"): every, ("cluster", "all", "failed"): failed}


def queue_values(depths: Mapping[str, Depth]) -> dict[Series, float]:
    """Return the measurements of queues."""
    values: dict[Series, float] = {}
    for name, depth in depths.items():
        values["queue", name, "ready"] = depth.ready
        values["queue", name, "unacked"] = depth.unacked
    return values


def fleet_values(fleet: Fleet) -> dict[Series, float]:
    """Return the measurements of agents, workers, processors and the whole cluster."""
    series = [
        *_series("agent", ((agent.name, agent_values(agent)) for agent in fleet.agents)),
        *_series("worker", ((worker.name, _of_worker(worker)) for worker in fleet.workers)),
        *_series(
            "processor",
            (
                (f"{processor.network}/{processor.name}", _of_processor(processor))
                for processor in fleet.processors
            ),
        ),
        *_series("cluster", [("all", _of_all(fleet))]),
    ]
    return dict(series)


def _series(
    kind: str, objects: Iterable[tuple[str, dict[str, float]]]
) -> Iterator[tuple[Series, float]]:
    for name, values in objects:
        for metric, value in values.items():
            yield (kind, name, metric), value


def agent_values(agent: Agent) -> dict[str, float]:
    """Return the measurements of a host."""
    resources = agent.resources
    used = resources.memory_total - resources.memory_available
    filled = resources.disk_total - resources.disk_free
    return {
        "cpu": round(resources.cpu_percent),
        "load": round(resources.load, 1),
        "memory": round(100 * used / resources.memory_total) if resources.memory_total else 0,
        "disk": round(100 * filled / resources.disk_total) if resources.disk_total else 0,
    }


def _of_worker(worker: Worker) -> dict[str, float]:
    return {
        "cpu": round(worker.cpu_percent),
        "memory": round(worker.memory, -6),
        "busy": worker.busy,
    }


def _of_processor(processor: Processor) -> dict[str, float]:
    return {
        "wanted": target_concurrency(processor),
        "deployed": processor.deployed_concurrency,
        "running": processor.running_concurrency,
    }


def _of_all(fleet: Fleet) -> dict[str, float]:
    well = [agent for agent in fleet.agents if agent.status is AgentStatus.RUNNING]
    counts: dict[str, float] = {
        "agents": len(well),
        "cpus_total": sum(agent.slots for agent in well),
        "cpus_running": sum(processor.running_concurrency for processor in fleet.processors),
        "deployments": len(fleet.deployments),
        "processors": len(fleet.processors),
    }
    for processor in fleet.processors:
        counts[f"processors_{processor.status}"] = (
            counts.get(f"processors_{processor.status}", 0) + 1
        )
    return counts
