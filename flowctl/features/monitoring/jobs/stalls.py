"""Measures for how long the work of each processor has not moved.

`features/monitoring/rules/stalls.py` and `queue_waits.py` judge it.

The time counts from the end of the last call. Processors and queues that a user has stopped, for
example by a pause, never stall. Held calls wait in the database: for a limit (`LIMIT`), or only for
an executor (`FAIR`).
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from datetime import datetime
from functools import cache, partial
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from flowctl.broker.base import Depth
from flowctl.features.alerts.rules.alert_rules import NO_PROGRESS
from flowctl.features.alerts.rules.alerts import Subject
from flowctl.features.monitoring.rules.queue_waits import QueueConsumer
from flowctl.features.monitoring.rules.stalls import (
    BLOCKING,
    REPORTING,
    DueWork,
    Stall,
    find_stall,
    is_excused,
    long_calls,
)
from flowctl.model.addresses import QueueName, queue_of
from flowctl.model.calls.call_queries import CallFilter
from flowctl.model.calls.calls import Call
from flowctl.model.calls.held_calls import HoldReason
from flowctl.model.cluster.alerts import Alert
from flowctl.model.cluster.fleet import LongCall, Worker
from flowctl.model.networks.flow import Processor
from flowctl.model.states import CallStatus
from flowctl.services.control import Control
from flowctl.services.leader.snapshot import Snapshot
lazy from flowctl.features.monitoring.rules import queue_waits
lazy from flowctl.features.monitoring.services import usual_durations
lazy from flowctl.planning import socket_state
lazy from flowctl.services.waits import waits

Key = tuple[str, str]
"""Network and name of a processor."""
_LONGEST_GAP = 60.0
"""Seconds without a measurement after which earlier ones prove nothing.

