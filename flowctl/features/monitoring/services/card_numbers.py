"""The numbers on the cards (boxes) of a live graph.

To those of `flow_graphs`, this adds recent traffic and the work that waits for something other than
an executor, such as a delay, a limit, a join or the end of a pause.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta

from msgspec import structs

from flowctl.features.monitoring.rules.folded_graphs import totals
from flowctl.features.monitoring.rules.live import (
    SILENT,
    STALLED,
    Overlay,
    PlugLive,
    ProcessorLive,
    with_state,
    with_sum,
)
from flowctl.features.monitoring.services import send_rates
from flowctl.features.monitoring.services.flow_graphs import FlowMeter, Reading, group_by
from flowctl.features.monitoring.services.task_failures import FailureMeter, Failures
from flowctl.model.addresses import QueueName, SocketName, dead_queue, queue_of
from flowctl.model.calls.failing_tasks import NO_FAILURES, TaskFailures
from flowctl.model.calls.held_calls import HoldReason
from flowctl.model.calls.waits import DELAY, JOIN, Wait
from flowctl.model.cluster.evidence import Sides
from flowctl.model.cluster.findings import Finding
from flowctl.model.networks.flow import Socket, Topology
from flowctl.model.networks.naming import with_queue
from flowctl.planning.findings import BRIEF_JOIN, silent_agent
from flowctl.services.control import Control
lazy from flowctl.features.alerts.services import alerts
lazy from flowctl.features.monitoring.services import flow_graphs
lazy from flowctl.planning import rollout_reports, socket_state
lazy from flowctl.services.cluster import fleet
lazy from flowctl.services.queues import stored_calls
lazy from flowctl.services.waits import waits

STEP = 5.0
"""Seconds per value of a history."""
_STEPS = 28
_REST, _LONGEST_REST = 100, 30.0
"""Stored numbers are kept for a multiple of the time to read them, up to some seconds.

