"""Finds the open runs whose compositions or canvases still need a socket that a change removes."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence, Set
from contextlib import suppress
from functools import cache

from flowctl.base.text.formatting import first_of, plural
from flowctl.errors import StateDenied
from flowctl.model.addresses import QueueName, socket_of
from flowctl.model.calls.call_events import BY_USER
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import Canvas, Step, nodes
from flowctl.model.calls.messages import DEADLINE, REJECTED
from flowctl.model.states import CallStatus
from flowctl.services.control import Control


def runs_by_queue(control: Control, queues: Sequence[QueueName]) -> dict[QueueName, list[str]]:
    """Return the runs that still need each of these queues.

    A run needs a queue for a step, or for the outcome of its canvas.
    """
    if not queues:
        return {}
    by_queue = defaultdict[QueueName, set[str]](set)
    with suppress(StateDenied):
        present = cache(control.store.renaming.history().present)
        for canvases in _canvases_naming(control, set(queues), present):
            steps = control.store.traffic.canvases.steps(canvases)
            for canvas in canvases:
                needed = {canvas.exit, *(step.queue for step in steps[canvas.id])}
                for queue in set(map(present, needed)).intersection(queues):
                    by_queue[queue].add(canvas.run_id)
    return {queue: sorted(runs) for queue, runs in sorted(by_queue.items())}


def sentence(queue: QueueName, runs: Sequence[str]) -> str:
    """Return which runs need the socket with this queue."""
    verb = "needs" if len(runs) == 1 else "need"
    return (
        f"{plural(len(runs), 'open run')} still {verb} {socket_of(queue)}"
        f" for a composition: {first_of([run[:12] for run in runs])}"
    )


def _canvases_naming(
    control: Control, queues: Set[QueueName], present: Callable[[QueueName], QueueName]
) -> Iterator[list[Canvas]]:
    """Yield in pages the canvases that may continue, and that have one of these queues anywhere."""
    traffic = control.store.traffic
    after = ""
    while page := traffic.canvases.page(after):
        after = page[-1].id
        named = [
            canvas for canvas in page if not queues.isdisjoint(map(present, queues_of(canvas)))
        ]
        yield continuing(control, named)


def continuing(control: Control, canvases: Sequence[Canvas]) -> list[Canvas]:
    """Return those of the canvases whose steps may still run."""
    by_id = {canvas.id: canvas for canvas in canvases}
    roots = [root for root in control.store.traffic.calls.find(list(by_id)) if _awaits_steps(root)]
    open_ids = control.store.traffic.open_runs.among({root.run_id for root in roots})
    return [by_id[root.id] for root in roots if root.run_id in open_ids]


def queues_of(canvas: Canvas) -> set[QueueName]:
    """Return the queues of all steps of a canvas, and that of its exit."""
    steps = (node for _, node in nodes(canvas.program) if isinstance(node, Step))
    return {canvas.exit, *map(canvas.queue_of, steps)}


def _awaits_steps(root: Call) -> bool:
    """Return whether a canvas waits, or has failed without a deadline or a decision."""
    if root.status is CallStatus.FAILED and root.failure:
        return root.failure.reason not in (REJECTED, BY_USER.type, DEADLINE)
    return root.status is CallStatus.WAITING
