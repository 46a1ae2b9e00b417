"""What the plan of a Celery application says and keeps, beyond the result of its import. Pure."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import Any

from flowctl.base.text.formatting import first_of
from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.portable.celery.names import BEAT_PROCESSOR, OTHER_TASKS, name_of
from flowctl.services.sources.probes import Description


def task_warnings(description: Description, spec: NetworkSpec) -> Iterator[str]:
    """Yield what changes for all tasks, as far as their sockets do not prevent it."""
    sockets = [socket for processor in spec.processors for socket in processor.sockets]
    once = {socket.task for socket in sockets if socket.at_most_once}

    if repeated := [task for task in description.unrepeated_tasks if task not in once]:
        yield (
            f"unlike in Celery, a task runs again after a crash ({first_of(repeated)}): "
            "set at_most_once=True where that does harm, and acks_late=True elsewhere"
        )


def cost_of_processors(description: Description, memory: int) -> list[str]:
    """Return a note if an application has a processor for each of several queues.

    `memory` is what one of its processes needs, in bytes.
    """
    count = len(description.processors.keys() - {BEAT_PROCESSOR})
    if description.workers or count < 2:
        return []
    note = (
        f"{count} queues are {count} processors, and each busy one imports the application "
        f"({memory >> 20} MiB): to share one, give --celery the worker's command line"
    )
    return [note]


def added_queues(
    description: Description, applied: Sequence[ProcessorSpec]
) -> dict[str, dict[str, Any]]:
    """Return processors for the applied queues that only a recipe or `-Q` can have named.

    No task is routed to such a queue, but senders may use it. A new `-Q` replaces them.
    """
    known = {
        name_of(keys.get("celery_queue", name))
        for name, processor in description.processors.items()
        for keys in processor["sockets"].values()
    }

    tasks_by_queue = defaultdict(set)
    for processor in (processor for processor in applied if processor.source.celery):
        is_shared = any(socket.celery_queue for socket in processor.sockets)
        for socket in processor.sockets:
            is_in_every_queue = socket.at_most_once or socket.hide_input or socket.rate
            if socket.task != OTHER_TASKS and is_in_every_queue:
                continue
            if socket.celery_queue or not is_shared:
                tasks_by_queue[name_of(socket.celery_queue or processor.name)].add(socket.task)

    return {
        queue: {"sockets": {OTHER_TASKS: {"task": OTHER_TASKS}}}
        for queue, tasks in tasks_by_queue.items()
        if tasks == {OTHER_TASKS} and queue not in known and not description.lists_queues
    }


def kept_queues(queues: Collection[str]) -> list[str]:
    """Return a note for each result of `added_queues`."""
    return [
        f"the queue {queue} stays, although the code does not name it; "
        f"to remove it: flowctl delete processor {queue}"
        for queue in queues
    ]