Such a gap follows an outage of the database.
"""
_KEPT = 30.0
"""Seconds for which the durations of tasks are kept."""


class _Look(NamedTuple):
    """A processor with waiting calls, at the last measurement."""

    ended: frozenset[tuple[str, int, int]]
    """Name, process and number of ended calls of each worker that has ended any."""
    calls: int
    moved_at: float
    """In monotonic seconds."""


class StallMeter:
    """The last movement of each processor with waiting calls, while this scheduler leads."""

    def __init__(self, control: Control) -> None:
        self._control = control
        self._looks: dict[Key, _Look] = {}
        self._measured_at = -inf
        self._longest: dict[tuple[str, int], float | None] = {}
        """By the queue of a socket and the size of a batch."""
        self._longest_at = -inf

    def read(
        self, seen: Snapshot, active: Iterable[Alert], now: datetime
    ) -> dict[Subject, tuple[float | None, str]]:
        """Return the seconds and the text of the stall of each processor.

        The seconds are 0 without a stall, and None if unknown.
        """
        if seen.blocked:
            return {_subject(_key(processor)): (None, "") for processor in seen.fleet.processors}
        of_calls = self._call_stalls(seen, active, now)
        stalls = dict.fromkeys(map(_key, seen.fleet.processors), Stall(0.0, ""))
        stalls |= dict(_queue_stalls(seen, of_calls, now)) | of_calls
        return {_subject(key): (stall.seconds, stall.text) for key, stall in stalls.items()}

    def _call_stalls(
        self, snapshot: Snapshot, active: Iterable[Alert], now: datetime
    ) -> dict[Key, Stall]:
        moment = self._control.clock.monotonic()
        before = self._looks if moment - self._measured_at < _LONGEST_GAP else {}
        stalled = _stalled_for(active, now)

        looks = {}
        stalls = {}
        for work in self._due_work(snapshot):
            key = _key(work.processor)
            still = 0.0
            if work.waiting or work.limited:
                looks[key] = _look(work, before.get(key), moment, stalled.get(key, 0.0))
                still = moment - looks[key].moved_at
            if stall := self._find_stall(replace(work, still=still), now):
                stalls[key] = stall

        self._looks = looks
        self._measured_at = moment
        return stalls

    def _find_stall(self, work: DueWork, now: datetime) -> Stall | None:
        network = work.processor.network
        is_unexplained = work.still >= BLOCKING and not long_calls(work.workers)
        if is_unexplained and (call := self._oldest_running(work.processor)) and call.started_at:
            # Its record has the former names, like those of the calls that show its usual duration.
            network = call.network
            recorded = LongCall(id=call.id, socket=call.socket, since=call.started_at)
            work = replace(work, recorded=[recorded])
        return find_stall(work, partial(self._longest_call, work.processor, network), now)

    def _oldest_running(self, processor: Processor) -> Call | None:
        running = CallFilter(
            network=processor.network,
            processor=processor.name,
            status=(CallStatus.RUNNING,),
            ascending=True,
            limit=1,
        )
        return next(iter(self._control.store.traffic.calls.page(running)[0]), None)

    def _due_work(self, snapshot: Snapshot) -> Iterator[DueWork]:
        """Yield the work of the processors that have some, and should do it."""
        workers = _reporting_workers(snapshot)
        depths = _depths(snapshot)

        for processor in snapshot.fleet.processors:
            key = _key(processor)
            has_calls = bool(long_calls(workers[key]))
            if not (has_calls or depths[key]) or socket_state.is_held(processor):
                continue

            faults = socket_state.find_obstacles(processor, among=socket_state.FAULTS)
            if faults and not processor.running_concurrency and not has_calls:
                continue  # its state is the problem, and has another alert

            has_held = any(depth.held for depth in depths[key])
            held = self._held_calls(snapshot, key) if has_held else Counter()
            yield DueWork(
                processor=processor,
                workers=workers[key],
                waiting=_count_waiting(processor, workers[key], depths[key])
                + held[HoldReason.FAIR],
                limited=held[HoldReason.LIMIT],
            )

    def _held_calls(self, snapshot: Snapshot, key: Key) -> Counter[str]:
        """Count the held calls of a processor by reason."""
        sockets = [
            socket
            for socket in snapshot.model.sockets
            if (socket.network, socket.processor) == key and socket.spec.has_partitions
            if socket.queue not in snapshot.model.held
        ]
        held: Counter[str] = Counter()
        for wait in waits.of_sockets(self._control, sockets, (), groups=0):
            held[wait.reason] += wait.count
        return held

    def _longest_call(self, processor: Processor, network: str, call: LongCall) -> float | None:
        moment = self._control.clock.monotonic()
        if moment - self._longest_at >= _KEPT:
            self._longest.clear()
            self._longest_at = moment
        key = queue_of(network, call.socket), call.batch_size
        if key not in self._longest:
            self._longest[key] = usual_durations.longest(self._control, processor, call, network)
        return self._longest[key]


def _key(processor: Processor) -> Key:
    return processor.network, processor.name


def _subject(key: Key) -> Subject:
    return "processor", *key, "stalled"


def _look(work: DueWork, before: _Look | None, now: float, stalled_for: float) -> _Look:
    """Return the state of a processor with waiting calls.

    `stalled_for` is from its active alert.
    """
    ended = frozenset(
        (worker.name, worker.pid, worker.call_report.ended)
        for worker in work.workers
        if worker.call_report and worker.call_report.ended
    )
    calls = work.waiting + work.limited
    if before is None:
        return _Look(ended, calls, now - stalled_for)
    # Messages also leave without a call, for joins and approvals.
    is_draining = calls < before.calls and not long_calls(work.workers)
    has_excuse = any(map(is_excused, work.workers))
    # A new entry in `ended` means that a worker has ended a call; a vanished one does not.
    has_moved = ended - before.ended or is_draining or has_excuse
    return _Look(ended, calls, now if has_moved else before.moved_at)


def _queue_stalls(
    snapshot: Snapshot, stalled: Collection[Key], now: datetime
) -> Iterator[tuple[Key, Stall]]:
    """Yield the processors that wait for queues whose consumers do not move."""
    workers = _reporting_workers(snapshot)
    processors = {_key(processor): processor for processor in snapshot.fleet.processors}

    @cache
    def consumer_of(queue: QueueName) -> QueueConsumer | None:
        key = snapshot.model.consumers.get(queue)
        if key is None or key not in processors:
            return None
        return QueueConsumer(
            processor=processors[key],
            socket=snapshot.model.targets[queue],
            workers=workers[key],
            is_stalled=key in stalled,
        )

    for key, processor in processors.items():
        if stall := queue_waits.find_stall(processor, workers[key], consumer_of, now):
            yield key, stall


def _stalled_for(active: Iterable[Alert], now: datetime) -> dict[Key, float]:
    """Return the seconds of the stalls with an alert, so that a new leader continues them."""
    return {
        (alert.network, alert.object): alert.value + (now - alert.at).total_seconds()
        for alert in active
        if alert.rule == NO_PROGRESS
    }


def _count_waiting(processor: Processor, workers: Sequence[Worker], depths: Sequence[Depth]) -> int:
    """Return the messages of a processor whose calls have not started."""
    batch = max((socket.batch.size for socket in processor.spec.sockets if socket.batch), default=1)
    running = batch * sum(worker.busy for worker in workers)
    delivered = sum(depth.unacked for depth in depths)
    return sum(depth.ready for depth in depths) + max(0, delivered - running)


def _reporting_workers(snapshot: Snapshot) -> defaultdict[Key, list[Worker]]:
    """Return the workers of each processor whose reports are up to date."""
    agents = {agent.name for agent in snapshot.fleet.agents if agent.status in REPORTING}
    by_processor: defaultdict[Key, list[Worker]] = defaultdict(list)
    for worker in snapshot.fleet.workers:
        if worker.agent in agents:
            by_processor[worker.network, worker.processor].append(worker)
    return by_processor


def _depths(snapshot: Snapshot) -> defaultdict[Key, list[Depth]]:
    """Return the depths of each processor's queues that are neither empty nor held by a user."""
    by_processor: defaultdict[Key, list[Depth]] = defaultdict(list)
    for queue, depth in snapshot.depths.items():
        if depth.total and queue in snapshot.model.consumers and queue not in snapshot.model.held:
            by_processor[snapshot.model.consumers[queue]].append(depth)
    return by_processor
