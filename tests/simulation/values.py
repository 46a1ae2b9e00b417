"""What the generated functions compute. Both they and the interpreter use it.

A value is an object. Its `name` says which calls made it, such as `s3(s2(r0)#1)`, so values are unique, except behind
an empty list or a schedule. Its `number` selects from the tables of nodes, `key` is the field of joins, and `part` that
of limits. `laps` ends a loop of plugs, and `round` that of a task which calls itself. The functions add their `run`.
"""

import hashlib
from collections.abc import Sequence
from typing import Any, NamedTuple

from tests.simulation.graph import Node, Part, Send

Arguments = dict[str, Any]
DATA = 4
"""The number of the value that a socket of the type `data` sends."""
SCHEMA = {"not": {"type": "object", "required": ["part"], "properties": {"part": {"const": "p1"}}}}
_LONGEST_NAME = 150
_WITHOUT_INPUT = ("incomplete", "StepError")
"""Failures whose description may have one of several inputs; `composition_laws.py` checks those of steps."""
_LARGEST_KEPT = 64 * 1024
_SMALLEST_STORED = 1024 * 1024


class Described(NamedTuple):
    """The description of a failure in short."""

    type: str
    input: str
    task_input: str | None
    """None without that key."""


def first_value(number: int, padding: int = 0) -> dict[str, Any]:
    """Return the input of a run."""
    return _value(f"r{number}", number, f"k{number}", 0, padding)


def sent_arguments(send: Send) -> Arguments:
    """Return the arguments with which a send starts its run."""
    extra = {"extra": True} if send.form == "optional" else {}
    return {"x": first_value(send.number, send.padding), **extra}


def trace_of(number: int) -> str:
    """Return the `traceparent` with which a run is sent; every second one has none."""
    return "" if number % 2 else f"00-{number + 1:032x}-{1:016x}-01"


def _value(name: str, number: int, key: str, laps: int, padding: int) -> dict[str, Any]:
    return {
        "name": name,
        "number": number,
        "key": key,
        "part": f"p{number % 2}",
        "laps": laps,
        "round": 0,
        "past": "2020-01-01 00:00",
        "padding": "x" * padding,
    }


def text(value: Any) -> str:
    """Return a value in short. Lists are sorted, because their order is checked separately."""
    if isinstance(value, list):
        return f"[{','.join(sorted(map(text, value)))}]"
    if not isinstance(value, dict):
        return repr(value)[:40]
    if "name" in value:
        return value["name"] + (f"~{len(value['padding'])}" if value["padding"] else "")
    if "traceback" in value:
        known = "" if value["type"] in _WITHOUT_INPUT else text(_parts(value))
        return f"!{value['type']}{known}"
    if "value" in value:
        return f"{'rejected' if 'by' in value else 'request'}:{text(value['value'])}"
    return "{" + ",".join(f"{name}={text(value[name])}" for name in sorted(value)) + "}"


def ordered_text(value: Any) -> str:
    """Return a value in short, with all lists in their order."""
    return f"[{','.join(map(ordered_text, value))}]" if isinstance(value, list) else text(value)


def input_text(arguments: Arguments) -> str:
    """Return the input of a function in short."""
    return text(arguments["x"] if list(arguments) == ["x"] else arguments)


def _parts(value: Any) -> list[Any]:
    """Return the values in a list, in arguments, or in the description of a failure, request or rejection."""
    if isinstance(value, list):
        return [part for item in value for part in _parts(item)]
    if not isinstance(value, dict):
        return []
    if "name" in value:
        return [value]
    if "traceback" in value:
        return [] if value["type"] in _WITHOUT_INPUT else _parts(value["input"])
    return _parts(value["value"] if "value" in value else list(value.values()))


def runs_of(arguments: Arguments) -> list[str]:
    """Return the runs whose functions have made the values in an input."""
    return sorted({part["run"] for part in _parts(arguments) if "run" in part})


