"""Validation of a network after an edit; only the changed objects are read again. Pure."""

from msgspec import json, structs

from flowctl.model.networks.flow import NetworkSpec, ProcessorSpec
from flowctl.recipe.load.build import build, in_order
from flowctl.recipe.load.canvases import from_completion
from flowctl.recipe.load.check import check
from flowctl.recipe.load.dump import recipe_values
from flowctl.recipe.load.parse import DEEPEST, LARGEST, MOST_NODES
from flowctl.recipe.load.read import read as read_by
from flowctl.recipe.load.tasks import Read
from flowctl.recipe.load.validate import validate
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import tree_of
from flowctl.recipe.syntax.schema import RECIPE


def validate_edit(
    present: NetworkSpec, target: NetworkSpec, *, source: str, read: Read | None = None
) -> NetworkSpec:
    """Return `target` as `validate` does, but faster; `present` is the valid network before it.

    Raises:
        RecipeError: the network is invalid. The problems have paths, but no lines.
    """
    notes = Notes()
    validated = _check_edit(present, target, notes, read)
    if validated is None or notes.problems:  # the whole recipe has the paths of the problems
        return validate(target, source=source, read=read)
    return validated


def _check_edit(
    present: NetworkSpec, target: NetworkSpec, notes: Notes, read: Read | None
) -> NetworkSpec | None:
    known = {processor.name: processor for processor in present.processors}
    plugs = frozenset(present.plugs)
    kept = tuple(plug for plug in target.plugs if plug in plugs)
    edited = structs.replace(
        target,
        processors=tuple(
            processor for processor in target.processors if known.get(processor.name) != processor
        ),
        plugs=tuple(plug for plug in target.plugs if plug not in plugs),
    )

    if _may_be_too_long(target):
        return None
    tree = tree_of(recipe_values(edited))
    if tree.depth > DEEPEST:
        return None
    values = read_by(RECIPE, tree, "", notes)
    if values is None:
        return None

    built = build(values, "", notes).spec
    changed = {processor.name: processor for processor in built.processors}
    processors = tuple(
        _with_joins_of(processor, changed[processor.name])
        if processor.name in changed
        else processor
        for processor in target.processors
    )
    whole = structs.replace(
        built,
        processors=processors,
        plugs=tuple(from_completion(processors, plug) for plug in (*kept, *built.plugs)),
        comments=target.comments,
    )

    check(whole, notes, read=read)
    return in_order(whole)


def _with_joins_of(edited: ProcessorSpec, built: ProcessorSpec) -> ProcessorSpec:
    """Restore the default rules of joins, which depend on plugs that were not read again."""
    rules = {socket.name: socket.join for socket in edited.sockets if socket.join.is_default}
    sockets = tuple(
        structs.replace(socket, join=rules[socket.name]) if socket.name in rules else socket
        for socket in built.sockets
    )
    return structs.replace(built, sockets=sockets)


def _may_be_too_long(spec: NetworkSpec) -> bool:
    """Return whether a network's recipe may exceed a limit; its JSON is an upper bound."""
    text = json.encode(spec)
    return len(text) > LARGEST or 2 * text.count(b":") + text.count(b",") > MOST_NODES
