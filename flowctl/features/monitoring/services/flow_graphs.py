"""Graphs of networks with their current numbers.

Depths come from the broker, throughput from `recent_paces.py`, and trends from the samples of the
scheduler. Numbers without measurements are unknown.

An `InputRate` counts the recent calls of one socket that came over one plug and have one status. A
`Stage` has the measurements of a processor, from which `rules/bottleneck.py` finds the bottleneck
of the network. The `Overlay` has the numbers that are drawn on the graph.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import cached_property, partial
from math import inf

from msgspec import structs

from flowctl.base.text.formatting import plural
from flowctl.broker.base import Depth
from flowctl.errors import BrokerUnavailable, InvalidInput, NotFound
from flowctl.features.monitoring.rules.bottleneck import (
    BUSY,
    Limit,
    PlugRate,
    ProcessorLoad,
    find_limit,
    is_rated,
)
from flowctl.features.monitoring.rules.build import Graph, VertexKind, around, build
from flowctl.features.monitoring.rules.folded_graphs import fold_copies, totals
from flowctl.features.monitoring.rules.live import Overlay, PlugLive, ProcessorLive
from flowctl.features.monitoring.rules.tasks import as_tasks, card_name
from flowctl.model.addresses import (
    QueueName,
    SocketReference,
    address_prefix,
    processor_of,
    queue_prefix,
    socket_name,
)
from flowctl.model.calls.call_queries import InputRate
from flowctl.model.calls.canvas import START, Step, nodes
from flowctl.model.calls.held_calls import HoldReason
from flowctl.model.cluster.fleet import LongCall, Worker
from flowctl.model.cluster.reports import Sample
from flowctl.model.networks.flow import Plug, Processor, Socket, Topology, Track
from flowctl.model.networks.limits import Rate, RateScope
from flowctl.model.networks.naming import nearest
from flowctl.model.states import CallStatus
from flowctl.planning.desired_concurrency import target_concurrency
from flowctl.services.control import Control
lazy from flowctl.features.monitoring.rules import stalls
lazy from flowctl.features.monitoring.services import recent_paces
lazy from flowctl.planning import rates, socket_state
lazy from flowctl.recipe.syntax import expression
lazy from flowctl.services.queues import backlog
lazy from flowctl.services.waits import waits

SPAN = 20.0
"""The time range of rates in seconds; shorter for a flow that has just started."""
_DOMINANT = 0.25
"""The part of the work of a bottleneck from which its busiest task counts as the cause."""
UNCHANGED = timedelta(seconds=90)
"""Maximum age of a sample.

