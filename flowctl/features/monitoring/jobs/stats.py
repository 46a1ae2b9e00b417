"""Samples measurements of all objects over time.

A value is stored when it changed, else once a minute, so that an idle system writes almost nothing.

The names of metrics are stored, and `services/metrics.py` reads them for charts; `wanted` is the
desired concurrency. The sampler also runs the counter of calls, the meter of traffic and the
learner of sends.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime

from flowctl.broker.base import Depth
from flowctl.features.monitoring.jobs.call_counter import CallCounter
from flowctl.features.monitoring.jobs.send_learner import SendLearner
from flowctl.features.monitoring.jobs.task_usage import CpuCounter, GapFinder, memory_peaks
from flowctl.features.monitoring.jobs.traffic import TrafficMeter
from flowctl.model.addresses import QueueName, address_of, is_dead
from flowctl.model.cluster.fleet import Agent, Worker
from flowctl.model.cluster.placement import Fleet
from flowctl.model.cluster.reports import Sample
from flowctl.model.networks.flow import Processor
from flowctl.model.states import AgentStatus
from flowctl.planning.desired_concurrency import target_concurrency
from flowctl.services.control import Control
from flowctl.services.leader.snapshot import Snapshot, SnapshotReader

STALE = 60.0
"""Seconds after which an unchanged value is stored again."""

Series = tuple[str, str, str]
"""Kind, object and metric."""


class Sampler:
    """The last value of every series, while this scheduler leads."""

    def __init__(
        self, control: Control, snapshots: SnapshotReader, term: int | None = None
    ) -> None:
        self._control = control
        self._snapshots = snapshots
        self._meter = TrafficMeter(control)
        self._learner = SendLearner(control)
        self._cpu = CpuCounter()
        self._gaps = GapFinder()
        self._call_counter = CallCounter(control, term, (self._meter, self._learner))
        self._last: dict[Series, tuple[float, float]] = {}
        """The value that was stored last, and its monotonic time."""
        self._inputs: object = None
        """What the values of all objects except agents were last derived from."""
        self._stale_at = 0.0
        """When the first of these values has to be stored again."""

    def run(self, now: datetime) -> int:
        """Measure everything and store what changed; return the number of stored values."""
        snapshot = self._snapshots.current()
        self._call_counter.run()

        moment = self._control.clock.monotonic()
        inputs = snapshot.reading, snapshot.depths
        is_complete = inputs != self._inputs or moment >= self._stale_at
        measured = _all_values(snapshot) if is_complete else _values_of_agents(snapshot.fleet)
        if is_complete:
            measured |= self._held_values(snapshot.depths)

        fresh = {key: value for key, value in measured.items() if self._is_news(key, value, moment)}
        samples = [
            Sample(at=now, kind=kind, object=name, metric=metric, value=value)
            for (kind, name, metric), value in fresh.items()
        ] + self._meter.samples(now, snapshot.model, snapshot.depths)
        samples += self._learner.run(now, snapshot.model.sockets)
        if is_complete:
            samples += self._cpu.samples(now, snapshot.fleet.workers)
            samples += self._gaps.samples(now, snapshot.fleet.workers, snapshot.model.sockets)
        if samples:
            self._control.store.scheduling.sample(samples)

        self._last |= {key: (value, moment) for key, value in fresh.items()}
        if is_complete:
            self._last = {key: self._last[key] for key in measured}
            self._inputs = inputs
            times = (at for (kind, _, _), (_, at) in self._last.items() if kind != "agent")
            self._stale_at = min(times) + STALE
        return len(samples)

    def _held_values(self, depths: Mapping[QueueName, Depth]) -> dict[Series, float]:
        """Return the held calls of the queues that have had any; most never do."""
        values = {("queue", name, "held"): depth.held for name, depth in depths.items()}
        return {key: held for key, held in values.items() if held or key in self._last}

    def _is_news(self, key: Series, value: float, moment: float) -> bool:
        last = self._last.get(key)
        return last is None or last[0] != value or moment - last[1] >= STALE


def _all_values(snapshot: Snapshot) -> dict[Series, float]:
    values = fleet_values(snapshot.fleet) | queue_values(snapshot.depths)
    values |= memory_peaks(snapshot.fleet)
    return values | network_values(snapshot.model.owners, snapshot.depths)


def queue_values(depths: Mapping[QueueName, Depth]) -> dict[Series, float]:
    """Return the measurements of queues."""
    values: dict[Series, float] = {}
    for name, depth in depths.items():
        values["queue", name, "ready"] = depth.ready
        values["queue", name, "unacked"] = depth.unacked
    return values


def network_values(
    owners: Mapping[QueueName, tuple[str, str]], depths: Mapping[QueueName, Depth]
) -> dict[Series, float]:
    """Return the messages that wait in all queues of each network, and its dead letters."""
    values: dict[Series, float] = defaultdict(float)
    for name in owners.keys() & depths:
        metric = "dead" if is_dead(name) else "ready"
        values["network", owners[name][0], metric] += depths[name].waiting
    return values


def fleet_values(fleet: Fleet) -> dict[Series, float]:
    """Return the measurements of agents, workers, processors, networks and the whole cluster."""
    values: dict[Series, float] = defaultdict(float)
    values.update(_values_of_agents(fleet))
    values.update(
        _series("worker", ((worker.name, _of_worker(worker)) for worker in fleet.workers))
    )
    values.update(_series("cluster", [("all", _of_all(fleet))]))
    shares = [(record.network, record.name, _of_processor(record)) for record in fleet.processors]
    shares += [
        (worker.network, worker.processor, {"busy": worker.busy}) for worker in fleet.workers
    ]
    for network, processor, share in shares:
        for metric, value in share.items():
            values["processor", address_of(network, processor), metric] += value
            values["network", network, metric] += value
    return values


def _values_of_agents(fleet: Fleet) -> dict[Series, float]:
    return dict(_series("agent", ((agent.name, agent_values(agent)) for agent in fleet.agents)))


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
        "busy": 0,
    }


def _of_all(fleet: Fleet) -> dict[str, float]:
    running_agents = [agent for agent in fleet.agents if agent.status is AgentStatus.RUNNING]
    counts: dict[str, float] = {
        "agents": len(running_agents),
        "cpus_total": sum(agent.slots for agent in running_agents),
        "cpus_running": sum(processor.running_concurrency for processor in fleet.processors),
        "deployments": len(fleet.deployments),
        "processors": len(fleet.processors),
    }
    for processor in fleet.processors:
        counts[f"processors_{processor.status}"] = (
            counts.get(f"processors_{processor.status}", 0) + 1
        )
    return counts
