"""Writes flows as recipes. Several flows can share networks and processors, and so the workers of real daemons."""

import sysconfig
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from flowctl.model.networks.schedule import Schedule
from tests.simulation import values
from tests.simulation.expressions import APPROVALS
from tests.simulation.graph import FAR, HOME, INNER, Flow, Node, Plug

Document = dict[str, Any]
Durations = Mapping[str, float]
SIMULATED: Durations = {
    "batch": 0.05,
    "turn": 12,
    "period": 10,
    "backoff": 15,
    "life": 20,
    "delay": 30,
    "linger": 40,
    "cancel": 600,
    "decision": 900,
    "quiet": 6 * 3600,
    "longest": 12 * 3600,
    "partner": 30 * 86400,
}
"""Seconds for the names that flows have in place of durations. Each of the last four outlasts all before it."""
REAL: Durations = {
    "batch": 0.2,
    "turn": 0.2,
    "period": 2,
    "backoff": 0.2,
    "life": 3,
    "delay": 0.5,
    "linger": 7,
    "cancel": 3600,
    "decision": 15,
    "quiet": 1,
    "longest": 2,
    "partner": 45,
}
PROCESSOR_RATE = 20
"""Calls a second in the processor `rated`."""
PROCESSORS: dict[str, Document] = {
    "plain": {},
    "wide": {"concurrency": 3, "calls_per_executor": 3},
    "typed": {"typed": True},
    "rated": {
        "rate": {"calls": PROCESSOR_RATE, "per": "1s", "scope": "processor"},
        "retry": {"max": 1, "backoff": "1s", "cap": "1s", "on": ["KeyError"]},
        "timeout": "1h",
    },
    "errors": {"track": "errors"},
    "none": {"track": "none"},
}
_TYPES = ("gate", "router", "approval", "schema", "data")
_DURATION_KEYS = ("wait", "max", "per", "backoff", "cap", "timeout", "ttl", "duration", "every")
_IMPORT_PATHS = (str(Path(__file__).parents[2]), sysconfig.get_path("purelib"))
"""Where the executors of daemons find these tests and Django."""
_HEADER = f"""\
import sys
sys.path += [path for path in {_IMPORT_PATHS!r} if path not in sys.path]
from tests.simulation.expressions import Steps
from tests.simulation.functions import Function, given
from tests.simulation.graph import Part
"""
_HANDLER = (
    "def {name}(context, x: Failure | None, extra): return _{name}.handler(context, x, extra)"
)
_CALLS_BY_ROLE = {
    "handler": _HANDLER,
    "reraises": _HANDLER,
    "polls": "def {name}(context, x): _{name}.poll()",
}


@dataclass(frozen=True)
class Layout:
    """The names and durations with which flows run."""

    folder: Path
    """That of the ledgers."""
    durations: Durations
    suffix: str = ""
    """Of the networks; if there is one, the names of sockets have the seed of their flow."""

    def network(self, name: str) -> str:
        return name + self.suffix

    def prefix(self, flow: Flow) -> str:
        return f"f{flow.seed}_" if self.suffix else ""

    def ledger(self, flow: Flow) -> Path:
        return self.folder / f"{flow.seed}.ledger"

    def processor(self, flow: Flow, node: Node) -> str:
        if node.is_canvas_processor:
            return self.prefix(flow) + node.name
        if node.kind == "approval":
            return APPROVALS
        return node.kind if node.kind in _TYPES else node.processor

    def socket(self, flow: Flow, name: str, end: str = "start") -> str:
        """Return `processor.socket` in its own network; `end` selects the socket of a canvas."""
        node = flow.nodes[name]
        socket = end if node.is_canvas_processor else self.prefix(flow) + name
        return f"{self.processor(flow, node)}.{socket}"

    def sockets_of_steps(self, flow: Flow, node: Node) -> dict[str, str]:
        return {name: self.socket(flow, name) for name in node.called}

    def node(self, flow: Flow, socket: str) -> Node | None:
        """Return the node of a socket in a record, if it belongs to this flow."""
        processor, _, name = socket.partition(".")
        name = processor if name in ("start", "complete") else name
        is_own = name.startswith(self.prefix(flow))
        return flow.nodes.get(name.removeprefix(self.prefix(flow))) if is_own else None


