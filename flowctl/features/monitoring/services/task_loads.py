"""The load of each task, for `top` and the cockpit.

It has the numbers that the graph shows for the task (`card_numbers.py`), percentiles of its
durations, and the age of its oldest waiting call. For queues, that age is estimated from samples.
If they do not reach back far enough, the `Arrival` has `is_earlier`, and the age is a lower bound.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import datetime, timedelta

from msgspec.structs import replace

from flowctl.features.monitoring.rules.live import SILENT, STALLED, PlugLive, ProcessorLive
from flowctl.features.monitoring.services.card_numbers import CardMeter
from flowctl.features.monitoring.services.flow_graphs import Reading, group_by
from flowctl.features.monitoring.services.metrics import SampleCache
from flowctl.model.addresses import QueueName
from flowctl.model.cluster import queue_ages
from flowctl.model.cluster.charts import Traffic, percentiles
from flowctl.model.cluster.queue_ages import Arrival, oldest_arrival
from flowctl.model.cluster.reports import Sample
from flowctl.model.networks.flow import Topology
from flowctl.model.networks.name_history import NameHistory
from flowctl.model.networks.naming import with_queue
from flowctl.model.summaries import TaskLoad
from flowctl.portable.tasks.application_names import is_for_other_tasks
from flowctl.services.control import Control
from flowctl.services.object_names import scope
lazy from flowctl.features.monitoring.rules import task_usage
lazy from flowctl.services.networks import networks

RECENT = timedelta(minutes=5)
"""The period of failures, percentiles, CPU time and peak memory."""
_LONG_AGO = timedelta(hours=1)
_DEEPEST = 20
"""Queues of a network whose samples are read back to `_LONG_AGO`.

The others have a lower bound of their age.
"""
_BOTTLENECK = "bottleneck"
_TROUBLES: tuple[Callable[[TaskLoad], float | None], ...] = (
    lambda task: task.failures,
    lambda task: task.is_failing and (task.failed_attempts or task.retrying),
    lambda task: task.waiting,
    lambda task: task.oldest_seconds,
    lambda task: task.dead,
)


class TaskMeter:
    """Measures tasks repeatedly; what it has read is kept between readings."""

    def __init__(self) -> None:
        self._cards: dict[str, CardMeter] = defaultdict(CardMeter)
        self._samples = SampleCache()
        self._names = NameHistory(())

    def measure(self, control: Control, network: str = "") -> list[TaskLoad]:
        """Return the tasks of a network, or of all, those that cause trouble first."""
        self._names = control.store.renaming.history()
        chosen = scope(control, network)
        names = [
            record.name for record in control.store.flows.networks() if chosen in ("", record.name)
        ]
        topologies = (networks.topology(control, name) for name in names)
        tasks = [task for topology in topologies for task in self._tasks(control, topology)]
        return by_urgency([task for task in tasks if not _is_unused_default(task)])

    def _tasks(self, control: Control, topology: Topology) -> Iterator[TaskLoad]:
        now = control.clock.now()
        network = topology.network.name
        reading = self._cards[network].measure(control, topology)
        readers: dict[QueueName, str] = {socket.queue: socket.name for socket in topology.sockets}
        readers |= {plug.queue: plug.spec.target for plug in with_queue(topology.plugs)}

        traffic: dict[str, Traffic] = defaultdict(Traffic)
        for sample in self._recent(control, [*readers], ["traffic"], now):
            traffic[readers[QueueName(sample.object)]].add(sample.traffic or Traffic())
        # A call that fails outside a worker, as by a deadline, has a record but no sample.
        for row in control.store.traffic.recent_failures.failed(network, now - RECENT):
            traffic[row.socket].failed = max(traffic[row.socket].failed, row.calls)
        usage = self._usage(control, topology, now)

        queues = _queues(topology, reading)
        waiting = Counter[str]()
        for name, queue in queues.items():
            waiting[readers[name]] += queue.waiting

        backlogs = {name: queue.depth or 0 for name, queue in queues.items() if queue.has_backlog}
        by_queue = _oldest_arrivals(control, backlogs)
        arrivals = group_by(by_queue, lambda queue: readers[queue])

        concurrency = {
            processor.name: processor.spec.concurrency for processor in topology.processors
        }
        for socket in topology.sockets:
            numbers = reading.overlay.sockets[socket.name]
            recent = traffic[socket.name]
            queued = [by_queue[queue] for queue in arrivals.get(socket.name, ())]
            held = [Arrival(wait.oldest_at) for wait in numbers.waits if wait.oldest_at]
            oldest = min([*queued, *held], default=None)
            used = usage.get(socket.queue, task_usage.UNKNOWN)
            p50, p95 = percentiles(recent.durations, (50, 95))

            yield TaskLoad(
                network=network,
                name=socket.name,
                verdict=_verdict(numbers),
                concurrency=concurrency[socket.processor],
                rate=numbers.rate,
                failures=recent.failed,
                dead=numbers.dead_letters,
                p50=p50,
                p95=p95,
                waiting=waiting[socket.name] if reading.broker else None,
                oldest_seconds=_age(oldest, now),
                is_older=bool(oldest and oldest.is_earlier),
                share=numbers.utilisation,
                paused=socket.paused,
                is_failing=numbers.is_failing,
                failed_attempts=numbers.failed_attempts,
                failed_runs=numbers.failed_runs,
                retrying=numbers.retrying,
                **used._asdict(),
            )

    def _usage(
        self, control: Control, topology: Topology, now: datetime
    ) -> dict[str, task_usage.Usage]:
        """Return the recent CPU time and memory by the queues of sockets."""
        queues = [socket.queue for socket in topology.sockets]
        samples = self._recent(control, queues, task_usage.METRICS, now)
        by_queue = group_by(samples, lambda sample: sample.object)
        return {queue: task_usage.total(of_queue) for queue, of_queue in by_queue.items()}

    def _recent(
        self, control: Control, queues: Sequence[QueueName], metrics: Sequence[str], now: datetime
    ) -> list[Sample]:
        """Return the recent samples of queues, also those that were taken under former names."""
        since = now - RECENT
        former = self._names.former(queues)
        names = [*queues, *(name for name, (_, at) in former.items() if at >= since)]

        samples = self._samples.read(control, "queue", names, metrics, since)
        return [
            replace(sample, object=former[QueueName(sample.object)][0])
            if sample.object in former
            else sample
            for sample in samples
        ]


def _is_unused_default(task: TaskLoad) -> bool:
    """Return whether a socket is the unused default for an application's undeclared tasks."""
    is_used = task.rate or task.waiting or task.failures or task.dead or task.p50 or task.paused
    return is_for_other_tasks(task.name) and not (is_used or task.is_failing)