def number_of(value: Any) -> int:
    return sum(part["number"] for part in _parts(value))


def choose(table: Sequence[Any], value: Any) -> Any:
    """Return the entry of a table for an input; None if the table is empty."""
    return table[number_of(value) % len(table)] if table else None


def field_of(value: Any, name: str) -> Any:
    """Return a field of a value; None for lists and descriptions."""
    return value.get(name) if isinstance(value, dict) else None


def result(node: Node, arguments: Arguments, index: int | None = None) -> dict[str, Any]:
    """Return the result of a function, or the value that it yields at an index."""
    parts = _parts(arguments)
    inner = input_text(arguments)
    if len(inner) > _LONGEST_NAME:
        inner = hashlib.sha256(inner.encode()).hexdigest()[:10]
    name = f"{node.name}({inner})"
    number = number_of(arguments)
    key = min((part["key"] for part in parts), default="none")
    laps = max((part["laps"] for part in parts), default=0) + (node.lap == "count")
    if index is not None:
        return _value(f"{name}#{index}", number + index, f"{key}.{index}", laps, node.padding)
    reached = max((part["round"] for part in parts), default=0)
    if node.loop:  # the next round chooses other entries of the tables
        number += 1
        reached = (reached + 1) % node.rounds
    return _value(name, number, key, laps, node.padding) | {"round": reached}


def output(node: Node, arguments: Arguments) -> Any:
    """Return the result of a function, or the list of the values of a generator."""
    if node.kind in ("generator", "listing"):
        return yielded(node, arguments)
    return result(node, arguments)


def returned(node: Node, arguments: Arguments) -> Part | None:
    """Return the composition that a task makes of its `result`; None if it returns that value itself."""
    if node.loop and result(node, arguments)["round"]:
        return node.loop
    return None if choose(node.table, arguments) is False else node.returns


def items(value: dict[str, Any], count: int) -> list[dict[str, Any]]:
    """Return the items of a map."""
    found = []
    for index in range(count):
        number = value["number"] + index
        own = {"name": f"{value['name']}@{index}", "number": number, "part": f"p{number % 2}"}
        found.append(value | own)
    return found


def description(kind: str, arguments: Arguments) -> dict[str, Any]:
    """Return what an error plug gets, as far as it is compared."""
    return {"type": kind, "traceback": "", "input": arguments}


def is_description(value: Any) -> bool:
    return isinstance(value, dict) and "traceback" in value


def described(failure: dict[str, Any]) -> Described:
    task_input = text(_parts(failure["task_input"])) if "task_input" in failure else None
    return Described(failure["type"], text(_parts(failure["input"])), task_input)


def kept(failure: dict[str, Any]) -> dict[str, Any]:
    """Return a description as a canvas keeps it: without a large input, unless that is stored separately."""
    sizes = (len(part["padding"]) for part in _parts(failure["input"]))
    size = sum(own for own in sizes if own < _SMALLEST_STORED)
    return failure | {"input": None} if size > _LARGEST_KEPT else failure


def yielded(node: Node, arguments: Arguments, *, is_broken: bool = False) -> list[dict[str, Any]]:
    """Return the values of a generator, or of a function that returns a list."""
    found = [result(node, arguments, index) for index in range(choose(node.table, arguments))]
    if is_broken and node.diverges:
        return [value | {"name": f"{value['name']}?"} for value in found]
    return found


def passes(node: Node, value: Any) -> bool:
    """Return the answer of a gate."""
    if node.lap == "test":
        return any(part["laps"] % 3 for part in _parts(value))
    return bool(choose(node.table, value))


def verdict(node: Node, value: Any, *, is_repaired: bool) -> str:
    """Return what a person does at an approval: approve, reject, cancel, forget, or ignore until the repair."""
    chosen = choose(node.table, value)
    return "approve" if chosen == "ignore" and is_repaired else chosen
