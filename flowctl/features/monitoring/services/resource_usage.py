"""The current load of processors: their executors, resources and queues."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from flowctl.model.cluster.fleet import Worker
from flowctl.model.networks.flow import Processor
from flowctl.model.summaries import ProcessorLoad, QueueRates
from flowctl.services.cluster import processors
from flowctl.services.control import Control


def loads(control: Control, found: Iterable[QueueRates]) -> list[ProcessorLoad]:
    """Return the load of each processor, with the rates of its queues from `found`."""
    workers: dict[tuple[str, str], list[Worker]] = defaultdict(list)
    for worker in control.store.fleet.workers():
        workers[worker.network, worker.processor].append(worker)
    queues: dict[tuple[str, str], list[QueueRates]] = defaultdict(list)
    for level in found:
        if level.role in ("socket", "plug"):
            queues[level.network, level.reader].append(level)
    keys = [
        ((processor.network, processor.name), processor)
        for processor in processors.list_processors(control)
    ]
    return [_load(processor, workers[key], queues[key]) for key, processor in keys]


def _load(processor: Processor, workers: list[Worker], queues: list[QueueRates]) -> ProcessorLoad:
    moving = [queue for queue in queues if queue.in_rate is not None and queue.out_rate is not None]
    unknown = any(queue.ready is None for queue in queues)
    return ProcessorLoad(
        processor=processor,
        busy=sum(worker.busy for worker in workers),
        executors=sum(worker.executors for worker in workers),
        cpu_percent=round(sum(worker.cpu_percent for worker in workers), 1),
        memory=sum(worker.memory for worker in workers),
        ready=None if unknown else sum(queue.ready or 0 for queue in queues),
        in_rate=sum(level.in_rate or 0.0 for level in moving) if moving else None,
        out_rate=sum(level.out_rate or 0.0 for level in moving) if moving else None,
    )
