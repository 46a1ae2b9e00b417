"""Plugs of a description, as values of a recipe."""

from __future__ import annotations

from collections import defaultdict

from flowctl.model.addresses import named_queue, split_socket
from flowctl.recipe.load.wiring import cycles
from flowctl.recipe.pyfi.draft import ConversionDraft, Values, valid_name
from flowctl.recipe.pyfi.section import Section


def read_plugs(draft: ConversionDraft, network: Section) -> list[Values]:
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
    known = set(draft.sockets.values())
    for key in ("from", "to"):
        if plug[key] not in known:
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