def documents(flows: Sequence[Flow], layout: Layout) -> dict[str, Document]:
    """Return the recipes by network, in the order in which they are applied."""
    found: dict[str, Document] = {}
    code: dict[tuple[str, str], list[str]] = defaultdict(list)

    def recipe(flow: Flow, network: str) -> Document:
        name = layout.network(layout.prefix(flow) + INNER if network == INNER else network)
        return found.setdefault(name, {"network": name, "processors": {}, "plugs": []})

    for flow in flows:
        for node in flow.nodes.values():
            if node.kind == "program":
                continue
            own = recipe(flow, node.network)
            _add_socket(own["processors"], flow, node, layout)
            if not node.is_canvas_processor and node.kind not in ("approval", "schema", "data"):
                code[own["network"], layout.processor(flow, node)] += _code(flow, node, layout)
            if node.network == INNER:
                used = {"network": own["network"]}
                recipe(flow, HOME)["processors"][f"{layout.prefix(flow)}sub"] = used
        for plug in flow.plugs:
            ends = {flow.nodes[plug.source].network, flow.nodes[plug.target].network}
            network = ends.pop() if len(ends) == 1 else HOME
            if plug.on != "send":
                recipe(flow, network)["plugs"].append(_plug(flow, plug, network, layout))
    for (network, processor), lines in code.items():
        app = (
            f"from flowctl import App, Failure\napp = App({network!r})\n"
            if processor == "typed"
            else ""
        )
        source = {"code": _HEADER + app + "\n".join(lines) + "\n", "module": f"sim_{processor}"}
        found[network]["processors"][processor]["source"] = source
        if (workers := max(flow.workers for flow in flows)) > 1:
            found[network]["processors"][processor].setdefault("concurrency", workers)
    return dict(sorted(found.items(), key=lambda item: item[0] == layout.network(HOME)))


def _with_durations(keys: Document, layout: Layout) -> Document:
    found = {}
    for key, value in keys.items():
        if isinstance(value, dict):
            found[key] = _with_durations(value, layout)
        elif key in _DURATION_KEYS and value in layout.durations:
            seconds = layout.durations[value]
            found[key] = f"{seconds * 1000:.0f}ms" if seconds < 1 else f"{seconds:.0f}s"
        else:
            found[key] = value
    return found


def _add_socket(processors: Document, flow: Flow, node: Node, layout: Layout) -> None:
    keys = _with_durations(node.keys, layout)
    name = layout.prefix(flow) + node.name
    if (rule := flow.join_rule(node.name)) != node.join:
        keys["join"] = _with_durations(rule, layout)
    if "name" in keys.get("limit", {}):
        keys["limit"]["name"] = layout.prefix(flow) + "shared"
    if node.is_canvas_processor:
        steps = [layout.socket(flow, step) for step in node.steps]
        final = {"final": steps.pop()} if node.kind == "funnel" else {}
        sockets = {"sockets": {"start": keys}} if keys else {}
        processors[name] = {"type": node.kind, "steps": steps} | final | node.canvas_keys | sockets
        return
    if node.kind == "router":
        keys["routes"] = {route: f"{name}_{route}" for route in "ab"}
    if node.kind == "schema":
        keys["schema"] = values.SCHEMA
    if node.kind == "data":
        keys["json"] = values.first_value(values.DATA)
    if node.kind == "gate":
        keys["task"] = name
    if "cron" in keys:
        keys["cron"] = f"*/{layout.durations['period']} * * * * *"
    if node is flow.scheduled and flow.has_keyed_schedule:
        keys = {key: value for key, value in keys.items() if key not in Schedule.__struct_fields__}
    elif node is flow.scheduled:
        keys["payload"] = values.first_value(0)
    own = {"type": node.kind} if node.kind in _TYPES else PROCESSORS[node.processor]
    processors.setdefault(layout.processor(flow, node), {**own, "sockets": {}})["sockets"][name] = (
        keys
    )


