"""The conversion of a whole description."""

from __future__ import annotations

import json
from pathlib import PurePath
from typing import NamedTuple

from flowctl.errors import Problem, RecipeError
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.build import build
from flowctl.recipe.load.check import check
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import compose, is_for_pyfi, read_tree
from flowctl.recipe.load.read import read
from flowctl.recipe.pyfi.draft import ConversionDraft, ReadCode, Values, read_queues, valid_name
from flowctl.recipe.pyfi.placement import place
from flowctl.recipe.pyfi.plugs import read_plugs
from flowctl.recipe.pyfi.processors import add_processor
from flowctl.recipe.pyfi.section import Section
from flowctl.recipe.syntax.diagnostics import Notes
from flowctl.recipe.syntax.schema import RECIPE

_ROOT = {
    "work": "flowctl records calls: flowctl ls calls",
    "jobs": "write `cron` or `every` at a socket of the recipe",
    "executions": "send the values: flowctl send SOCKET JSON",
}


class Converted(NamedTuple):
    """A recipe, and what people should know about the conversion."""

    text: str
    remarks: tuple[Problem, ...]
    """What has no equivalent or was changed, in the order of the description."""


def convert(text: str, *, source: str, read_code: ReadCode = lambda _source: None) -> Converted:
    """Return the recipe of a description.

    Arguments of plugs are checked if `read_code` returns the code of their target.

    Raises:
        RecipeError: it cannot be read, or the recipe would be invalid.
    """
    notes = Notes()
    node = read_tree(text, notes, keep_last=True)
    if node is None:
        raise RecipeError(notes.in_order(), source=source)
    if not is_for_pyfi(node):
        remedy = "`network` must be a mapping; recipes need no conversion"
        raise RecipeError((Problem("not a description for PYFI", remedy=remedy),), source=source)
    root = Section(node, "", notes)
    root.text("version")
    network = root.section("network")
    name = network.text("name")
    if not name:
        network.note("", "the network has no name", 'it is called "imported" now')
    draft = ConversionDraft(network=valid_name(name or "imported"), read_code=read_code)
    draft.comments.above(
        "version", f"Converted from {PurePath(source).name}, which was written for PYFI."
    )
    if name and name != draft.network:
        draft.comments.above("network", f'formerly "{name}"')
    values = _values(draft, network)
    root.close(_ROOT)
    spec = _validate(values, draft, notes, source)
    return Converted(draft.comments.insert(dump(spec)), notes.in_order())


def _values(draft: ConversionDraft, network: Section) -> Values:
    read_queues(draft, network)
    for name, section in network.sections("processors"):
        processor, concurrency = add_processor(draft, name, section)
        draft.processors[processor]["concurrency"] = concurrency
    agents, deployments = place(draft, network)
    scheduler = network.section("scheduler")
    strategy = scheduler.text("strategy").lower() or "balanced"
    scheduler.close({"name": "every scheduler serves all networks"})
    values = {
        "network": draft.network,
        "strategy": strategy,
        "processors": draft.processors,
        "plugs": read_plugs(draft, network),
        "agents": agents,
        "deployments": deployments,
    }
    network.close({})
    return values


def _validate(values: Values, draft: ConversionDraft, notes: Notes, source: str) -> NetworkSpec:
    """Return the network of a recipe, in the order of the description.

    Raises:
        RecipeError: it is invalid; the positions are those in the description.
    """
    recipe_notes = Notes()
    built = build(
        read(RECIPE, compose(json.dumps(values), recipe_notes), "", recipe_notes) or {},
        "",
        recipe_notes,
    )
    check(built.spec, recipe_notes, plug_paths=built.plug_paths)
    if not recipe_notes.problems:
        return built.spec
    known = len(notes.problems)
    for problem in recipe_notes.problems:
        path = problem.path
        while path and path not in draft.origins:
            path = path[: max(path.rfind("."), path.rfind("["), 0)]
        notes.add(draft.origins.get(path, "network"), problem.message, problem.remedy)
    raise RecipeError(tuple(notes.problems[known:]), source=source)
