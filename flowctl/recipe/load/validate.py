"""Validation of networks that were not read from text, by the same rules as recipes."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import replace
from itertools import count
from typing import Any

from msgspec import structs

from flowctl.errors import Problem, RecipeError
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.dump import recipe_values
from flowctl.recipe.load.parse import (
    DEEPEST,
    LARGEST,
    MOST_NODES,
    TOO_DEEP,
    TOO_LONG,
    TOO_MANY,
    build_checked,
    extent,
)
from flowctl.recipe.load.tasks import Read
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.document import KeyValue, Listing, MappingNode, Node, Position, Scalar


def validate(
    spec: NetworkSpec, *, source: str, folder: str = "", read: Read | None = None
) -> NetworkSpec:
    """Return the network as `parse(dump(spec))` does, without writing and reading its text.

    Raises:
        RecipeError: the network is invalid. The problems have paths, but no lines.
    """
    found = from_values(recipe_values(spec), source=source, folder=folder, read=read)
    return structs.replace(found, comments=spec.comments)


def from_values(
    values: Mapping[str, Any],
    *,
    source: str,
    folder: str = "",
    read: Read | None = None,
    auto_concurrency: int = 1,
) -> NetworkSpec:
    """Return the network whose recipe has these plain values.

    Raises:
        RecipeError: it is invalid. The problems have paths, but no lines.
    """
    notes = Notes()
    node = tree_of(values)
    if problem := _size_problem(values, node):
        raise RecipeError((Problem(problem),), source=source)
    built = build_checked(node, notes, folder=folder, read=read, auto_concurrency=auto_concurrency)
    if notes.problems or built is None:
        problems = (replace(problem, line=0, column=0) for problem in notes.in_order())
        raise RecipeError(tuple(problems), source=source)
    return built


def _size_problem(values: Mapping[str, Any], node: Node) -> str:
    """Return why the recipe of a network could not be read again, if that is so."""
    if len(json.dumps(values, ensure_ascii=False)) > LARGEST:
        return TOO_LONG
    if node.size > MOST_NODES:
        return TOO_MANY
    return TOO_DEEP if node.depth > DEEPEST else ""


def tree_of(value: Any) -> Node:
    """Return plain values as a tree. Its lines only keep problems in the order of the values."""
    return _node(value, (Position(line, 1) for line in count(1)))


def _node(value: Any, places: Iterator[Position]) -> Node:
    place = next(places)
    if isinstance(value, Mapping):
        entries = tuple(
            KeyValue(str(key), next(places), _node(item, places)) for key, item in value.items()
        )
        size, depth = extent([entry.value for entry in entries])
        return MappingNode(place, entries, size + len(entries), depth)
    if isinstance(value, list | tuple):
        items = tuple(_node(item, places) for item in value)
        return Listing(place, items, *extent([*items]))
    return Scalar(place, value if isinstance(value, str) else json.dumps(value), value)
