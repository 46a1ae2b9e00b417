"""Autoscaling: measures the backlog of processors and sets their concurrency."""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Iterable, Mapping
from itertools import chain

import msgspec

from flowctl.broker.base import Depth
from flowctl.errors import Conflict, NotFound
from flowctl.model.cluster.fleet import Worker
from flowctl.model.networks.flow import Processor
from flowctl.planning.autoscale import Demand, ScalingHistory, autoscale
from flowctl.planning.health import should_run
from flowctl.services.control import Control
from schedulerd.flow_cache import FlowCache
from schedulerd.queues.quiet_queues import QuietQueues, awake

log = logging.getLogger(__name__)

Key = tuple[str, str]


class Autoscaler:
    """Scales all processors with `scale`, in one term."""

    def __init__(
        self, control: Control, flow_cache: FlowCache, quiet: QuietQueues | None = None
    ) -> None:
        self._control = control
        self._flow_cache = flow_cache
        self._quiet = quiet or QuietQueues()
        self._memory: dict[Key, ScalingHistory] = {}

    def run(self) -> int:
        """Measure and rescale; return the number of changed processors."""
        model = self._flow_cache.fresh()
        scaled = [found for found in model.processors if found.spec.scale and should_run(found)]
        if not scaled:
            return 0
        queues: dict[Key, list[str]] = {_key(processor): [] for processor in scaled}
        for name, key in model.consumers.items():
            if key in queues:
                queues[key].append(name)
        workers = self._control.store.fleet.workers()
        busy, active, quiet = _busy(workers), awake(workers), self._quiet.names
        depths = self._control.broker.depth(
            name
            for key, names in queues.items()
            for name in names
            if key in active or name not in quiet
        )
        held = self._control.store.traffic.partitions.backlog([*chain(*queues.values())])
        now = self._control.clock.monotonic()
        changed = 0
        for processor in scaled:
            # A higher concurrency does not open a gate that the user closed.
            served = [] if processor.closed else queues[_key(processor)]
            demand = demand_of(served, depths, busy[_key(processor)])
            demand = _with_held(demand, [held[name] for name in served if name in held])
            changed += self._rescale(processor, _without_rate_limited(processor, demand), now)
        return changed

    def _rescale(self, processor: Processor, demand: Demand, now: float) -> int:
        key, scale = _key(processor), processor.spec.scale
        if scale is None:
            return 0
        memory = self._memory.get(key)
        demand = msgspec.structs.replace(
            demand, calls_per_executor=processor.spec.calls_per_executor
        )
        concurrency, self._memory[key] = autoscale(
            scale, processor.spec.concurrency, demand, memory, now
        )
        if concurrency == processor.spec.concurrency:
            return 0
        return self._write(processor, concurrency)

    def _write(self, processor: Processor, concurrency: int) -> int:
        flows = self._control.store.flows
        try:
            fresh = flows.processor(processor.name, processor.network)
            spec = msgspec.structs.replace(fresh.spec, concurrency=concurrency)
            flows.rewrite(fresh.network, fresh.name, spec, receipt=fresh.receipt)
        except (Conflict, NotFound) as error:
            log.info("cannot scale %s: %s", processor.name, error)
            return 0
        log.info(
            "%s: concurrency %d -> %d", processor.name, processor.spec.concurrency, concurrency
        )
        return 1


def demand_of(queues: Iterable[str], depths: Mapping[str, Depth], busy: int) -> Demand:
    """Return the waiting and running calls of these queues."""
    held = [depths[name] for name in queues if name in depths]
    return Demand(
        ready=sum(depth.ready for depth in held),
        unacked=sum(depth.unacked for depth in held),
        busy=busy,
    )


def _with_held(demand: Demand, ready: list[int]) -> Demand:
    """Add the held calls that wait only for an executor; those that wait for their partition keep one worker."""
    return (
        msgspec.structs.replace(demand, ready=max(demand.ready + sum(ready), 1))
        if ready
        else demand
    )


def _without_rate_limited(processor: Processor, demand: Demand) -> Demand:
    """Return a demand without calls that wait for the rate limit: concurrency does not help them."""
    are_busy = 0 < processor.spec.concurrency <= demand.busy
    has_rate = processor.spec.rate or any(socket.rate for socket in processor.spec.sockets)
    if not has_rate or are_busy:
        return demand
    return msgspec.structs.replace(demand, ready=min(demand.ready, 1))


def _busy(workers: Iterable[Worker]) -> dict[Key, int]:
    busy: dict[Key, int] = defaultdict(int)
    for worker in workers:
        busy[worker.network, worker.processor] += worker.busy
    return busy


def _key(processor: Processor) -> Key:
    return processor.network, processor.name
