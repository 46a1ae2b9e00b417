"""Pipelines, parallels, funnels and segments in recipes: reading, writing and validation.

Such a processor has two sockets: `start` receives the input, `complete` forwards the result. A plug
from `start` is changed to one from `complete`.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import structs

from flowctl.errors import RecipeError
from flowctl.model.addresses import SocketName, has_network, processor_of, socket_name, split_socket
from flowctl.model.calls.canvas import (
    COMPLETE,
    DEEPEST,
    START,
    Funnel,
    Guard,
    Node,
    Parallel,
    Pipeline,
    Segment,
    Step,
    children,
    nodes,
)
from flowctl.model.networks.flow import PlugSpec, ProcessorSpec, SocketSpec
from flowctl.model.networks.nodes import CANVASES, ProcessorType
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.expression import read, write

Values = Mapping[str, Any]
Placed = Sequence[tuple[str, PlugSpec]]
KEYS = ("steps", "final", "size", "errors")
"""The keys of a processor that only these types accept."""
TAKES = {
    ProcessorType.PIPELINE: {"steps"},
    ProcessorType.PARALLEL: {"steps", "errors"},
    ProcessorType.FUNNEL: {"steps", "errors", "final"},
    ProcessorType.SEGMENT: {"steps", "errors", "size"},
}
"""Those of `KEYS` that each type accepts."""


def entries(type_: ProcessorType, values: Values) -> dict[str, Values]:
    """Return the sockets of a processor in a recipe, with the implicit ones of its type."""
    written = dict(values.get("sockets", {}))
    return {START: {}, COMPLETE: {}, **written} if type_ in CANVASES else written


def expression_of(processor: str, type_: ProcessorType, values: Values, notes: Notes) -> str:
    """Return the canvas of a processor as an expression; empty for other types."""
    path = f"processors.{processor}"
    takes = TAKES.get(type_, set())
    for key in KEYS:
        if key in values and key not in takes:
            notes.add(f"{path}.{key}", f'"{key}" is not allowed for the type {type_}', "remove it")
    if type_ not in CANVASES or notes.has(f"{path}.steps"):
        return ""
    return write(_tree(path, type_, values, notes))


def replace_keys(spec: ProcessorSpec, given: Values) -> str:
    """Return the canvas of a processor with some keys replaced, given as in a recipe.

    Raises:
        RecipeError: its type does not accept a key, or a required one is missing.
        InvalidInput: a step is malformed.
    """
    texts = {**to_recipe_keys(spec), **given}
    notes = Notes()
    values: dict[str, Any] = {**texts, "steps": [read(step) for step in texts.get("steps", ())]}
    if "steps" not in texts:
        del values["steps"]
    if "final" in texts:
        values["final"] = read(texts["final"])
    expression = expression_of(spec.name, spec.type, values, notes)
    if notes.problems:
        raise RecipeError(notes.in_order(), source=f"processor {spec.name}")
    return expression


def _tree(path: str, type_: ProcessorType, values: Values, notes: Notes) -> Node:
    steps = tuple(_step(step) for step in values.get("steps", ()) if step is not None)
    keep = values.get("errors") == "keep"
    if type_ is ProcessorType.PIPELINE:
        return Pipeline(steps=steps)
    if type_ is ProcessorType.PARALLEL:
        return Parallel(branches=steps, keep=keep)
    if type_ is ProcessorType.FUNNEL:
        final = _require_key(path, "final", values, notes)
        return Funnel(branches=steps, final=final or Pipeline(steps=()), keep=keep)
    size = _require_key(path, "size", values, notes)
    step = steps[0] if len(steps) == 1 else Pipeline(steps=steps)
    return Segment(step=step, size=size or 1, keep=keep)


def _require_key(path: str, key: str, values: Values, notes: Notes) -> Any:
    if key not in values and not notes.has(f"{path}.{key}"):
        remedy = "write the socket that receives the results" if key == "final" else ""
        notes.add(path, f'"{key}" is missing', remedy)
    return values.get(key)


def _step(step: Any) -> Node:
    """Return a step; a nested list is a parallel."""
    if isinstance(step, list | tuple):
        return Parallel(branches=tuple(branch for branch in step if branch is not None))
    return step  # type: ignore[no-any-return]


def from_completion(processors: Sequence[ProcessorSpec], plug: PlugSpec) -> PlugSpec:
    """Return a plug; one from the `start` of a canvas becomes one from its `complete`."""
    owner, socket = split_socket(plug.source)
    if socket != START or not any(p.name == owner and p.type in CANVASES for p in processors):
        return plug
    return structs.replace(plug, source=socket_name(owner, COMPLETE))


def to_recipe_keys(spec: ProcessorSpec) -> dict[str, Any]:
    """Return the recipe keys of a canvas."""
    if not spec.canvas:
        return {}
    tree = read(spec.canvas)
    keep = {"errors": "keep"} if getattr(tree, "keep", False) else {}
    if isinstance(tree, Segment):
        return {"steps": [write(tree.step)], "size": tree.size, **keep}
    if isinstance(tree, Funnel):
        return {"steps": [*map(write, tree.branches)], "final": write(tree.final), **keep}
    return {"steps": [write(child) for child in children(tree)], **keep}


def own(spec: ProcessorSpec) -> list[SocketSpec]:
    """Return the sockets that a recipe must contain, without the implicit ones of a canvas."""
    brought = [SocketSpec(name=name, task="") for name in (START, COMPLETE)]
    return [socket for socket in spec.sockets if spec.type not in CANVASES or socket not in brought]


def called_sockets(processors: Iterable[ProcessorSpec]) -> set[str]:
    """Return the sockets that canvases call, and `complete` of each canvas that is called."""
    names = {
        name
        for processor in processors
        if processor.canvas
        for name in _step_sockets(read(processor.canvas))
    }
    ends = {
        socket_name(processor.name, COMPLETE)
        for processor in processors
        if socket_name(processor.name, START) in names
    }
    return names | ends


def check_canvases(processors: Sequence[ProcessorSpec], placed: Placed, notes: Notes) -> None:
    """Report canvases that call missing sockets or themselves."""
    trees = {
        processor_spec.name: read(processor_spec.canvas)
        for processor_spec in processors
        if processor_spec.canvas
    }
    sockets = [
        socket_name(processor_spec.name, socket.name)
        for processor_spec in processors
        for socket in processor_spec.sockets
    ]

    for processor in processors:
        if processor.type in CANVASES:
            _check_sockets(processor, notes)

    inner = {
        name: {processor_of(SocketName(socket)) for socket in _step_sockets(tree)} & trees.keys()
        for name, tree in trees.items()
    }
    for name, tree in trees.items():
        _check_tree(name, tree, sockets, notes)
        if name in _reachable_canvases(name, inner):
            notes.add(f"processors.{name}.steps", f"{name} would call itself endlessly")

    for path, plug in placed:
        owner, socket = split_socket(plug.target)
        if owner in trees and socket == COMPLETE:
            notes.add(
                f"{path}.to", f"{plug.target} receives the result of {owner}", f"-> {owner}.start"
            )


def _check_tree(name: str, tree: Node, sockets: Sequence[str], notes: Notes) -> None:
    path = f"processors.{name}.steps"
    for socket in sorted(called for called in _step_sockets(tree) if not has_network(called)):
        if socket not in sockets:
            notes.add(path, f'there is no socket "{socket}"', notes.hint(socket, sockets))
    if max(depth for depth, _ in nodes(tree)) > DEEPEST:
        notes.add(path, f"the canvas is nested more than {DEEPEST} levels deep")


def _check_sockets(processor: ProcessorSpec, notes: Notes) -> None:
    for socket in processor.sockets:
        if socket.name not in (START, COMPLETE):
            message = f"a {processor.type} has only the sockets start and complete"
            notes.add(f"processors.{processor.name}.sockets.{socket.name}", message)


def _step_sockets(tree: Node) -> set[str]:
    return {node.socket for _, node in nodes(tree) if isinstance(node, Step)}


def _reachable_canvases(name: str, inner: Mapping[str, set[str]]) -> set[str]:
    """Return the canvases that a canvas calls, directly or indirectly.

    `inner` has those that each canvas calls directly.
    """
    reached: set[str] = set()
    waiting = [name]
    while waiting:
        fresh = inner[waiting.pop()] - reached
        reached |= fresh
        waiting.extend(fresh)
    return reached


def rename_sockets(program: Node, names_: dict[str, str]) -> Node:
    """Return the same tree with other names for its sockets."""
    if isinstance(program, Step):
        return structs.replace(program, socket=names_.get(program.socket, program.socket))
    if isinstance(program, Pipeline):
        return structs.replace(program, steps=_rename_all(program.steps, names_))
    if isinstance(program, Parallel):
        return structs.replace(program, branches=_rename_all(program.branches, names_))
    if isinstance(program, Funnel):
        branches = _rename_all(program.branches, names_)
        final = rename_sockets(program.final, names_)
        return structs.replace(program, branches=branches, final=final)
    if isinstance(program, Segment):
        return structs.replace(program, step=rename_sockets(program.step, names_))
    if isinstance(program, Guard):
        program = structs.replace(program, handler=rename_sockets(program.handler, names_))
    return structs.replace(program, body=rename_sockets(program.body, names_))


def _rename_all(nodes_: tuple[Node, ...], names_: dict[str, str]) -> tuple[Node, ...]:
    return tuple(rename_sockets(node, names_) for node in nodes_)