Thus large tables cost little.
"""


@dataclass(frozen=True)
class _Stored:
    """The numbers that are read only every few seconds."""

    network: tuple[str, int]
    """Its name and revision."""
    expires_at: datetime
    depths: Mapping[str, tuple[datetime, float]]
    """Earlier depths of queues."""
    history: Mapping[QueueName, Sequence[float]]
    """Messages per second, by queue."""
    waits: Mapping[str, Sequence[Wait]]
    """By socket."""
    timers: Mapping[QueueName, int]
    """By the queue of each plug with a delay."""
    incomplete: Mapping[str, int]
    """By `network.processor.socket`."""
    silent: Mapping[str, Finding]
    """The agents without heartbeats, by name."""
    stalls: Mapping[str, str]
    """The text of the alert of each stalled processor."""
    sent: send_rates.Shares


class CardMeter:
    """Measures a network repeatedly; numbers that change slowly are kept between readings."""

    def __init__(self) -> None:
        self._stored: _Stored | None = None
        self._failures = FailureMeter()

    def measure(self, control: Control, topology: Topology) -> Reading:
        """Return the current numbers of plugs, processors and sockets."""
        stored = self._stored
        network = (topology.network.name, topology.network.revision)
        if not stored or stored.network != network or control.clock.now() >= stored.expires_at:
            stored = self._stored = _read_stored(control, topology)
        dead = [dead_queue(socket.queue) for socket in topology.sockets]
        meter = flow_graphs.read_meter(control, topology, stored.depths, dead)
        reading = meter.read()
        failures = self._failures.read(control, topology.network.name)
        overlay = _overlay(meter, reading, stored, _sides(control, topology), failures)
        return replace(reading, overlay=_with_held_sockets(overlay, topology))


def _with_held_sockets(overlay: Overlay, topology: Topology) -> Overlay:
    """Return numbers in which each socket has its own pause, instead of those of its processor."""
    sockets = dict(overlay.sockets)
    for name, numbers in overlay.sockets.items():
        if numbers.paused_sockets:
            sockets[name] = structs.replace(numbers, paused_sockets=0)

    for processor in topology.processors:
        for name, obstacle in socket_state.held_sockets(processor).items():
            sockets[name] = structs.replace(
                sockets[name],
                status=obstacle.label,
                hold_labels=sockets[name].hold_labels or obstacle.traits.labels,
                finding=obstacle.finding.text,
                utilisation=None,
                limiting="",
            )

    return structs.replace(overlay, sockets=sockets)


def _sides(control: Control, topology: Topology) -> list[Sides]:
    if not any(processor.rollout for processor in topology.processors):
        return []
    active = control.store.rollouts.active(topology.network.name)
    return [sides for rollout in active for sides in rollout_reports.sides(rollout)]


def _read_stored(control: Control, topology: Topology) -> _Stored:
    network = topology.network
    now = control.clock.now()
    began = control.clock.monotonic()

    queues = [socket.queue for socket in topology.sockets]
    queues += [plug.queue for plug in with_queue(topology.plugs)]
    depths = flow_graphs.earlier_depths(control, network.name)
    history = _history(control, queues, now)

    delaying = [plug.queue for plug in with_queue(topology.plugs) if plug.spec.delay]
    timers = stored_calls.count_delayed(control, delaying)
    by_field = [socket.queue for socket in topology.sockets if socket.spec.join.field]
    joins = control.store.traffic.joins.incomplete(network.name, now - BRIEF_JOIN, without=by_field)
    socket_waits = waits.of_sockets(control, topology.sockets, topology.plugs)
    silent = [silent_agent(agent) for agent in fleet.observed_agents(control)]

    keep = min(max(STEP, _REST * (control.clock.monotonic() - began)), _LONGEST_REST)
    return _Stored(
        network=(network.name, network.revision),
        expires_at=now + timedelta(seconds=keep),
        depths=depths,
        history=history,
        sent=send_rates.read(control, topology, now),
        waits=group_by(socket_waits, lambda wait: wait.socket),
        timers=timers,
        incomplete={join.socket: join.count for join in joins},
        silent={finding.name: finding for finding in silent if finding},
        stalls={
            alert.object: alert.sentence for alert in alerts.list_stalls(control, network.name)
        },
    )


def _history(
    control: Control, queues: Sequence[QueueName], now: datetime
) -> dict[QueueName, list[float]]:
    """Return the messages per second of each queue with traffic.

    Only steps that the scheduler has sampled are included.
    """
    end = int(now.timestamp() / STEP) - 1
    since = now - timedelta(seconds=STEP * (_STEPS + 2))
    rates: dict[QueueName, list[float]] = {}
    for sample in control.store.scheduling.samples_of("queue", queues, ["traffic"], since):
        if sample.traffic and sample.traffic.seconds:
            values = rates.setdefault(QueueName(sample.object), [0.0] * _STEPS)
            last = sample.at.timestamp()
            seconds = sample.traffic.seconds
            # A sample counts the `seconds` before it; each step gets the part that it overlaps.
            for step in range(int((last - seconds) / STEP), int(last / STEP) + 1):
                if 0 <= (index := step - end + _STEPS) < _STEPS:
                    shared = min(last, (step + 1) * STEP) - max(last - seconds, step * STEP)
                    values[index] += sample.value * shared / seconds / STEP
    return rates


def _overlay(
    meter: FlowMeter, reading: Reading, stored: _Stored, canaries: list[Sides], failures: Failures
) -> Overlay:
    topology = meter.topology
    known = reading.overlay
    sides = {both.processor: both for both in canaries}
    processors = {
        name: structs.replace(numbers, sides=sides[name]) if name in sides else numbers
        for name, numbers in known.processors.items()
    }
    _mark_silent_and_stalled(processors, meter, stored)

    inbound = group_by(topology.plugs, lambda plug: plug.spec.target)
    sockets: dict[str, ProcessorLive] = {
        socket.name: _socket(
            meter,
            stored,
            socket,
            known.sockets[socket.name],
            {socket.queue: reading.sockets[socket.name]}
            | {plug.queue: known.plugs[plug.name] for plug in inbound.get(socket.name, ())},
        )
        for socket in topology.sockets
    }

    for name, processor_sockets in group_by(
        topology.sockets, lambda socket: socket.processor
    ).items():
        # The figures of a rollout are those of the whole processor.
        own_sides = sides.get(name) if len(processor_sockets) == 1 else None
        for socket in processor_sockets:
            task = with_state(sockets[socket.name], processors[name])
            task = _with_failures(task, failures.get((socket.network, socket.name), NO_FAILURES))
            sockets[socket.name] = structs.replace(task, sides=own_sides)
        processors[name] = with_sum(
            processors[name], [sockets[socket.name] for socket in processor_sockets]
        )

    return Overlay(
        plugs=_plugs(topology, known.plugs, stored)
        | send_rates.of_edges(topology, stored.sent, reading),
        processors=processors | totals(topology, processors),
        sockets=sockets,
    )


def _with_failures(task: ProcessorLive, failures: TaskFailures) -> ProcessorLive:
    return structs.replace(
        task,
        is_failing=failures.is_failing(task.dead_letters),
        has_failing_attempts=failures.has_failing_attempts,
        failed_attempts=failures.attempts,
        failed_runs=failures.runs,
    )


def _mark_silent_and_stalled(
    processors: dict[str, ProcessorLive], meter: FlowMeter, stored: _Stored
) -> None:
    """Replace the status of processors whose agents have no heartbeat, or that have stalled."""
    for name, workers in group_by(meter.workers, lambda worker: worker.processor).items():
        # Their last report may be long out of date.
        if name in processors and all(worker.agent in stored.silent for worker in workers):
            why = stored.silent[workers[0].agent]
            processors[name] = structs.replace(
                processors[name],
                status=SILENT,
                running=None,
                utilisation=None,
                finding=f"{why.text}; {why.remedy}",
            )
    for name in stored.stalls.keys() & processors:
        processors[name] = structs.replace(
            processors[name], status=STALLED, finding=stored.stalls[name]
        )


def _plugs(
    topology: Topology, known: Mapping[str, PlugLive], stored: _Stored
) -> dict[str, PlugLive]:
    """Return the numbers of the plugs, with their delays and the values they put into joins."""
    plugs = dict(known)
    for plug in topology.plugs:
        if plug.spec.delay:
            plugs[plug.name] = structs.replace(
                plugs[plug.name],
                delay=plug.spec.delay.text,
                delayed=stored.timers.get(plug.queue, 0),
            )

        # A value that waits in a join has left its queue, although its call has not ended.
        if (
            stored.incomplete.get(queue_of(plug.network, SocketName(plug.spec.target)))
            and plug.queue in stored.history
        ):
            passed = stored.history[plug.queue][-1]
            plugs[plug.name] = structs.replace(plugs[plug.name], out_rate=passed)

    return plugs


def _recounted(wait: Wait, meter: FlowMeter) -> Wait:
    """Return a stored wait with the present count, which the lines and the bottleneck show."""
    count = meter.held.get((wait.socket, wait.reason), wait.count)
    groups = tuple(
        structs.replace(group, count=count) if group.count >= min(count, wait.count) else group
        for group in wait.groups
    )
    return structs.replace(wait, count=count, groups=groups)


def _socket(
    meter: FlowMeter,
    stored: _Stored,
    socket: Socket,
    task: ProcessorLive,
    queues: Mapping[QueueName, PlugLive],
) -> ProcessorLive:
    """Return the numbers of a socket, which consumes these queues."""
    histories = [stored.history[queue] for queue in queues if queue in stored.history]
    by_reason = {wait.reason: wait for wait in stored.waits.get(socket.name, ())}
    delayed = by_reason.pop(DELAY, None)
    retrying = by_reason.pop(HoldReason.RETRY, None)
    if not socket.spec.join.field:
        by_reason.pop(JOIN, None)  # such joins count as `incomplete`
    held = [_recounted(wait, meter) for wait in by_reason.values()]

    return structs.replace(
        task,
        history=tuple(map(sum, zip(*histories, strict=True))),
        waiting=sum(queue.waiting - queue.held for queue in queues.values() if queue.has_backlog),
        dead_letters=meter.depth(dead_queue(socket.queue)) or 0,
        incomplete=stored.incomplete.get(queue_of(socket.network, socket.name), 0),
        gathers=socket.name in meter.gathers,
        delayed=delayed.count if delayed else 0,
        retrying=retrying.count if retrying else 0,
        waits=tuple(sorted(held, key=lambda wait: -wait.count)),
        measured_at=meter.now if by_reason else None,
    )
