"""Progress of a canvas: from the tree, a position in it and a value, to the next moves. Pure.

The result of a position goes up: to the next step of its pipeline, into the list of its parallel,
funnel or segment, or out of the canvas. The input of a position goes down until it reaches sockets.
The only state stored elsewhere is how many values of a list have arrived, and the outcome that a
guard holds while its handler runs.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from datetime import datetime

import msgspec
from msgspec import UNSET, structs

from flowctl.base import decoding
from flowctl.base.text.formatting import duration, first_of
from flowctl.model.calls.canvas import (
    BODY,
    BOUND,
    HANDLER,
    Canvas,
    Deadline,
    Funnel,
    Guard,
    Node,
    Parallel,
    Pipeline,
    Segment,
    Step,
    Time,
    children,
    name_of,
)
from flowctl.model.calls.inputs import as_json
from flowctl.model.calls.messages import DEADLINE, REMOVED, Failure
from flowctl.model.calls.pointers import Path, Pointer
from flowctl.model.calls.values import JSON, NULL, Value
from flowctl.model.ids import CallId
from flowctl.portable.formats.failure_values import FAILURE_MARK
from flowctl.portable.formats.references import (
    inline_json,
    inline_reference,
    split_list,
    whole_reference,
)
from flowctl.portable.formats.type_marks import chunk_mark, mark_in, marked

_EMPTY = b"[]"


class Move(msgspec.Struct, frozen=True):
    """Something that happens at a position."""

    path: Path


class Send(Move, frozen=True):
    """Call a socket."""

    step: Step
    value: Value


class Open(Move, frozen=True):
    """Start a pattern; `total` is the length of its list, 0 if it has none."""

    name: str
    starts: int
    """Number of calls and patterns directly below it."""
    total: int = 0
    deadline: Time | None = None


class Hold(Move, frozen=True):
    """The body of the guard at `path` has this outcome, which waits for the end of the handler."""

    outcome: Value | Failure


class Close(Move, frozen=True):
    """A pattern has its result."""


class Arrive(Move, frozen=True):
    """A value arrived for the list of the pattern at `path`."""

    index: int
    value: Value
    is_failure: bool = False
    """Whether it stands for a failure that is kept or omitted."""


class End(Move, frozen=True):
    """The whole canvas has its result."""

    value: Value


class Break(Move, frozen=True):
    """The position has failed. Its part fails when no other step is left to run in it."""

    failure: Failure


_Pending = tuple[Path, Value | Failure, bool]
"""A position, a value, and whether the value is its result rather than its input."""


def enter(program: Node, path: Path, value: Value) -> Iterator[Move]:
    """Yield the moves that follow when a position receives `value` as input."""
    return _follow(program, (path, value, False))


def calls_below_root(program: Node, value: Value) -> int:
    """Return the `Open.starts` of a canvas that receives `value` as input."""
    first = next(enter(program, (), value))
    return first.starts if isinstance(first, Open) else 0


def complete_child(program: Node, path: Path, value: Value) -> Iterator[Move]:
    """Yield the moves that follow when a position has the result `value`."""
    return _follow(program, (path, value, True))


def fail_child(program: Node, path: Path, failure: Failure) -> Iterator[Move]:
    """Yield what follows from a failure once its part has ended.

    That is a value of a list, the call of a handler, or a `Break`.
    """
    tolerant = tolerant_pattern(program, path)
    if tolerant is None:
        yield Break(path, failure)
        return

    node = at(program, tolerant)
    index = path[len(tolerant)]
    if isinstance(node, Guard):
        yield Hold(tolerant, failure)
        yield _send((*tolerant, HANDLER), node.handler, _failure_value(failure))
    elif _catches(node):
        yield Arrive(tolerant, index, _failure_value(failure), is_failure=True)
    elif not (isinstance(node, Parallel) and node.omit):
        yield Arrive(tolerant, index, Value(msgspec.json.encode(failure)), is_failure=True)
    elif failure.reason == REMOVED:  # its message stays, and may be given to another task
        yield Break(path, failure)
    else:
        yield Arrive(tolerant, index, Value(b""), is_failure=True)


def _failure_value(failure: Failure) -> Value:
    """Return a failure as a task receives it."""
    description = structs.replace(failure, step=UNSET)
    return Value(msgspec.json.encode({FAILURE_MARK: True, **msgspec.to_builtins(description)}))


def complete_list(program: Node, path: Path, value: Value) -> Iterator[Move]:
    """Yield the moves that follow when `value`, the list of a pattern, is full."""
    node = at(program, path)
    if isinstance(node, Funnel):
        return _follow(program, ((*path, len(node.branches)), value, False))
    return _follow(program, (path, value, True))


def _follow(program: Node, first: _Pending) -> Iterator[Move]:
    """Process all consequences in a loop; empty patterns complete at once, so there may be many."""
    pending = [first]
    while pending:
        path, given, is_result = pending.pop()
        if isinstance(given, Failure):
            yield Break(path, given)
        elif is_result:
            yield from _pass_result_up(program, path, given, pending)
        else:
            yield from _pass_input_down(program, path, given, pending)


def _pass_input_down(
    program: Node, path: Path, value: Value, pending: list[_Pending]
) -> Iterator[Move]:
    node = at(program, path)
    if isinstance(node, Step):
        yield _send(path, node, value)
        return
    if isinstance(node, Guard | Deadline):
        yield _open_around_body(path, node)
        pending.append(((*path, BODY), value, False))
        return

    inputs = _inputs_of_children(node, value)
    if isinstance(inputs, Failure):
        pending.append((path, inputs, True))
        return

    total = 0 if isinstance(node, Pipeline) else len(inputs)
    yield Open(path, name_of(node), _calls_below(node, len(inputs)), total)
    if inputs:
        pending.extend(
            ((*path, index), child_input, False)
            for index, child_input in reversed(list(enumerate(inputs)))
        )
    elif isinstance(node, Funnel):
        pending.append(((*path, 0), Value(_EMPTY), False))
    else:
        pending.append((path, value if isinstance(node, Pipeline) else Value(_EMPTY), True))


def _open_around_body(path: Path, node: Guard | Deadline) -> Open:
    if isinstance(node, Deadline):
        return Open(path, name_of(node), starts=1, deadline=node.at)
    return Open(path, name_of(node), starts=2 if node.always else 1)


def _send(path: Path, step: Step, value: Value) -> Move:
    if step.content_type:
        return Send(path, step, Value(step.args.encode(), step.content_type))
    if not step.args and not step.named:
        return Send(path, step, value)
    given = b"null" if step.args else as_json(value)
    body = b'{"input":%b,"args":%b,"named":%b}' % (
        given, step.args.encode() or _EMPTY, step.named.encode() or b"{}",
    )  # fmt: skip
    return Send(path, step, Value(body, BOUND))


def _inputs_of_children(node: Node, value: Value) -> list[Value] | Failure:
    """Return the inputs of the first children of a pattern."""
    if isinstance(node, Pipeline):
        return [value] if node.steps else []
    if isinstance(node, Parallel | Funnel):
        return [value] * len(node.branches)

    assert isinstance(node, Segment)
    whole = whole_reference(value.body) if value.content_type == JSON else None
    if whole and (chunks := split_list(whole, node.size)) is not None:
        return [Value(msgspec.json.encode(chunk)) for chunk in chunks]

    body = (whole and inline_json(whole)) or value.body
    try:
        items = _ITEMS.decode(body if value.content_type == JSON else b"")
    except msgspec.DecodeError, RecursionError:
        return Failure(type="segment", message="only a list can be divided into chunks")

    mark = mark_in(whole or {})
    inputs = []
    for start in range(0, len(items), node.size):
        chunk = _json_list(map(bytes, items[start : start + node.size]))
        if of_chunk := chunk_mark(mark, start, start + node.size):
            chunk = msgspec.json.encode(marked(inline_reference(chunk), of_chunk))
        inputs.append(Value(chunk))
    return inputs


_ITEMS = decoding.json_decoder(list[msgspec.Raw])


def _calls_below(node: Node, inputs: int) -> int:
    if isinstance(node, Pipeline):
        return len(node.steps)
    return inputs + 1 if isinstance(node, Funnel) else inputs


def _pass_result_up(
    program: Node, path: Path, value: Value, pending: list[_Pending]
) -> Iterator[Move]:
    if not path:
        yield End(path, value)
        return

    if not isinstance(at(program, path), Step):
        yield Close(path)

    parent = path[:-1]
    index = path[-1]
    node = at(program, parent)
    if isinstance(node, Pipeline) and index + 1 < len(node.steps):
        pending.append(((*parent, index + 1), value, False))
    elif isinstance(node, Guard) and node.always:
        yield Hold(parent, value)
        yield _send((*parent, HANDLER), node.handler, NULL)
    elif isinstance(node, Guard) or _is_last(node, index):
        pending.append((parent, value, True))
    else:
        yield Arrive(parent, index, Value(as_json(value)))


def _is_last(node: Node, index: int) -> bool:
    """Return whether the result of this child is the result of the node."""
    if isinstance(node, Funnel):
        return index == len(node.branches)
    return isinstance(node, Pipeline | Deadline)


def _json_list(bodies: Iterable[bytes]) -> bytes:
    return b"[" + b",".join(bodies) + b"]"


def tolerant_pattern(program: Node, path: Path) -> Path | None:
    """Return the path of the innermost pattern around a position that takes its failure."""
    node = program
    innermost = None
    for depth, index in enumerate(path):
        if _takes_failure(node, index):
            innermost = path[:depth]
        node = _child(node, index)
    return innermost


def _takes_failure(node: Node, index: int) -> bool:
    """Return whether a pattern omits, keeps or catches the failure of a child."""
    if isinstance(node, Parallel | Funnel | Segment):
        return node.keep and not _is_last(node, index)
    return isinstance(node, Guard) and index == BODY


def _catches(node: Node) -> bool:
    return isinstance(node, Guard) or (isinstance(node, Parallel) and node.catch)


def pointer_of(canvas: Canvas, path: Path) -> Pointer:
    """Return the pointer of a position, with what applies to it in this canvas and around it."""
    outer = canvas.outer_pointer or _OUTSIDE
    keep = outer.keep
    is_caught = outer.is_caught
    has_deadline = outer.has_deadline
    is_handler = False
    node = canvas.program

    for index in path:
        if _takes_failure(node, index):
            keep = True
            is_caught = is_caught or _catches(node)
        has_deadline = has_deadline or isinstance(node, Deadline)
        is_handler = isinstance(node, Guard) and index == HANDLER
        node = _child(node, index)

    return Pointer(
        canvas.id,
        path,
        keep=keep,
        is_composition=canvas.is_composition,
        is_caught=is_caught,
        is_handler=is_handler,
        cleans_up=is_handler or canvas.cleans_up,
        has_deadline=has_deadline and not is_handler,
    )


_OUTSIDE = Pointer(CallId(""), ())


def is_guarded_body(program: Node, path: Path) -> bool:
    """Return whether a position is the body of a guard."""
    return bool(path) and path[-1] == BODY and isinstance(at(program, path[:-1]), Guard)


def part_of(program: Node, path: Path) -> Path:
    """Return the branch around a position whose failure a pattern takes, or else `()`."""
    tolerant = tolerant_pattern(program, path)
    return () if tolerant is None else path[: len(tolerant) + 1]


def omitted_item(program: Node, path: Path) -> Path | None:
    """Return the item of a map with `omit_cancelled` that a cancellation at a position ends.

    >>> items = Parallel(branches=(Step(socket="a.x"), Step(socket="a.x")), omit_cancelled=True)
    >>> omitted_item(Pipeline(steps=(items, Step(socket="b.y"))), (0, 1))
    (0, 1)
    """
    node = program
    item = None
    for depth, index in enumerate(path):
        if _takes_failure(node, index):
            item = None
        elif isinstance(node, Parallel) and node.omit_cancelled:
            item = path[: depth + 1]
        node = _child(node, index)
    return item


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


def last_positions(
    program: Node, lengths: Mapping[Path, int], arrived: Container[Path]
) -> Iterator[Path]:
    """Yield the steps, guards and unstarted lists with which a program ends.

    `lengths` has the started lists. Their branches whose values have `arrived` are left out.
    """
    paths: list[Path] = [()]
    while paths:
        path = paths.pop()
        node = at(program, path)
        if isinstance(node, Pipeline | Deadline | Funnel) and (inner := children(node)):
            paths.append((*path, len(inner) - 1))
        elif length := lengths.get(path):
            paths += [(*path, index) for index in range(length) if (*path, index) not in arrived]
        else:
            yield path


def completed_branch(program: Node, path: Path) -> Path | None:
    """Return the branch of a list that ends with a position, unless a guard is between them."""
    while path:
        node = at(program, path[:-1])
        is_inside_chain = isinstance(node, Pipeline) and path[-1] + 1 < len(node.steps)
        if is_inside_chain or isinstance(node, Guard):
            return None
        if not _is_last(node, path[-1]):
            return path
        path = path[:-1]
    return None


def first_socket(node: Node) -> str:
    """Return the socket with which a node begins; empty if it begins with a list, or has none."""
    while isinstance(node, Pipeline | Guard | Deadline) and children(node):
        node = children(node)[0]
    return node.socket if isinstance(node, Step) else ""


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
    return children(node)[index]


def missed_deadline(time: Time | None, stopped: Sequence[str], reasons: str = "") -> Failure:
    """Return the failure of a part whose deadline has stopped the steps with these sockets.

    `time` is None if the deadline is that of an outer canvas. `reasons` are why the steps waited.

    >>> missed_deadline(600.0, ["a.x"]).message
    'it has not ended before its deadline of 10m; it was stopped at a.x'
    """
    message = "it has not ended before its deadline"
    if isinstance(time, datetime):
        message += f" at {time.isoformat(' ', 'seconds')}"
    elif time is not None:
        message += f" of {duration(time)}"
    if stopped:
        message += f"; it was stopped at {first_of(stopped)}"
    if reasons:
        message += f"; last reason: {reasons}"
    return Failure(type=DEADLINE, message=message)


def describe_path(program: Node, path: Path) -> str:
    """Return a position in readable form. Steps and items are counted from 1, as in a trace.

    >>> inner = Parallel(branches=(Step(socket="a.x"), Step(socket="b.y")))
    >>> describe_path(Pipeline(steps=(inner,)), (0, 1))
    'step 1, item 2 (b.y)'
    """
    labels = []
    node = program
    for index in path:
        labels.append(_label_of_child(node, index))
        node = _child(node, index)
    position = ", ".join(filter(None, labels))
    if not isinstance(node, Step):
        return position or "composition"
    return f"{position} ({node.socket})" if position else node.socket


def _label_of_child(node: Node, index: int) -> str:
    """Return what a child is to its node; empty for the body of a guard or a deadline."""
    if isinstance(node, Guard | Deadline):
        return "handler" if index == HANDLER else ""
    if isinstance(node, Funnel) and index == len(node.branches):
        return "final step"
    if isinstance(node, Segment):
        return f"chunk {index + 1}"
    return f"step {index + 1}" if isinstance(node, Pipeline) else f"item {index + 1}"
