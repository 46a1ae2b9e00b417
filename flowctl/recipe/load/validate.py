"""Validation of networks that were not read from text, by the same rules as recipes."""

import json
from collections.abc import Collection, Mapping
from typing import Any

from msgspec import structs

from flowctl.errors import Problem, RecipeError
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.applications import Discover
from flowctl.recipe.load.combinations import SECOND_LIST
from flowctl.recipe.load.dump import recipe_values
from flowctl.recipe.load.layers import Layer
from flowctl.recipe.load.parse import (
    DEEPEST,
    LARGEST,
    MOST_NODES,
    TOO_DEEP,
    TOO_LONG,
    TOO_MANY,
    parse_layers,
)
from flowctl.recipe.load.partitions import ON_CANVAS
from flowctl.recipe.load.tasks import Read
from flowctl.recipe.syntax.document import MappingNode, Node, tree_of


def validate(
    spec: NetworkSpec,
    *,
    source: str,
    folder: str = "",
    read: Read | None = None,
    is_stored: bool = False,
) -> NetworkSpec:
    """Return the network as `parse(dump(spec))` does, without writing and reading its text.

    With `is_stored`, it may have what only an earlier release has accepted.

    Raises:
        RecipeError: the network is invalid. The problems have paths, but no lines.
    """
    accepted = (ON_CANVAS, SECOND_LIST) if is_stored else ()
    values = recipe_values(spec)
    validated = from_values(values, source=source, folder=folder, read=read, accepted=accepted)
    return structs.replace(validated, comments=spec.comments)


def from_values(
    values: Mapping[str, Any],
    *,
    source: str,
    folder: str = "",
    read: Read | None = None,
    auto_concurrency: int = 1,
    discover: Discover | None = None,
    accepted: Collection[str] = (),
) -> NetworkSpec:
    """Return the network whose recipe has these plain values.

    Problems whose message is in `accepted` are ignored.

    Raises:
        RecipeError: it is invalid. The problems have paths, but no lines.
    """
    return parse_layers(
        [layer_of(values, source, folder)],
        read=read,
        auto_concurrency=auto_concurrency,
        discover=discover,
        accepted=accepted,
    ).spec


def layer_of(values: Mapping[str, Any], source: str, folder: str) -> Layer:
    """Return the layer that has these plain values.

    Raises:
        RecipeError: they exceed the limits of a recipe.
    """
    document = tree_of(values, source)
    assert isinstance(document, MappingNode)
    if problem := _size_problem(values, document):
        raise RecipeError((Problem(problem),), source=source)
    return Layer(document, source, folder)


def _size_problem(values: Mapping[str, Any], node: Node) -> str:
    """Return why the recipe of a network could not be read again, if that is so."""
    if len(json.dumps(values, ensure_ascii=False)) > LARGEST:
        return TOO_LONG
    if node.size > MOST_NODES:
        return TOO_MANY
    return TOO_DEEP if node.depth > DEEPEST else ""
