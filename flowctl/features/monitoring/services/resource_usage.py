"""The current load of processors: their executors, resources and queues."""

from collections import defaultdict
from collections.abc import Iterable

from flowctl.model.cluster.fleet import Worker
from flowctl.model.networks.flow import Processor
from flowctl.model.summaries import ProcessorLoad, QueueRates, count_backlog
from flowctl.services.control import Control
lazy from flowctl.services.cluster import processors


def loads(control: Control, rates: Iterable[QueueRates]) -> list[ProcessorLoad]:
    """Return the load of each processor, with the rates of its queues from `rates`."""
    workers: dict[tuple[str, str], list[Worker]] = defaultdict(list)
    for worker in control.store.fleet.workers():
        workers[worker.network, worker.processor].append(worker)
    queues: dict[tuple[str, str], list[QueueRates]] = defaultdict(list)
    for queue in rates:
        if queue.role in ("socket", "plug"):
            queues[queue.network, queue.reader].append(queue)
    processor_loads = []
    for processor in processors.list_processors(control):
        key = processor.network, processor.name
        processor_loads.append(_load_of(processor, workers[key], queues[key]))
    return processor_loads


def _load_of(
    processor: Processor, workers: list[Worker], queues: list[QueueRates]
) -> ProcessorLoad:
    measured = [
        queue for queue in queues if queue.in_rate is not None and queue.out_rate is not None
    ]
    has_unknown_length = any(queue.ready is None for queue in queues)

    return ProcessorLoad(
        processor=processor,
        busy=sum(worker.busy for worker in workers),
        executors=sum(worker.executors for worker in workers),
        cpu_percent=round(sum(worker.cpu_percent for worker in workers), 1),
        memory=sum(worker.memory for worker in workers),
        ready=None if has_unknown_length else sum(queue.ready or 0 for queue in queues),
        waiting=None if has_unknown_length else count_backlog(queues),
        in_rate=sum(queue.in_rate or 0.0 for queue in measured) if measured else None,
        out_rate=sum(queue.out_rate or 0.0 for queue in measured) if measured else None,
    )