def _plug(flow: Flow, plug: Plug, network: str, layout: Layout) -> Document:
    prefix = layout.prefix(flow)

    def address(name: str, end: str) -> str:
        own = flow.nodes[name].network
        if own == network:
            return layout.socket(flow, name, end)
        if own == FAR:
            return f"{layout.network(FAR)}/{layout.socket(flow, name, end)}"
        return f"{prefix}sub.{prefix}{name}"

    source = plug.source
    if flow.nodes[source].network == INNER and network == HOME:
        source = _subnetwork_source(flow, source)
    found = {"from": address(source, "complete"), "to": address(plug.target, "start")}
    if plug.on != "result":
        found["on"] = plug.on
    if name := flow.name_of(plug):
        found["name"] = f"{prefix}{name}"
    if plug.argument and "wait" not in flow.nodes[plug.target].keys:
        found["argument"] = plug.argument
    if plug.route and flow.nodes[plug.source].kind not in ("chooser", "generator"):
        found["route"] = plug.route
    if plug.gather:
        found["gather"] = address(plug.gather, "start")
    found |= _with_durations(plug.keys, layout)
    if found.get("on_failure") == "wait" and flow.seed % 2:  # the default
        del found["on_failure"]
    return found


def _subnetwork_source(flow: Flow, last: str) -> str:
    """Return the entry of the subnetwork if `last` is its only exit, since plugs from both then mean the same."""
    inner = [node.name for node in flow.nodes.values() if node.network == INNER]
    exits = [
        name
        for name in inner
        if all(plug.target not in inner for plug in flow.leaving(name, "result"))
    ]
    return inner[0] if exits == [last] else last


def _code(flow: Flow, node: Node, layout: Layout) -> list[str]:
    """Return the lines that define the function of a node."""
    name = layout.prefix(flow) + node.name
    fields = {**vars(node), "keys": {}}
    steps = f"Steps(app.name, {layout.sockets_of_steps(flow, node)!r})" if node.composes else None
    lines = [f"_{name} = Function({str(layout.ledger(flow))!r}, {steps}, **{fields!r})"]
    required = [parameter for parameter in node.parameters if parameter not in node.optional]
    parameters = ", ".join([*required, *(f"{parameter}=None" for parameter in node.optional)])
    arguments = f"given({', '.join(f'{p}={p}' for p in [*required, *node.optional])})"
    sent = flow.leaving(node.name, "send")
    sends = [f"({layout.prefix(flow)}{plug.target}, {plug.options})" for plug in sent]
    if node.kind == "router":
        for route in "ab":
            lines += [
                f"def {name}_{route}(x, context): return _{name}.route(context, {arguments}, {route!r})"
            ]
    elif node.role in _CALLS_BY_ROLE:
        lines += [
            "@app.task(context=True, processor='typed')",
            _CALLS_BY_ROLE[node.role].format(name=name),
        ]
    elif "batch" in node.keys:
        lines += [f"def {name}(x, context): return _{name}.batch(context, x)"]
    elif node.kind == "chooser":
        lines += [
            f"def {name}(x, context, routes): return _{name}.chooser(context, {arguments}, routes)"
        ]
    elif node.routes:
        lines += [
            f"def {name}(x, context, routes):",
            f"    yield from _{name}.choosing_generator(context, {arguments}, routes)",
        ]
    elif sends or node.composes or any(plug.on == "send" for plug in flow.entering(node.name)):
        lines += [
            "@app.task(context=True, processor='typed')",
            f"def {name}(context, {parameters}):",
            f"    return _{name}.sender(context, {arguments}, [{', '.join(sends)}])",
        ]
    else:
        verb = "yield from" if node.kind == "generator" else "return"
        lines += [
            f"def {name}({parameters}, *, context): {verb} _{name}.{node.kind}(context, {arguments})"
        ]
    return lines