The scheduler repeats unchanged ones every minute, or later under load.
"""


@dataclass(frozen=True)
class GraphSelection:
    """The part of a network to draw, and its level of detail."""

    grain: VertexKind = VertexKind.PROCESSOR
    rows: bool = False
    focus: str = ""
    hops: int = 1
    as_tasks: bool = False
    """Whether sockets are drawn as the tasks of an application."""


def graph(topology: Topology, selection: GraphSelection) -> Graph:
    """Return the graph of a network, or of the surroundings of one vertex.

    A network that is used as a processor is one vertex.

    Raises:
        NotFound: there is no such vertex.
    """
    topology = fold_copies(topology)
    whole = build(topology, selection.grain, rows=selection.rows, calls=_called_sockets(topology))
    if selection.as_tasks:
        whole = as_tasks(whole, topology)
    if not selection.focus:
        return whole
    if selection.hops < 0:
        raise InvalidInput("the number of hops must be 0 or more")
    names = [vertex.name for vertex in whole.vertices]
    near = [v.name for v in whole.vertices if selection.focus in (v.name, v.processor, v.title)]
    if not near:
        raise NotFound(selection.grain, selection.focus, near=nearest(selection.focus, names))
    return around(whole, near, selection.hops)


def with_sends(control: Control, topology: Topology) -> Topology:
    """Return a network with the sends between its sockets that the scheduler has learned."""
    canvases = {processor.name for processor in topology.processors if processor.spec.canvas}
    names = {s.id: s.name for s in topology.sockets if s.processor not in canvases}

    def read(*, is_catch: bool) -> tuple[tuple[str, str], ...]:
        pairs = control.store.learned_sends.read(is_catch=is_catch)
        return tuple(sorted((names[a], names[b]) for a, b in pairs if a in names and b in names))

    return structs.replace(topology, sends=read(is_catch=False), catches=read(is_catch=True))


def gathering_sockets(topology: Topology) -> set[str]:
    """Return the sockets that gather values, and join none."""
    plugs = [plug.spec for plug in topology.plugs]
    joining = {plug.target for plug in plugs if plug.argument and not plug.gather}
    return {plug.target for plug in plugs if plug.gather and plug.target not in joining}


def _called_sockets(topology: Topology) -> dict[str, list[str]]:
    """Return the sockets that each canvas of a network calls, by its first socket."""
    prefix = address_prefix(topology.network.name)
    return {
        socket_name(processor.name, START): [
            node.socket.removeprefix(prefix)
            for _, node in nodes(expression.read(processor.spec.canvas))
            if isinstance(node, Step)
        ]
        for processor in topology.processors
        if processor.spec.canvas
    }


@dataclass(frozen=True)
class Reading:
    """The numbers of a network at one moment."""

    overlay: Overlay
    limit: Limit | None
    broker: bool
    """Whether the broker responded; otherwise depths are unknown."""
    sockets: Mapping[str, PlugLive]
    """The numbers of the queues of direct calls, by socket."""


def measure(control: Control, topology: Topology) -> Reading:
    """Return the current numbers."""
    return read_meter(control, topology, earlier_depths(control, topology.network.name)).read()


def earlier_depths(control: Control, network: str) -> dict[str, tuple[datetime, float]]:
    """Return the depths from which the growth of queues is measured, with their times."""
    since = control.clock.now() - timedelta(seconds=SPAN)
    return depths_at(queue_samples(control, network, since), since)


def read_meter(
    control: Control,
    topology: Topology,
    before: Mapping[str, tuple[datetime, float]],
    queues: Sequence[QueueName] = (),
) -> FlowMeter:
    """Read the data for the current numbers, with the depths of further `queues`."""
    name = topology.network.name
    now = control.clock.now()
    depths = _depths(control, topology, queues)
    return FlowMeter(
        topology=topology,
        paces=recent_paces.read(control, topology, now, timedelta(seconds=SPAN)),
        depths=depths,
        before=before,
        workers=control.store.fleet.workers(network=name),
        now=now,
        held=_held_calls(control, topology, depths or {}),
    )


def _held_calls(
    control: Control, topology: Topology, depths: Mapping[QueueName, Depth]
) -> Counter[tuple[str, str]]:
    """Count the held calls by socket and reason."""
    with_held = {queue for queue, depth in depths.items() if depth.held}
    targets = {plug.spec.target for plug in topology.plugs if plug.queue in with_held}
    sockets = [s for s in topology.sockets if s.queue in with_held or s.name in targets]
    socket_waits = waits.of_sockets(control, sockets, (), groups=0) if sockets else []
    return Counter({(wait.socket, wait.reason): wait.count for wait in socket_waits})


def _depths(
    control: Control, topology: Topology, more: Sequence[QueueName]
) -> Mapping[QueueName, Depth] | None:
    names: list[QueueName] = [socket.queue for socket in topology.sockets]
    names += [*(plug.queue for plug in topology.plugs), *more]
    try:
        depths = backlog.due_depths(control, names)
    except BrokerUnavailable:
        return None
    return {name: depths.get(name, Depth()) for name in names}


Recorded = Mapping[str, Mapping[str, Sequence[Sample]]]
"""The samples of each object by metric, the oldest first."""


def queue_samples(
    control: Control, network: str, since: datetime, until: datetime | None = None
) -> Recorded:
    """Return the recorded depths of the queues of a network from a moment on.

    A value that stays the same is sampled only once in `UNCHANGED`, so earlier samples are
    included.
    """
    recorded: dict[str, dict[str, list[Sample]]] = {}
    for metric in ("ready", "unacked", "held"):
        for sample in control.store.scheduling.samples(
            "queue", "", metric, since - UNCHANGED, until
        ):
            if sample.object.startswith(queue_prefix(network)):
                recorded.setdefault(sample.object, {}).setdefault(metric, []).append(sample)
    return recorded


def depths_at(recorded: Recorded, moment: datetime) -> dict[str, tuple[datetime, float]]:
    """Return the depth of each queue at a moment, or at its first sample after it."""
    return {queue: _depth_at(moment, list(parts.values())) for queue, parts in recorded.items()}


def _depth_at(since: datetime, series: Sequence[Sequence[Sample]]) -> tuple[datetime, float]:
    """Return the sum of several series at the first moment since `since` at which all are known."""
    at = max(since, *(samples[0].at for samples in series))
    return at, sum(
        [sample.value for sample in samples if sample.at <= at][-1] for samples in series
    )


@dataclass(frozen=True)
class FlowMeter:
    """The data that was read, and numbers derived from it."""

    topology: Topology
    paces: Sequence[InputRate]
    depths: Mapping[QueueName, Depth] | None
    """The queues whose depth is known; None if the broker did not respond."""
    before: Mapping[str, tuple[datetime, float]]
    """An earlier depth of each queue with its time, from which its growth follows."""
    workers: Sequence[Worker]
    now: datetime
    has_calls: bool = True
    """Whether calls of this time are still recorded."""
    held: Counter[tuple[str, str]] = field(default_factory=Counter)
    """The held calls by socket and `HoldReason`."""

    def read(self) -> Reading:
        """Return the overlay and the bottleneck."""
        plugs = {plug.name: self._plug(plug) for plug in self.topology.plugs}
        stages = [self._stage(processor) for processor in self.topology.processors]
        limit = find_limit(stages, self._flows(plugs))
        limit = self._with_cause(limit) if limit else None

        processors = {
            stage.name: self._processor(processor, stage, limit)
            for processor, stage in zip(self.topology.processors, stages, strict=True)
        }
        processors |= totals(self.topology, processors)

        tasks: dict[str, ProcessorLive] = {
            socket.name: self._task(socket, processors[socket.processor], limit)
            for socket in self.topology.sockets
        }
        overlay = Overlay(plugs=plugs, processors=processors, sockets=tasks)
        sockets: dict[str, PlugLive] = {
            socket.name: self._socket(socket) for socket in self.topology.sockets
        }

        return Reading(overlay, limit, self.depths is not None, sockets)

    def _plug(self, plug: Plug) -> PlugLive:
        counted = self._is_counted(plug.spec.target)
        leaving = self._rate(self._came.get(plug.name, ())) if counted else None
        return self._live(plug.queue, plug.spec.target, leaving, plug.spec.queue.max_length)

    def _socket(self, socket: Socket) -> PlugLive:
        counted = self._is_counted(socket.name)
        leaving = self._rate(self._direct.get(socket.name, ())) if counted else None
        return self._live(socket.queue, socket.name, leaving, socket.spec.queue.max_length)

    def _live(
        self, queue: QueueName, socket: SocketReference, leaving: float | None, limit: int
    ) -> PlugLive:
        depth = self.depth(queue)
        change = self._change(queue)
        counts = self._counts(queue)
        taken = counts.unacked
        # Calls that have started since the last sample are no backlog.
        growth = change if counts.waiting else min(0.0, change)

        return PlugLive(
            depth=depth,
            in_rate=None if leaving is None else rates.arrival_rate(leaving, change),
            out_rate=leaving,
            trend=rates.trend(leaving or 0.0, growth),
            limit=limit,
            in_progress=min(taken, self._concurrency.get(processor_of(socket), taken)),
            waiting=counts.waiting,
            held=counts.held,
        )

    @cached_property
    def _span(self) -> float:
        """Return the measured time in seconds, without the time before the first call."""
        # `first` is the end of the first call; the mean duration before it gives its start.
        begun = [pace.first - timedelta(seconds=pace.seconds / pace.calls) for pace in self.paces]
        seconds = (self.now - min(begun)).total_seconds() if begun else SPAN
        return min(SPAN, max(1.0, seconds))

    def _is_counted(self, socket: SocketReference) -> bool:
        """Return whether every call of a socket is recorded."""
        return self.has_calls and processor_of(socket) in self._tracked

    @cached_property
    def _tracked(self) -> frozenset[str]:
        return frozenset(p.name for p in self.topology.processors if p.spec.track is Track.ALL)

    # By what they are about, so that a network of a thousand processors is read in one pass.

    @cached_property
    def _ran(self) -> dict[str, list[InputRate]]:
        """The calls of each processor."""
        return group_by(self.paces, lambda pace: processor_of(pace.socket))

    @cached_property
    def _ended(self) -> dict[str, list[InputRate]]:
        """The calls of each socket whose function has run."""
        ran = [
            pace for pace in self.paces if pace.status in (CallStatus.FINISHED, CallStatus.FAILED)
        ]
        return group_by(ran, lambda pace: pace.socket)

    @cached_property
    def _concurrency(self) -> dict[str, int]:
        return {
            processor.name: processor.running_concurrency for processor in self.topology.processors
        }

    @cached_property
    def _came(self) -> dict[str, list[InputRate]]:
        """The calls that came over each plug."""
        return group_by(self.paces, lambda pace: pace.plug)

    @cached_property
    def _direct(self) -> dict[str, list[InputRate]]:
        """The calls that came over no plug of this network, by socket."""
        plug_names = {plug.name for plug in self.topology.plugs}
        sent = [pace for pace in self.paces if pace.plug not in plug_names]
        return group_by(sent, lambda pace: pace.socket)

    @cached_property
    def _entries(self) -> dict[str, list[Socket]]:
        return group_by(self.topology.sockets, lambda socket: socket.processor)

    @cached_property
    def _inbound(self) -> dict[str, list[Plug]]:
        return group_by(self.topology.plugs, lambda plug: processor_of(plug.spec.target))

    @cached_property
    def gathers(self) -> set[str]:
        """The sockets that gather values."""
        return gathering_sockets(self.topology)

    @cached_property
    def _serving(self) -> dict[str, list[Worker]]:
        return group_by(self.workers, lambda worker: worker.processor)

    def _rate(self, paces: Sequence[InputRate]) -> float:
        return rates.departure_rate(paces, self._span)

    def depth(self, queue: QueueName) -> int | None:
        """Return the messages in a queue; None if that is unknown."""
        depth = self.depths.get(queue) if self.depths else None
        return depth.ready + depth.unacked if depth else None

    def _counts(self, queue: QueueName) -> Depth:
        return (self.depths or {}).get(queue, Depth())

    def _change(self, queue: QueueName) -> float:
        """Return the growth of a queue per second; 0 if unknown."""
        depth = self.depth(queue)
        at, earlier = self.before.get(queue, (self.now, 0.0))
        seconds = (self.now - at).total_seconds()
        if depth is None:
            return 0.0
        return rates.growth_rate(earlier, depth + self._counts(queue).held, seconds)

    @cached_property
    def _held_sockets(self) -> set[str]:
        """The sockets that a user holds back apart from their processors."""
        processors = self.topology.processors
        return {name for processor in processors for name in socket_state.held_sockets(processor)}

    def _stage(self, processor: Processor) -> ProcessorLoad:
        name = processor.name
        held = self._held_sockets  # no concurrency would shorten their queues
        entries = [socket for socket in self._entries.get(name, ()) if socket.name not in held]
        carried = [plug for plug in self._inbound.get(name, ()) if plug.spec.target not in held]
        sent = [pace for socket in entries for pace in self._direct.get(socket.name, ())]
        direct = sum(self._change(socket.queue) for socket in entries)
        queues = [*(socket.queue for socket in entries), *(plug.queue for plug in carried)]
        in_turn = sum(self.held[socket.name, HoldReason.FAIR] for socket in entries)

        return ProcessorLoad(
            name=name,
            concurrency=processor.running_concurrency,
            utilisation=self._utilisation(processor),
            done=self._rate(self._ran.get(name, ())),
            direct=rates.arrival_rate(self._rate(sent), direct),
            depth=in_turn + sum(self.depth(queue) or 0 for queue in queues),
            taken=sum(self._counts(queue).unacked for queue in queues),
            in_turn=in_turn,
            limited=sum(self.held[socket.name, HoldReason.LIMIT] for socket in entries),
            serves=socket_state.should_run(processor),
            rate=self._allowed_rate(processor),
            is_shared=processor.spec.calls_per_executor > 1,
            has_changed=0 <= (self.now - processor.updated_at).total_seconds() < SPAN,
        )

    def _allowed_rate(self, processor: Processor) -> float:
        """Return the calls a second that rates allow the processor's backlog; 0 for no limit."""
        per_second = partial(self._per_second, processor.name)
        sockets = self._entries.get(processor.name, ())
        backlogged = [socket for socket in sockets if self._queued[socket.name]] or sockets
        of_sockets = sum(per_second(socket.spec.rate) for socket in backlogged) or inf
        allowed = min(per_second(processor.spec.rate), of_sockets)
        return allowed if allowed < inf else 0.0

    def _per_second(self, processor: str, rate: Rate | None) -> float:
        """Return the calls a second that a rate allows all workers of a processor."""
        if rate is None:
            return inf
        workers = len(self._serving.get(processor, ())) or 1
        return rate.calls / rate.per * (workers if rate.scope is RateScope.WORKER else 1)

    def _utilisation(self, processor: Processor) -> float | None:
        """Return the utilisation of a processor, from its calls' durations or its workers."""
        ran = self._ran.get(processor.name, ())
        if not processor.running_concurrency or sum(pace.calls for pace in ran) < 10:
            return self._busy_share(processor)
        spent = sum(pace.seconds for pace in ran)
        share = min(1.0, spent / (self._span * processor.running_concurrency))
        # Calls that hang have no duration yet.
        if any(socket.name in self._long_calls for socket in self._entries.get(processor.name, ())):
            return max(share, self._busy_share(processor) or 0.0)
        return share

    def _busy_share(self, processor: Processor) -> float | None:
        """Return the part of a processor's concurrency that its workers report as busy."""
        workers = self._serving.get(processor.name, ())
        is_shared = processor.spec.calls_per_executor > 1
        capacity = (
            processor.running_concurrency
            if is_shared
            else sum(worker.executors for worker in workers)
        )
        # Executors that are being replaced finish their calls, and are busy but not counted.
        return min(1.0, sum(worker.busy for worker in workers) / capacity) if capacity else None

    def _flows(self, plugs: Mapping[str, PlugLive]) -> list[PlugRate]:
        return [
            PlugRate(
                source=processor_of(plug.spec.source),
                target=processor_of(plug.spec.target),
                rate=plugs[plug.name].in_rate or 0.0,
            )
            for plug in self.topology.plugs
            if plug.spec.target not in self._held_sockets
        ]

    def _processor(
        self, processor: Processor, stage: ProcessorLoad, limit: Limit | None
    ) -> ProcessorLive:
        obstacle = socket_state.main_obstacle(processor, among=socket_state.BLOCKS)
        hold = socket_state.main_obstacle(processor, among=socket_state.BESIDE_STATUS)

        numbers = ProcessorLive(
            desired=target_concurrency(processor),
            running=processor.running_concurrency,
            utilisation=stage.utilisation,
            status=str(processor.status),
            limiting=limit.reason if limit and limit.processor == processor.name else "",
            lock=processor.lock.sentence if processor.lock else "",
            finding=obstacle.finding.text if obstacle else "",
            closed=bool(processor.closed),
            hold_labels=hold.traits.labels if hold else (),
            paused_sockets=len(socket_state.held_sockets(processor)),
            rate_limit=stage.rate,
            is_rate_limited=is_rated(stage) and stage.serves,
        )
        return self._with_calls(numbers, self._entries.get(processor.name, ()))

    @cached_property
    def _long_calls(self) -> dict[str, list[LongCall]]:
        return group_by(stalls.long_calls(self.workers), lambda call: call.socket)

    @cached_property
    def _spent(self) -> defaultdict[str, float]:
        """The seconds for which executors were busy, by socket and by processor."""
        times = [(pace.socket, pace.seconds) for paces in self._ended.values() for pace in paces]
        times += [
            (call.socket, min(self._span, max(0.0, (self.now - call.since).total_seconds())))
            for calls in self._long_calls.values()
            for call in calls
        ]
        spent: defaultdict[str, float] = defaultdict(float)
        for socket, seconds in times:
            spent[socket] += seconds
            spent[processor_of(socket)] += seconds
        return spent

    @cached_property
    def _queued(self) -> Counter[str]:
        """The messages in the queues of each socket, and its calls that wait for a turn."""
        queued: Counter[str] = Counter(
            {socket.name: self.depth(socket.queue) or 0 for socket in self.topology.sockets}
        )
        for plug in self.topology.plugs:
            queued[plug.spec.target] += self.depth(plug.queue) or 0
        for socket in self.topology.sockets:
            queued[socket.name] += self.held[socket.name, HoldReason.FAIR]
        return queued

    def _with_cause(self, limit: Limit) -> Limit:
        """Name the task that takes the time of a bottleneck, or else the one whose calls wait."""
        sockets = [socket.name for socket in self._entries.get(limit.processor, ())]
        if len(sockets) < 2:
            return structs.replace(limit, socket="".join(sockets))

        if limit.is_limited:
            worst = max(sockets, key=lambda name: self.held[name, HoldReason.LIMIT])
            calls = plural(self.held[worst, HoldReason.LIMIT], "call")
            reason = f"the limit of {card_name(self.topology, worst)} holds {calls}"
            return structs.replace(limit, socket=worst, reason=reason)

        is_busy = self._spent[limit.processor] and not (limit.stuck or limit.rated or limit.idle)
        work: Mapping[str, float] = self._spent if is_busy else self._queued
        worst = max(sockets, key=lambda name: work[name])
        others = [work[name] for name in sockets if name != worst]
        if work[worst] <= max(_DOMINANT * (work[worst] + sum(others)), *others):
            return limit

        cause = "takes the most time" if is_busy else "has the most messages"
        reason = f"{limit.reason}; {card_name(self.topology, worst)} {cause}"
        return structs.replace(limit, socket=worst, reason=reason)

    def _task(self, socket: Socket, processor: ProcessorLive, limit: Limit | None) -> ProcessorLive:
        """Return the numbers of a socket: its processor's state, its own figures and verdict."""
        own_rate = self._per_second(socket.processor, socket.spec.rate)
        has_free_executors = bool(processor.running) and (processor.utilisation or 0.0) < BUSY
        is_rate_limited = processor.is_rate_limited or (own_rate < inf and has_free_executors)

        numbers = structs.replace(
            processor,
            is_task=True,
            has_long_call=socket.name in self._long_calls,
            utilisation=self._share(socket, processor),
            limiting=limit.reason if limit and limit.socket == socket.name else "",
            rate_limit=own_rate if own_rate < inf else processor.rate_limit,
            is_rate_limited=is_rate_limited and self._queued[socket.name] > 0,
        )
        return self._with_calls(numbers, [socket])

    def _share(self, socket: Socket, processor: ProcessorLive) -> float | None:
        """Return the part of the time of a processor's executors that one of its sockets takes."""
        if len(self._entries[socket.processor]) == 1 or processor.utilisation is None:
            return processor.utilisation
        spent = self._spent[socket.name]
        whole = self._spent[socket.processor]
        if not spent:
            return 0.0 if self._is_counted(socket.name) else None
        share = spent / max(whole, self._span * (processor.running or 0))
        if socket.name in self._long_calls:  # workers report only one of them for each socket
            return max(share, processor.utilisation * spent / whole)
        return share

    def _with_calls(self, numbers: ProcessorLive, sockets: Sequence[Socket]) -> ProcessorLive:
        """Return numbers with the rate, duration and failures of the calls of some sockets."""
        ran = [pace for socket in sockets for pace in self._ended.get(socket.name, ())]
        calls = sum(pace.calls for pace in ran)
        is_counted = any(self._is_counted(socket.name) for socket in sockets)
        return structs.replace(
            numbers,
            rate=self._rate(ran) if is_counted else None,
            seconds=sum(pace.seconds for pace in ran) / calls if calls else None,
            failures=sum(pace.calls for pace in ran if pace.status is CallStatus.FAILED),
        )


def group_by[T, K: Hashable](things: Iterable[T], key: Callable[[T], K]) -> dict[K, list[T]]:
    """Return things grouped by their keys."""
    groups: dict[K, list[T]] = {}
    for thing in things:
        groups.setdefault(key(thing), []).append(thing)
    return groups
