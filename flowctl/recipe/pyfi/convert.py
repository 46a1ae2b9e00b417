"""The conversion of a whole PYFI file, with the plugs between its processors.

`Section.close` reports the keys that were not read, so some keys are read only to accept them.
"""

import json
from collections import defaultdict
from pathlib import PurePath
from typing import NamedTuple

from flowctl.errors import Problem, RecipeError
from flowctl.model.addresses import named_queue, split_socket
from flowctl.model.networks.flow import NetworkSpec
from flowctl.recipe.load.build import build
from flowctl.recipe.load.check import check
from flowctl.recipe.load.dump import dump
from flowctl.recipe.load.parse import compose, is_for_pyfi, read_tree
from flowctl.recipe.load.read import read
from flowctl.recipe.load.wiring import cycles
from flowctl.recipe.pyfi.draft import ConversionDraft, ReadCode, Values, read_queues, valid_name
from flowctl.recipe.pyfi.placement import place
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
        "plugs": _read_plugs(draft, network),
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

    earlier_problems = len(notes.problems)
    for problem in recipe_notes.problems:
        path = problem.path
        while path and path not in draft.origins:
            path = path[: max(path.rfind("."), path.rfind("["), 0)]
        notes.add(draft.origins.get(path, "network"), problem.message, problem.remedy)
    raise RecipeError(tuple(notes.problems[earlier_problems:]), source=source)


def _read_plugs(draft: ConversionDraft, network: Section) -> list[Values]:
    """Return the plugs. Omitted ones become comments, so that people can add them again."""
    by_name: dict[str, Values] = {}
    omitted: list[str] = []
    for name, section in network.sections("plugs"):
        new_name = valid_name(name, by_name)
        path = f"plugs[{len(by_name)}]"
        plug = _plug(draft, section) | {"name": new_name}
        if why := _obstacle(draft, section, plug):
            section.note("", f"{why}, so it was omitted", "it is a comment in the recipe")
            section.section("queue")
            keys_text = ", ".join(f"{key}: {value}" for key, value in plug.items())
            omitted.append(f"- {{{keys_text}}} ({why})")
        else:
            draft.origins[path] = section.path
            by_name[new_name] = plug | draft.queue(
                path, section, named_queue(draft.network, new_name)
            )
            if new_name != name:
                remedy = f'code that uses plugs["{name}"] must use plugs["{new_name}"]'
                section.note("", f'its name is "{new_name}" now', remedy)
        section.close({})

    if omitted:
        where = "plugs[0]" if by_name else "processors"
        for line in ("Omitted plugs:", *omitted):
            draft.comments.above(where, line)

    plugs = list(by_name.values())
    _allow_cycles(draft, plugs)
    _pair_by_arrival(draft, plugs)
    return plugs


def _pair_by_arrival(draft: ConversionDraft, plugs: list[Values]) -> None:
    """Let sockets whose arguments plugs fill combine values in order of arrival, as PYFI does."""
    for plug in plugs:
        if "argument" in plug:
            processor, socket = split_socket(plug["to"])
            draft.processors[processor]["sockets"][socket].setdefault("join", "zip")


def _plug(draft: ConversionDraft, section: Section) -> Values:
    source = section.text("source")
    target = section.text("target")
    kind = section.text("type").upper() or "RESULT"
    argument = section.text("argument")
    if kind not in ("RESULT", "ERROR"):
        section.note("type", f'unknown type "{kind}"', "the plug sends results")
    return {
        "from": draft.sockets.get(source, source),
        "to": draft.sockets.get(target, target),
        **({"on": "error"} if kind == "ERROR" else {}),
        **({"argument": argument} if argument else {}),
    }


def _obstacle(draft: ConversionDraft, section: Section, plug: Values) -> str:
    """Return why a recipe cannot have a plug; empty if it can."""
    if not section.flag("enabled", default=True):
        return "disabled"
    converted_sockets = set(draft.sockets.values())
    for key in ("from", "to"):
        if plug[key] not in converted_sockets:
            return f'there is no socket "{plug[key]}"'
    argument = plug.get("argument")
    if argument and (function := draft.function(plug["to"])) and argument not in function.names():
        return f'{function.name} has no argument "{argument}"'
    return "a socket cannot send to itself" if plug["from"] == plug["to"] else ""


def _allow_cycles(draft: ConversionDraft, plugs: list[Values]) -> None:
    """Allow the plugs that close a cycle, as PYFI does."""
    edges = defaultdict[str, dict[str, list[int]]](dict)
    for index, plug in enumerate(plugs):
        edges[plug["from"]].setdefault(plug["to"], []).append(index)
    while remaining := cycles(edges):
        *_, source, target = remaining[0]
        for index in edges[source].pop(target):
            plugs[index]["allow_cycle"] = True
            draft.comments.beside(f"plugs[{index}]", "closes a cycle")