def _age(arrival: Arrival | None, now: datetime) -> float | None:
    return max(0.0, (now - arrival.at).total_seconds()) if arrival else None


def _queues(topology: Topology, reading: Reading) -> dict[QueueName, PlugLive]:
    """Return the numbers of the queues of all sockets and plugs."""
    queues = {socket.queue: reading.sockets[socket.name] for socket in topology.sockets}
    queues |= {plug.queue: reading.overlay.plugs[plug.name] for plug in with_queue(topology.plugs)}
    return queues


def _oldest_arrivals(control: Control, depths: Mapping[QueueName, int]) -> dict[QueueName, Arrival]:
    arrivals = _read_arrivals(control, [*depths], RECENT)
    older = [queue for queue, arrival in arrivals.items() if arrival.is_earlier]
    deepest = sorted(older, key=lambda queue: -depths[queue])[:_DEEPEST]
    return arrivals | _read_arrivals(control, deepest, _LONG_AGO)


def _read_arrivals(
    control: Control, queues: Sequence[QueueName], span: timedelta
) -> dict[QueueName, Arrival]:
    since = control.clock.now() - span
    samples = control.store.scheduling.samples_of("queue", queues, queue_ages.METRICS, since)
    by_queue = group_by(samples, lambda sample: QueueName(sample.object))
    arrivals = {}
    for queue, queue_samples in by_queue.items():
        if arrival := oldest_arrival(queue_samples):
            arrivals[queue] = arrival
    return arrivals


def _verdict(numbers: ProcessorLive) -> str:
    """Return the verdict on a task, or the status of its processor if that does not run."""
    if numbers.hold_labels:
        return numbers.hold_labels[-1]
    is_halted = not numbers.running or numbers.status in (SILENT, STALLED, "error", "paused")
    verdicts = (
        (numbers.status, is_halted),
        ("failing", numbers.has_failing_attempts),  # they also use up the rate and the time
        ("limited", numbers.is_rate_limited),
        (_BOTTLENECK, numbers.limiting),
        ("failing", numbers.is_failing),
        ("waiting", numbers.waiting or numbers.waits),
        ("active", numbers.rate or numbers.utilisation),
        ("ready", numbers.rate is None),
    )
    return next((verdict for verdict, applies in verdicts if applies), "idle")


def by_urgency(tasks: Sequence[TaskLoad]) -> list[TaskLoad]:
    """Return bottlenecks first, then tasks with troubles, then the rest by share of time.

    The worst task of each kind of trouble precedes the second worst of any, so that many tasks with
    one trouble hide none with another.
    """
    places = [len(tasks)] * len(tasks)
    for measure in _TROUBLES:
        affected = [(-value, n) for n, task in enumerate(tasks) if (value := measure(task))]
        for place, (_, n) in enumerate(sorted(affected)):
            places[n] = min(places[n], place)

    def urgency(n: int) -> tuple[bool, int, int, float]:
        task = tasks[n]
        return task.verdict != _BOTTLENECK, places[n], -task.failures, -(task.share or 0.0)

    return [tasks[n] for n in sorted(range(len(tasks)), key=urgency)]
