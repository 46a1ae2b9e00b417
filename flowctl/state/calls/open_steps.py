"""The steps that a canvas still needs, derived from its tree and its stored progress. Pure.

A step has no record before a worker takes it, so only its position tells that it is queued.
"""

from collections.abc import Iterator, Mapping, Set
from dataclasses import dataclass

from flowctl.model.addresses import QueueName, SocketName, has_short_name
from flowctl.model.calls.canvas import (
    BODY,
    HANDLER,
    START,
    Canvas,
    Deadline,
    Funnel,
    Guard,
    Node,
    Pipeline,
    Step,
    children,
    node_id,
    nodes,
    result_id,
)
from flowctl.model.calls.pointers import Path
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.planning.canvas import at


@dataclass(frozen=True, slots=True)
class OpenStep:
    """A step without a result."""

    queue: QueueName
    """That of its socket, under the name that it had when the canvas started."""
    step: Step
    path: Path | None = None
    """Its position, if its message was sent; None while it awaits an earlier step or a retry."""


@dataclass(frozen=True, slots=True)
class Progress:
    """What is stored of a canvas that has not ended."""

    canvas: Canvas
    patterns: Mapping[Path, tuple[int, int]]
    """For each started pattern: the length of its list, and how many values have arrived."""
    arrived: Set[Path]
    """The branches whose values are in incomplete lists."""
    failed: Set[Path]

    def deciding_calls(self) -> Iterator[CallId]:
        """Yield the calls whose statuses `open_steps` needs."""
        for path in self.patterns:
            node = at(self.canvas.program, path)
            if not isinstance(node, Pipeline):
                continue
            for index in range(len(node.steps)):
                step = node_id(self.canvas.id, (*path, index))
                yield from (step, result_id(step))


def open_steps(progress: Progress, statuses: Mapping[CallId, CallStatus]) -> Iterator[OpenStep]:
    """Yield the steps that are sent and have no result, and those that follow them."""
    canvas = progress.canvas
    waiting: list[tuple[Path, Node]] = [((), canvas.program)]
    while waiting:
        path, node = waiting.pop()
        if isinstance(node, Step):
            yield OpenStep(canvas.queue_of(node), node, None if path in progress.failed else path)
            continue
        started, later = _open_children(progress, statuses, path, node)
        waiting += [((*path, index), at(node, (index,))) for index in reversed(started)]
        for _, inner in (descendant for child in later for descendant in nodes(child)):
            if isinstance(inner, Step):
                yield OpenStep(canvas.queue_of(inner), inner)


def _open_children(
    progress: Progress, statuses: Mapping[CallId, CallStatus], path: Path, node: Node
) -> tuple[list[int], tuple[Node, ...]]:
    """Return the indexes of started, unfinished children, and the children that start later."""
    if path not in progress.patterns or path in progress.failed:
        return [], children(node)
    if isinstance(node, Pipeline):
        index = _position(progress, statuses, path, node)
        return [index] if index < len(node.steps) else [], node.steps[index + 1 :]
    total, arrived = progress.patterns[path]
    if isinstance(node, Guard | Deadline):
        return ([HANDLER], ()) if arrived else ([BODY], children(node)[HANDLER:])
    if arrived >= total:
        return [len(node.branches)] if isinstance(node, Funnel) else [], ()
    started = [index for index in range(total) if (*path, index) not in progress.arrived]
    return started, (node.final,) if isinstance(node, Funnel) else ()


def _position(
    progress: Progress, statuses: Mapping[CallId, CallStatus], path: Path, node: Pipeline
) -> int:
    """Return the index of the step that a pipeline awaits; earlier records may have expired."""
    for index in reversed(range(len(node.steps))):
        step = node_id(progress.canvas.id, (*path, index))
        if (*path, index) in progress.failed:  # it may have finished in a closed part
            return index
        if step in statuses:
            # The canvas of a recipe has its result before its socket `complete` passes it on.
            is_start = isinstance(inner := node.steps[index], Step) and has_short_name(
                SocketName(inner.socket), START
            )
            outcome = statuses.get(result_id(step) if is_start else step)
            return index + 1 if outcome is CallStatus.FINISHED else index
    return 0
