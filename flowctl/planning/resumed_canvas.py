"""Cuts a composition so that it begins at a step, with the inputs of an earlier run. Pure.

The parts before the step become empty pipelines, so every step keeps its position, and a later run
can begin at a step of this one. Branches beside the step run again, because their list needs them.
"""

from collections.abc import Callable

import msgspec
from msgspec import structs

from flowctl.base import decoding
from flowctl.errors import InvalidInput
from flowctl.model.calls.canvas import BODY, Deadline, Guard, Node, Parallel, Pipeline, Step
from flowctl.model.calls.inputs import as_json
from flowctl.model.calls.pointers import Path
from flowctl.model.calls.values import ARGUMENTS, JSON, Value

FormerInput = Callable[[Path, Step], Value | None]
"""Returns the input that a step had at a position; None if it is not stored."""
_SKIPPED = Pipeline(steps=())


def from_step(program: Node, socket: str, former: FormerInput) -> Node:
    """Return a composition without the steps before those of `socket`.

    Raises:
        InvalidInput: it has no such step, or an input is not stored.
    """
    if not _contains(program, socket):
        raise InvalidInput(f"cannot begin at {socket}: the composition has no such step")
    return _cut(program, (), socket, former)


def _contains(node: Node, socket: str) -> bool:
    if isinstance(node, Step):
        return node.socket == socket
    if isinstance(node, Guard | Deadline):
        return _contains(node.body, socket)
    if isinstance(node, Pipeline):
        return any(_contains(step, socket) for step in node.steps)
    return isinstance(node, Parallel) and any(_contains(one, socket) for one in node.branches)


def _cut(node: Node, path: Path, socket: str, former: FormerInput) -> Node:
    """Return a node that needs no input; one without the step begins at its first steps."""
    if isinstance(node, Step):
        return _with_input(node, path, former)
    if isinstance(node, Guard | Deadline):
        return structs.replace(node, body=_cut(node.body, (*path, BODY), socket, former))
    if isinstance(node, Parallel):
        branches = (_cut(one, (*path, n), socket, former) for n, one in enumerate(node.branches))
        return structs.replace(node, branches=tuple(branches))
    if not (isinstance(node, Pipeline) and node.steps):
        return node

    first = next((n for n, step in enumerate(node.steps) if _contains(step, socket)), 0)
    start = _cut(node.steps[first], (*path, first), socket, former)
    return Pipeline(steps=(*(_SKIPPED,) * first, start, *node.steps[first + 1 :]))


def _with_input(step: Step, path: Path, former: FormerInput) -> Step:
    """Return a step with its former input; the arguments that the present code binds prevail."""
    if step.args:
        return step

    given = former(path, step)
    if given is None:
        raise InvalidInput(
            f"cannot begin at {step.socket}: the earlier run has no stored input at its position"
        )
    if given.content_type != ARGUMENTS:
        if step.named:
            raise InvalidInput(f"cannot begin at {step.socket}: it has gained bound arguments")
        return structs.replace(step, args=as_json(given).decode(), content_type=JSON)

    arguments = decoding.decode(given.body, dict[str, msgspec.Raw])
    arguments |= decoding.decode(step.named.encode() or b"{}", dict[str, msgspec.Raw])
    body = msgspec.json.encode(arguments).decode()
    return structs.replace(step, args=body, named="", content_type=ARGUMENTS)
