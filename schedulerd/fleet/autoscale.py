"""Autoscaling: measures the load of processors and sets the concurrency of their policy.

A policy computes the needed concurrency from the `Load`, and `autoscale` decides from the history
how far to follow the policy. The queues in `QuietQueues` count as empty while their processor is
idle, or its workers are free and have reported nothing since the last run.
"""

import logging
from collections import defaultdict
from collections.abc import Sequence
from datetime import datetime
from itertools import chain
from math import ceil

from msgspec.structs import replace

from flowctl.broker.base import Depth
from flowctl.errors import Conflict, NotFound
from flowctl.extensions.kinds import POLICY
from flowctl.extensions.scaling import Load
from flowctl.model.addresses import QueueName, socket_name
from flowctl.model.cluster.fleet import Worker
from flowctl.model.networks.flow import Processor
from flowctl.model.networks.limits import RateScope, Scale
from flowctl.model.states import WorkerStatus
from flowctl.planning import socket_state
from flowctl.planning.autoscale import ScalingHistory, autoscale
from flowctl.services.control import Control
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.leader.quiet_queues import QuietQueues, awake, is_free
from schedulerd.fleet.extensions import Extensions, Key

log = logging.getLogger(__name__)

_RATE_HORIZON = 60.0
"""Seconds for which calls may wait for a rate, and still count as a backlog."""


class Autoscaler:
    """Scales all processors with `scale`, in one term."""

    def __init__(
        self,
        control: Control,
        flow_cache: FlowCache,
        quiet: QuietQueues | None = None,
        policies: Extensions | None = None,
    ) -> None:
        self._control = control
        self._flow_cache = flow_cache
        self._quiet = quiet or QuietQueues()
        self._policies = policies or Extensions(POLICY, control.clock)
        self._memory: dict[Key, ScalingHistory] = {}
        self._beats: dict[str, datetime] = {}
        """The last heartbeat of each worker, at the previous run."""
        self.is_needed = False
        """Whether the last run found a processor to scale."""

    def run(self) -> int:
        """Measure and rescale; return the number of changed processors."""
        model = self._flow_cache.fresh()
        scaled = [
            (processor, processor.spec.scale)
            for processor in model.processors
            if processor.spec.scale and socket_state.should_run(processor)
        ]
        self._policies.begin({_key(processor): scale.policy for processor, scale in scaled})
        self.is_needed = bool(scaled)
        if not scaled:
            return 0

        queues: dict[Key, list[QueueName]] = {_key(processor): [] for processor, _ in scaled}
        for name, key in model.consumers.items():
            # More concurrency does not help calls that a user keeps waiting.
            if key in queues and name not in model.held:
                queues[key].append(name)

        workers = self._control.store.fleet.workers()
        active = awake(
            worker
            for worker in workers
            if not is_free(worker) or worker.heartbeat_at != self._beats.get(worker.name)
        )
        self._beats = {worker.name: worker.heartbeat_at for worker in workers}

        quiet = self._quiet.names
        depths = self._control.broker.depth(
            name
            for key, names in queues.items()
            for name in names
            if key in active or name not in quiet
        )
        held = self._control.store.traffic.partitions.backlog([*chain(*queues.values())])
        now = self._control.clock.monotonic()

        workers_of: dict[Key, list[Worker]] = defaultdict(list)
        for worker in workers:
            workers_of[worker.network, worker.processor].append(worker)

        changed = 0
        for processor, scale in scaled:
            served = queues[_key(processor)]
            known = [
                _within_rate(processor, model.targets[name], depths[name])
                for name in served
                if name in depths
            ]
            load = _load(processor, scale, known, workers_of[_key(processor)])
            load = _with_held(load, [held[name] for name in served if name in held])
            changed += self._rescale(processor, scale, _without_rate_limited(processor, load), now)
        return changed

    def _rescale(self, processor: Processor, scale: Scale, load: Load, now: float) -> int:
        key = _key(processor)
        needed = self._policies.call(scale.policy, load)
        if needed is None:
            return 0
        concurrency, self._memory[key] = autoscale(
            scale, load.concurrency, needed, self._memory.get(key), now
        )
        if concurrency == processor.spec.concurrency:
            return 0
        return self._write(processor, concurrency)

    def _write(self, processor: Processor, concurrency: int) -> int:
        flows = self._control.store.flows
        try:
            fresh = flows.processor(processor.name, processor.network)
            spec = replace(fresh.spec, concurrency=concurrency)
            flows.rewrite(fresh.network, fresh.name, spec, receipt=fresh.receipt)
        except (Conflict, NotFound) as error:
            log.info("cannot scale %s: %s", processor.name, error)
            return 0
        log.info(
            "%s: concurrency %d -> %d", processor.name, processor.spec.concurrency, concurrency
        )
        return 1


def _load(
    processor: Processor, scale: Scale, depths: Sequence[Depth], workers: Sequence[Worker]
) -> Load:
    """Return the work in these queues and workers."""
    serving = [worker for worker in workers if worker.status is WorkerStatus.RUNNING]
    return Load(
        network=processor.network,
        processor=processor.name,
        concurrency=processor.spec.concurrency,
        calls_per_executor=processor.spec.calls_per_executor,
        executors=sum(worker.executors for worker in serving),
        waiting=sum(depth.ready for depth in depths),
        received=sum(depth.unacked for depth in depths),
        running=sum(worker.busy for worker in workers),
        cpu_percent=sum((worker.cpu_percent for worker in serving if worker.executors), 0.0),
        min=scale.min,
        max=scale.max,
        queue=scale.queue,
        target=scale.target,
        options=scale.options,
    )


def _with_held(load: Load, ready: list[int]) -> Load:
    """Add the held calls that wait only for an executor.

    Those that wait for their partition keep one worker.
    """
    return replace(load, waiting=max(load.waiting + sum(ready), 1)) if ready else load


def _within_rate(processor: Processor, socket: str, depth: Depth) -> Depth:
    """Return a depth without the messages that a rate keeps for longer than `_RATE_HORIZON`.

    Otherwise they would raise the concurrency whenever another task keeps the executors busy.
    """
    of_socket = (
        spec.rate
        for spec in processor.spec.sockets
        if socket_name(processor.name, spec.name) == socket
    )
    ready = depth.ready
    for rate in filter(None, (processor.spec.rate, *of_socket)):
        if rate.scope is RateScope.PROCESSOR:  # else more workers start more calls
            ready = min(ready, ceil(rate.calls / rate.per * _RATE_HORIZON))
    return replace(depth, ready=ready)


def _without_rate_limited(processor: Processor, load: Load) -> Load:
    """Return a load without calls that wait for the rate limit: concurrency does not help them."""
    are_busy = 0 < load.concurrency <= load.running
    if are_busy or load.waiting <= 1:
        return load
    delays = socket_state.find_obstacles(processor, among=socket_state.DELAYS)
    return replace(load, waiting=1) if delays else load


def _key(processor: Processor) -> Key:
    return processor.network, processor.name
