"""Recipes that use other networks as processors.

They are checked before they are applied, and completed for private runs.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, suppress
from pathlib import Path

from msgspec import structs

from flowctl.base.text.environments import in_environment
from flowctl.errors import NotFound, RecipeError, SchemaMismatch, StateUnavailable
from flowctl.model.local_run import SocketInputs
from flowctl.model.networks.flow import NetworkSpec
from flowctl.model.networks.naming import plug_name
from flowctl.recipe.load.embedding import (
    Networks,
    check_crossings,
    entry,
    expand_networks,
    with_copies,
)
from flowctl.recipe.load.layer_names import split_layer_names
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.services.control import Control
from flowctl.services.networks.recipe_reading import Recipe
from flowctl.services.sources.project_code import stored_blobs
lazy from flowctl.services.networks import recipe_reading

Opening = Callable[[], AbstractContextManager[Control]]
"""Opens the cluster whose networks can be used."""


def check(control: Control, read_recipes: Sequence[Recipe]) -> None:
    """Check how recipes that are applied together use other networks.

    Raises:
        RecipeError: a network does not exist, or has no such open socket.
    """
    for recipe in read_recipes:
        if any(processor.network for processor in recipe.spec.processors):
            with_used(control, recipe, read_recipes)


def with_used(control: Control, recipe: Recipe, together: Sequence[Recipe]) -> NetworkSpec:
    """Return the network of a recipe with the copies of those that it uses; raises as `check`."""
    specs = {other.spec.name: other.spec for other in together}
    networks = with_copies(lambda name: specs.get(name) or _applied_spec(control, name))
    return _expand(recipe, networks)


def used_networks(control: Control, spec: NetworkSpec) -> dict[str, NetworkSpec]:
    """Return the applied networks that one uses as processors, with their copies of others."""
    find = with_copies(lambda name: _applied_spec(control, name))
    names = {processor.network for processor in spec.processors if processor.network}
    return {name: used for name in sorted(names) if (used := find(name))}


def _applied_spec(control: Control, name: str) -> NetworkSpec | None:
    try:
        return control.store.flows.spec(name)
    except NotFound:
        return None


def _expand(recipe: Recipe, networks: Networks) -> NetworkSpec:
    notes = Notes()
    for path, position in recipe.places.items():
        notes.mark(path, position)
    paths = [
        recipe.plug_paths.get(plug_name(plug), f"plugs[{plug_name(plug)}]")
        for plug in (recipe.spec.plugs if recipe.plug_paths else ())
    ]
    expanded = expand_networks(recipe.spec, networks, notes, plug_paths=paths)
    check_crossings(recipe.spec, networks, notes, plug_paths=paths)
    if notes.problems:
        raise RecipeError(notes.in_order(), source=recipe.source)
    return expanded


def whole(
    recipe: Recipe, given: Iterable[SocketInputs], opening: Opening
) -> tuple[Recipe, list[SocketInputs]]:
    """Return a recipe that contains the networks that it uses, and the inputs for it.

    A network is read from `NETWORK.yaml` in the folder of the recipe, or else from the cluster. A
    recipe without a source has no folder.

    Raises:
        RecipeError: there is no such network, or it has no such socket.
    """
    expanded = with_networks(recipe, opening)
    inputs = [structs.replace(feed, socket=_entry(expanded, feed.socket)) for feed in given]
    return self_contained(recipe, expanded, opening), inputs


def with_networks(recipe: Recipe, opening: Opening) -> NetworkSpec:
    """Return the network of a recipe with copies of the networks that it uses; see `whole`."""
    if not any(processor.network for processor in recipe.spec.processors):
        return recipe.spec
    return _expand(recipe, with_copies(_network_finder(recipe.source, opening)))


def self_contained(recipe: Recipe, expanded: NetworkSpec, opening: Opening) -> Recipe:
    """Return a recipe that needs no other network, given the result of `with_networks`."""
    return _with_code(structs.replace(recipe, spec=_alone(expanded)), opening)


def _with_code(recipe: Recipe, opening: Opening) -> Recipe:
    """Add the snapshots that a recipe names.

    Without a cluster, their directories may still have them.
    """
    if any(processor.source.snapshot for processor in recipe.spec.processors):
        with suppress(StateUnavailable, SchemaMismatch), opening() as control:
            return structs.replace(recipe, blobs=stored_blobs(control, recipe.spec))
    return recipe


def _network_finder(source: str, opening: Opening) -> Networks:
    def find(name: str) -> NetworkSpec | None:
        file = Path(split_layer_names(source)[0]).parent / f"{name}.yaml"
        if source and file.is_file():
            spec = recipe_reading.read(str(file), warns=False)[0].spec
            if spec.name == name:
                return spec
        with opening() as control:
            return _applied_spec(control, in_environment(name, control.environment))

    return find


def _entry(spec: NetworkSpec, socket: str) -> str:
    entry_point = entry(spec, socket)
    return entry_point[0] if entry_point else socket


def _alone(spec: NetworkSpec) -> NetworkSpec:
    """Return a network whose copies are processors like all others."""
    return structs.replace(
        spec,
        processors=tuple(
            structs.replace(processor, original=None)
            for processor in spec.processors
            if not processor.network
        ),
    )
