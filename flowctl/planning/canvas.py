"""Progress of a canvas: from the tree, a position in it and a value, to the next moves. Pure.

The result of a position goes up: to the next step of its pipeline, into the list of its parallel,
funnel or segment, or out of the canvas. The input of a position goes down until it reaches sockets.
The only state stored elsewhere is how many values of a list have arrived.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Set
from dataclasses import dataclass
from itertools import product

import msgspec

from flowctl import decoding
from flowctl.model.addresses import address_prefix
from flowctl.model.calls.canvas import (
    BOUND,
    Canvas,
    Funnel,
    Node,
    Parallel,
    Path,
    Pipeline,
    Segment,
    Step,
    name_of,
)
from flowctl.model.calls.inputs import as_json
from flowctl.model.calls.messages import REMOVED, Failure
from flowctl.model.calls.values import JSON, Value
from flowctl.portable.formats.references import split_list, whole_reference

_EMPTY = b"[]"
_Link = tuple[str, str]
"""A socket, and one that runs after it."""


@dataclass(frozen=True, slots=True)
class Move:
    """Something that happens at a position."""

    path: Path


@dataclass(frozen=True, slots=True)
class Send(Move):
    """Call a socket."""

    step: Step
    value: Value
    keep: bool


@dataclass(frozen=True, slots=True)
class Open(Move):
    """Start a pattern; `total` is the length of its list, None if it has none."""

    name: str
    starts: int
    """Number of calls and patterns directly below it."""
    total: int = 0


@dataclass(frozen=True, slots=True)
class Close(Move):
    """A pattern has its result."""


@dataclass(frozen=True, slots=True)
class Arrive(Move):
    """A value arrived for the list of the pattern at `path`."""

    index: int
    value: Value


@dataclass(frozen=True, slots=True)
class End(Move):
    """The whole canvas has its result."""

    value: Value


@dataclass(frozen=True, slots=True)
class Break(Move):
    """The position has failed. Its part fails when no other step is left to run in it."""

    failure: Failure


_Task = tuple[Path, Value | Failure, bool]
"""A position, a value, and whether the value is its result rather than its input."""


def enter(program: Node, path: Path, value: Value) -> Iterator[Move]:
    """Yield the moves that follow when a position receives `value` as input."""
    return _follow(program, (path, value, False))


def complete_child(program: Node, path: Path, value: Value) -> Iterator[Move]:
    """Yield the moves that follow when a position has the result `value`."""
    return _follow(program, (path, value, True))


def fail_child(program: Node, path: Path, failure: Failure) -> Iterator[Move]:
    """Yield what a failure becomes once its part has ended: a value of a list, or a `Break`."""
    yield _failure_move(program, path, failure)


def complete_list(program: Node, path: Path, value: Value) -> Iterator[Move]:
    """Yield the moves that follow when `value`, the list of a pattern, is full."""
    node = at(program, path)
    if isinstance(node, Funnel):
        return _follow(program, ((*path, len(node.branches)), value, False))
    return _follow(program, (path, value, True))


def _follow(program: Node, first: _Task) -> Iterator[Move]:
    """Process all consequences in a loop; empty patterns complete at once, so there may be many."""
    tasks = [first]
    while tasks:
        path, given, out = tasks.pop()
        if isinstance(given, Failure):
            yield Break(path, given)
        elif out:
            yield from _up(program, path, given, tasks)
        else:
            yield from _down(program, path, given, tasks)


def _down(program: Node, path: Path, value: Value, tasks: list[_Task]) -> Iterator[Move]:
    node = at(program, path)
    if isinstance(node, Step):
        yield _send(program, path, node, value)
        return
    parts = _parts(node, value)
    if isinstance(parts, Failure):
        tasks.append((path, parts, True))
        return
    total = 0 if isinstance(node, Pipeline) else len(parts)
    yield Open(path, name_of(node), _starts(node, len(parts)), total)
    if parts:
        tasks.extend(((*path, i), part, False) for i, part in reversed(list(enumerate(parts))))
    elif isinstance(node, Funnel):
        tasks.append(((*path, 0), Value(_EMPTY), False))
    else:
        tasks.append((path, value if isinstance(node, Pipeline) else Value(_EMPTY), True))


def _send(program: Node, path: Path, step: Step, value: Value) -> Move:
    keep = tolerant_pattern(program, path) is not None
    if step.content_type:
        return Send(path, step, Value(step.args.encode(), step.content_type), keep)
    if not step.args and not step.named:
        return Send(path, step, value, keep)
    given = b"null" if step.args else as_json(value)
    body = b'{"input":%b,"args":%b,"named":%b}' % (
        given, step.args.encode() or _EMPTY, step.named.encode() or b"{}",
    )  # fmt: skip
    return Send(path, step, Value(body, BOUND), keep)


def _parts(node: Node, value: Value) -> list[Value] | Failure:
    """Return the inputs of the first children of a pattern."""
    if isinstance(node, Pipeline):
        return [value] if node.steps else []
    if isinstance(node, Parallel | Funnel):
        return [value] * len(node.branches)
    assert isinstance(node, Segment)
    whole = whole_reference(value.body) if value.content_type == JSON else None
    if whole and (chunks := split_list(whole, node.size)) is not None:
        return [Value(msgspec.json.encode(chunk)) for chunk in chunks]
    try:
        items = _ITEMS.decode(value.body if value.content_type == JSON else b"")
    except (msgspec.DecodeError, RecursionError):
        return Failure(type="segment", message="only a list can be divided into chunks")
    cuts = range(0, len(items), node.size)
    return [Value(_list(map(bytes, items[cut : cut + node.size]))) for cut in cuts]


_ITEMS = decoding.json_decoder(list[msgspec.Raw])


def _starts(node: Node, parts: int) -> int:
    if isinstance(node, Pipeline):
        return len(node.steps)
    return parts + 1 if isinstance(node, Funnel) else parts


def _up(program: Node, path: Path, value: Value, tasks: list[_Task]) -> Iterator[Move]:
    if not path:
        yield End(path, value)
        return
    if not isinstance(at(program, path), Step):
        yield Close(path)
    above = path[:-1]
    index = path[-1]
    node = at(program, above)
    if isinstance(node, Pipeline) and index + 1 < len(node.steps):
        tasks.append(((*above, index + 1), value, False))
    elif _is_last(node, index):
        tasks.append((above, value, True))
    else:
        yield Arrive(above, index, Value(as_json(value)))


def _is_last(node: Node, index: int) -> bool:
    """Return whether the result of this child is the result of the node."""
    return isinstance(node, Pipeline) or (isinstance(node, Funnel) and index == len(node.branches))


def _failure_move(program: Node, path: Path, failure: Failure) -> Move:
    tolerant = tolerant_pattern(program, path)
    if tolerant is None:
        return Break(path, failure)
    node = at(program, tolerant)
    omits = isinstance(node, Parallel) and node.omit
    if omits and failure.type == REMOVED:  # its message stays, and may be given to another task
        return Break(path, failure)
    body = b"" if omits else msgspec.json.encode(failure)
    return Arrive(tolerant, path[len(tolerant)], Value(body))


def _list(bodies: Iterable[bytes]) -> bytes:
    return b"[" + b",".join(bodies) + b"]"


def tolerant_pattern(program: Node, path: Path) -> Path | None:
    """Return the path of the innermost pattern around a position that keeps failures as values."""
    node = program
    innermost = None
    for depth, index in enumerate(path):
        in_list = not isinstance(node, Pipeline) and not _is_last(node, index)
        if in_list and isinstance(node, Parallel | Funnel | Segment) and node.keep:
            innermost = path[:depth]
        node = _child(node, index)
    return innermost


def part_of(program: Node, path: Path) -> Path:
    """Return the branch around a position whose failure is kept as a value, or else `()`."""
    tolerant = tolerant_pattern(program, path)
    return () if tolerant is None else path[: len(tolerant) + 1]


def parts_around(program: Node, path: Path) -> Iterator[Path]:
    """Yield all parts around a position, from the innermost to `()`."""
    while part := part_of(program, path):
        yield part
        path = part[:-1]
    yield ()


def is_last_step(program: Node, path: Path) -> bool:
    """Return whether the result of a position is that of the canvas, with nothing beside it."""
    for index in path:
        if not (isinstance(program, Pipeline) and index == len(program.steps) - 1):
            return False
        program = program.steps[index]
    return True


def at(program: Node, path: Path) -> Node:
    """Return the node at a position.

    Raises:
        IndexError: there is no such position.
    """
    for index in path:
        program = _child(program, index)
    return program


def _child(node: Node, index: int) -> Node:
    if isinstance(node, Pipeline):
        return node.steps[index]
    if isinstance(node, Segment):
        return node.step
    if isinstance(node, Funnel) and index == len(node.branches):
        return node.final
    if isinstance(node, Parallel | Funnel):
        return node.branches[index]
    raise IndexError("a step has nothing below it")


def describe_path(program: Node, path: Path) -> str:
    """Return a position in readable form.

    >>> inner = Parallel(branches=(Step(socket="a.x"), Step(socket="b.y")))
    >>> describe_path(Pipeline(steps=(inner,)), (0, 1))
    'pipeline[0].parallel[1] (b.y)'
    """
    words = []
    node = program
    for index in path:
        is_final = isinstance(node, Funnel) and index == len(node.branches)
        words.append(f"{name_of(node)}{'.final' if is_final else f'[{index}]'}")
        node = _child(node, index)
    return f"{'.'.join(words)} ({name_of(node)})" if words else name_of(node)


def links_of(canvas: Canvas) -> tuple[_Link, ...]:
    """Return the links of a composition, also from the task that returned it to its first steps.

    A canvas of a recipe has none: the graph draws it from its declaration.
    """
    if canvas.exit and not canvas.is_returned:
        return ()
    links: set[_Link] = set()
    _add_links(canvas.program, {canvas.name} if canvas.is_returned else set(), links)
    prefix = address_prefix(canvas.network)
    return tuple(sorted((one.removeprefix(prefix), two.removeprefix(prefix)) for one, two in links))


def _add_links(node: Node, before: Set[str], links: set[_Link]) -> Set[str]:
    """Add the links of a node that runs after the sockets `before`; return its last sockets."""
    if isinstance(node, Step):
        links.update(product(before, [node.socket]))
        return {node.socket}
    if isinstance(node, Pipeline):
        for step in node.steps:
            before = _add_links(step, before, links)
        return before
    if not isinstance(node, Parallel | Funnel):
        return _add_links(node.step, before, links)
    ends = {end for branch in node.branches for end in _add_links(branch, before, links)} or before
    return _add_links(node.final, ends, links) if isinstance(node, Funnel) else ends
