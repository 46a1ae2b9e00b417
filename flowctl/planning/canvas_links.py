"""Where the outcome of a call goes in its composition, for the graph. Pure.

Only its outcome shows whether a step has returned a value or a composition. So each call reports
its own `Link`s: to the first steps of the composition that it has returned, or else to the steps
that receive its outcome. These may be in an outer canvas.
"""

from collections.abc import Callable, Iterator, Sequence

from flowctl.model.addresses import SocketReference, resolve_reference
from flowctl.model.calls.call_events import Link
from flowctl.model.calls.calls import Call
from flowctl.model.calls.canvas import (
    BODY,
    Canvas,
    Funnel,
    Guard,
    Node,
    Parallel,
    Pipeline,
    Segment,
    Step,
    children,
)
from flowctl.model.calls.pointers import Path, Pointer
from flowctl.model.ids import CallId
from flowctl.planning.canvas import at, tolerant_pattern

FindCanvas = Callable[[CallId], Canvas | None]
_Calls = dict[SocketReference, int]
_SOME_BRANCHES = 50
"""The branches that are read of a list that follows another, since each value reads them again."""


def of_launch(call: Call, canvas: Canvas, find: FindCanvas) -> list[Link]:
    """Return the links of a call that has returned a composition."""
    if first := _first_steps(canvas.program):
        return _links(call, canvas, first)
    return of_result(call, canvas.outer_pointer, find)


def of_result(call: Call, pointer: Pointer | None, find: FindCanvas) -> list[Link]:
    """Return the links of a step with a result; those to a `catch` have carried no call."""
    links: list[Link] = []
    is_in_list = False
    for canvas, position in _outwards(pointer, find):
        for depth in reversed(range(len(position))):
            pattern = at(canvas.program, position[:depth])
            index = position[depth]
            is_in_list = is_in_list or _is_branch(pattern, index)
            if isinstance(pattern, Guard) and index == BODY and not pattern.always:
                links += _links(call, canvas, {pattern.handler.socket: 0}, is_catch=True)
            for node in _later_children(pattern, index):
                if first := _first_steps(node, _SOME_BRANCHES if is_in_list else None):
                    # A value of a list is passed on once, however many steps get that list.
                    calls = dict.fromkeys(first, 1) if is_in_list else first
                    return links + _links(call, canvas, calls)
    return links


def of_failure(call: Call, pointer: Pointer | None, find: FindCanvas) -> list[Link]:
    """Return the link of a failed step to the `catch` or `always` that receives its failure."""
    for canvas, position in _outwards(pointer, find):
        if (tolerant := tolerant_pattern(canvas.program, position)) is None:
            continue
        guard = at(canvas.program, tolerant)
        if not isinstance(guard, Guard):
            break
        return _links(call, canvas, {guard.handler.socket: 1}, is_catch=True)
    return []


def _outwards(pointer: Pointer | None, find: FindCanvas) -> Iterator[tuple[Canvas, Path]]:
    """Yield the position of a step, and then that of each composition around it.

    A canvas of a recipe ends them: the graph draws it from its declaration.
    """
    while pointer and (canvas := find(pointer.canvas)) and (canvas.is_returned or not canvas.exit):
        yield canvas, pointer.path
        pointer = canvas.outer_pointer


def _is_branch(pattern: Node, index: int) -> bool:
    if isinstance(pattern, Funnel):
        return index < len(pattern.branches)
    return isinstance(pattern, Parallel | Segment)


def _later_children(pattern: Node, index: int) -> Sequence[Node]:
    """Return the children of a pattern that run after the result of one of them, in order."""
    if isinstance(pattern, Pipeline):
        return pattern.steps[index + 1 :]
    if isinstance(pattern, Funnel) and _is_branch(pattern, index):
        return [pattern.final]
    if isinstance(pattern, Guard) and pattern.always and index == BODY:
        return [pattern.handler]
    return []


def _first_steps(node: Node, most_branches: int | None = None) -> _Calls:
    """Count the steps with which a node begins; none if it has its result at once."""
    first: _Calls = {}
    _count_first_steps(node, most_branches, first)
    return first


def _count_first_steps(node: Node, most: int | None, first: _Calls) -> bool:
    """Add the first steps of a node to `first`; return whether it has any."""
    if isinstance(node, Step):
        first[node.socket] = first.get(node.socket, 0) + 1
        return True
    if isinstance(node, Parallel | Funnel):
        if sum(_count_first_steps(branch, most, first) for branch in node.branches[:most]):
            return True
        return isinstance(node, Funnel) and _count_first_steps(node.final, most, first)
    is_catch = isinstance(node, Guard) and not node.always
    in_order = children(node)[:1] if is_catch else children(node)
    return any(_count_first_steps(child, most, first) for child in in_order)


def _links(call: Call, canvas: Canvas, steps: _Calls, *, is_catch: bool = False) -> list[Link]:
    """Return the links to those of some steps that are in the network of the call."""
    links = []
    for reference, calls in steps.items():
        network, socket = resolve_reference(canvas.network, reference)
        if network == call.network:
            links.append(Link(socket, calls, is_catch))
    return links
