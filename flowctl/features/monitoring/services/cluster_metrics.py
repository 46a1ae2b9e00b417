"""The metrics of the whole cluster, for Prometheus.

There is one series for each existing object and alert, and a fixed number for each processor and
task: none for calls, runs or errors, whose number is unbounded.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import NamedTuple

from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    Metric,
)
from prometheus_client.registry import Collector

from flowctl.broker.base import Depth
from flowctl.errors import BrokerUnavailable
from flowctl.model.addresses import QueueName, SocketName, processor_of, short_name_of, socket_name
from flowctl.model.calls.call_totals import (
    CAUGHT,
    EXPECTED,
    FAILED_ATTEMPTS,
    MICROSECONDS,
    OUTCOMES,
    RANGES,
    Totals,
)
from flowctl.model.calls.failing_tasks import NO_FAILURES
from flowctl.model.cluster.fleet import Agent, Worker
from flowctl.model.networks.flow import Processor, Track
from flowctl.model.states import GONE, AgentStatus, CallStatus
from flowctl.model.summaries import QueueRow
from flowctl.planning.desired_concurrency import target_concurrency
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.services import task_failures
lazy from flowctl.services.cluster import fleet
lazy from flowctl.services.queues import backlog, queues
lazy from flowctl.services.waits import waits

_RECORDED = {Track.ALL: OUTCOMES, Track.ERRORS: OUTCOMES[1:], Track.NONE: OUTCOMES[1:]}
"""The outcomes that are recorded, and therefore counted."""
_PROCESSOR = ("network", "processor")
_QUEUE = (*_PROCESSOR, "queue")
_TASK = (*_PROCESSOR, "task")
_AGENT = ("agent",)
_ByTask = Counter[tuple[str, ...]]
_Rows = Iterable[tuple[Sequence[str], float]]


class ClusterMetrics(Collector):
    """Reads the metrics of the objects that a user may see."""

    def __init__(self, control: Control) -> None:
        self._control = control

    def collect(self) -> Iterator[Metric]:
        """Yield all metrics.

        Raises:
            StateUnavailable: the database does not answer.
        """
        control = self._control
        processors = control.store.flows.processors()
        yield from _all_calls(processors, control.store.call_totals.read())
        yield from _processors(processors, control.store.fleet.workers())
        yield from _queues(control, processors)
        yield from _waits(control)

        yield _gauge(
            "alert_active",
            "Active alerts of flowctl",
            ("rule", "severity", "kind", "network", "object"),
            (
                ((alert.rule, alert.severity, alert.kind, alert.network, alert.object), 1)
                for alert in control.store.alerts.list()
            ),
        )

        leader = fleet.leader(control)
        # The rest of the name changes with each process
        names = [leader.holder.partition("#")[0]] if leader else []
        yield _gauge("scheduler_leaders", "Schedulers that lead: 1 or 0", (), [((), len(names))])
        yield _gauge(
            "scheduler_leading",
            "The scheduler that leads",
            ("scheduler",),
            (((name,), 1) for name in names),
        )

        yield from _agents(fleet.observed_agents(control))


def _gauge(name: str, text: str, labels: Sequence[str], rows: _Rows) -> Metric:
    family = GaugeMetricFamily(f"flowctl_{name}", text, labels=labels)
    for values, number in rows:
        family.add_metric(values, number)
    return family


class _Counted(NamedTuple):
    """A processor or a task whose calls are counted."""

    labels: tuple[str, ...]
    track: Track
    totals: Counter[str]


def _all_calls(processors: Sequence[Processor], totals: Totals) -> Iterator[Metric]:
    """Yield the calls by processor and by task.

    They have separate names, so that no sum counts one twice.
    """
    wholes = []
    tasks = []
    for processor in processors:
        place = _network_and_name(processor)
        track = processor.spec.track
        wholes.append(_Counted(place, track, totals.get(place, Counter())))
        for socket in processor.spec.sockets:
            task_totals = totals.get(
                (processor.network, socket_name(processor.name, socket.name)), Counter()
            )
            tasks.append(_Counted((*place, socket.name), track, task_totals))

    yield from _calls("flowctl", _PROCESSOR, wholes)
    yield from _calls("flowctl_task", _TASK, tasks)

    text = "Attempts that failed, whether they were the last, repeated or caught"
    attempts = CounterMetricFamily("flowctl_task_failed_attempts", text, labels=_TASK)
    for task in tasks:
        attempts.add_metric(task.labels, task.totals[FAILED_ATTEMPTS])
    yield attempts


def _calls(prefix: str, labels: Sequence[str], counted: Iterable[_Counted]) -> Iterator[Metric]:
    ended = CounterMetricFamily(
        f"{prefix}_calls", "Calls that ended, by outcome", labels=(*labels, "outcome")
    )
    retries = CounterMetricFamily(
        f"{prefix}_call_retries", "Failed attempts that were repeated", labels=labels
    )
    durations = HistogramMetricFamily(
        f"{prefix}_call_duration_seconds", "Duration of calls that ended", labels=labels
    )

    for place, track, totals in counted:
        outcomes = _RECORDED[track]
        for outcome in outcomes:
            ended.add_metric((*place, outcome), totals[outcome])
        for rare_outcome in (CAUGHT, EXPECTED):
            if totals[rare_outcome]:  # most tasks have neither, and each series costs memory
                ended.add_metric((*place, rare_outcome), totals[rare_outcome])
        retries.add_metric(place, totals[CallStatus.RETRYING])

        if outcomes == OUTCOMES:
            counts = accumulate(totals[name] for name in RANGES)
            buckets = list(zip(RANGES, counts, strict=True))
            durations.add_metric(place, buckets, totals[MICROSECONDS] / 1e6)

    yield from (ended, retries, durations)


def _processors(processors: Sequence[Processor], workers: Iterable[Worker]) -> Iterator[Metric]:
    busy: Counter[tuple[str, str]] = Counter()
    memory: Counter[tuple[str, str]] = Counter()
    for worker in workers:
        busy[worker.network, worker.processor] += worker.busy
        memory[worker.network, worker.processor] += worker.memory

    figures: tuple[tuple[str, str, Callable[[Processor], float]], ...] = (
        ("desired_concurrency", "Calls that are to run at the same time", target_concurrency),
        (
            "concurrency",
            "Calls that can run at the same time now",
            lambda processor: processor.running_concurrency,
        ),
        (
            "busy_executors",
            "Calls that run now",
            lambda processor: busy[_network_and_name(processor)],
        ),
        (
            "memory_bytes",
            "Memory of the workers",
            lambda processor: memory[_network_and_name(processor)],
        ),
        ("failing", "Whether it cannot start", lambda processor: int(bool(processor.error))),
    )

    for name, text, read in figures:
        rows = ((_network_and_name(processor), read(processor)) for processor in processors)
        yield _gauge(f"processor_{name}", text, _PROCESSOR, rows)


def _network_and_name(processor: Processor) -> tuple[str, str]:
    return processor.network, processor.name


def _queues(control: Control, processors: Sequence[Processor]) -> Iterator[Metric]:
    rows = queues.rows_of(control)
    try:
        depths = backlog.depths(control, [row.name for row in rows])
    except BrokerUnavailable:
        depths = None
    yield _gauge("broker_up", "Whether the broker answers", (), [((), int(depths is not None))])

    known = [
        ((row.network, row.reader, row.name), depths[row.name], row.role == "dead")
        for row in rows
        if depths and row.name in depths
    ]

    live = [(values, depth) for values, depth, is_dead in known if not is_dead]
    waiting = ((values, depth.ready) for values, depth in live)
    yield _gauge("queue_messages", "Messages that wait in a queue", _QUEUE, waiting)
    delayed = ((values, depth.delayed) for values, depth in live)
    text = "Messages that wait for a delay or a retry"
    yield _gauge("queue_delayed_messages", text, _QUEUE, delayed)

    # RabbitMQ reports only the deliveries to the process that asks
    if control.settings.broker.startswith("embedded:"):
        unacked = ((values, depth.unacked) for values, depth in live)
        text = "Messages that a worker has received and not acknowledged yet"
        yield _gauge("queue_unacknowledged_messages", text, _QUEUE, unacked)

    letters = ((values, depth.ready) for values, depth, is_dead in known if is_dead)
    yield _gauge("queue_dead_letters", "Messages of failed calls", _QUEUE, letters)

    task_messages, task_letters = _task_depths(rows, depths or {})
    text = "Messages that wait in the queues of a task"
    yield _gauge("task_messages", text, _TASK, task_messages.items())
    yield _gauge("task_dead_letters", "Messages of failed calls", _TASK, task_letters.items())
    yield from _failing_tasks(control, processors, task_letters)


def _task_depths(
    rows: Iterable[QueueRow], depths: Mapping[QueueName, Depth]
) -> tuple[_ByTask, _ByTask]:
    """Return the waiting messages and the dead letters of each task."""
    waiting: _ByTask = Counter()
    dead: _ByTask = Counter()
    for row in rows:
        if row.name in depths and row.role in ("socket", "plug", "dead"):
            task = (row.network, row.reader, short_name_of(SocketName(row.target or row.owner)))
            (dead if row.role == "dead" else waiting)[task] += depths[row.name].ready
    return waiting, dead


def _failing_tasks(
    control: Control, processors: Sequence[Processor], dead: _ByTask
) -> Iterator[Metric]:
    known = task_failures.read(control)
    tasks = {
        (*_network_and_name(processor), socket.name): known.get(
            (processor.network, socket_name(processor.name, socket.name)), NO_FAILURES
        )
        for processor in processors
        for socket in processor.spec.sockets
    }
    failing = ((task, int(failures.is_failing(dead[task]))) for task, failures in tasks.items())
    text = "Whether it has dead letters or recently failed calls, or most of its attempts fail"
    yield _gauge("task_failing", text, _TASK, failing)
    runs = ((task, failures.runs) for task, failures in tasks.items())
    yield _gauge("task_failed_runs", "Runs that failed by it in the last minute", _TASK, runs)


def _waits(control: Control) -> Iterator[Metric]:
    flows = control.store.flows
    now = control.clock.now()
    labelled = [
        ((wait.network, processor_of(wait.socket), wait.socket, wait.reason), wait)
        for wait in waits.of_sockets(control, flows.sockets(), flows.plugs(), groups=0)
    ]

    labels = (*_PROCESSOR, "socket", "reason")
    text = "Calls that are held, delayed or in a join"
    yield _gauge("waiting_calls", text, labels, ((values, wait.count) for values, wait in labelled))

    ages = (
        (values, (now - wait.oldest_at).total_seconds())
        for values, wait in labelled
        if wait.oldest_at
    )
    yield _gauge("oldest_wait_seconds", "Time that the oldest of them has waited", labels, ages)


def _agents(agents: Sequence[Agent]) -> Iterator[Metric]:
    alive = [agent for agent in agents if agent.status not in GONE]
    yield _gauge(
        "agent_up",
        "Whether an agent sends heartbeats; agents that were stopped are omitted",
        _AGENT,
        (
            ((agent.name,), int(agent.status not in (AgentStatus.SUSPECT, AgentStatus.LOST)))
            for agent in agents
            if agent.status is not AgentStatus.STOPPED
        ),
    )

    figures: tuple[tuple[str, str, Callable[[Agent], float]], ...] = (
        ("slots", "Executors that the agent can run at the same time", lambda agent: agent.slots),
        ("cpu_usage_ratio", "Usage of all cores", lambda agent: agent.resources.cpu_percent / 100),
        ("load1", "Load average of one minute", lambda agent: agent.resources.load),
        ("memory_size_bytes", "Memory of the host", lambda agent: agent.resources.memory_total),
        (
            "memory_available_bytes",
            "Available memory of the host",
            lambda agent: agent.resources.memory_available,
        ),
        (
            "disk_size_bytes",
            "Size of the file system with the data of the agent",
            lambda agent: agent.resources.disk_total,
        ),
        (
            "disk_free_bytes",
            "Free space of this file system",
            lambda agent: agent.resources.disk_free,
        ),
    )

    for name, text, read in figures:
        yield _gauge(
            f"agent_{name}", text, _AGENT, (((agent.name,), read(agent)) for agent in alive)
        )
