"""Makes a failing flow as small as possible, and describes it."""

from collections.abc import Callable, Iterator
from copy import deepcopy
from dataclasses import fields, replace
from functools import partial
from pathlib import Path
from typing import Any

import yaml

from tests.simulation.course import Outcome
from tests.simulation.expressions import expression
from tests.simulation.grammar import is_specified
from tests.simulation.graph import FAR, HOME, INNER, Cluster, Flow, Node, Part, Plug, Send
from tests.simulation.recipes import SIMULATED, Layout, documents

Edit = Callable[[Flow], object]
MOST_RUNS = 150
_BEHAVIOUR = ("failures", "padding", "stalls", "cancels", "processor", "fails_after", "diverges")
_PLAIN = Node("")


def shrink(outcome: Outcome, simulate: Callable[[Flow], Outcome]) -> Iterator[Outcome]:
    """Yield the outcomes of ever smaller flows that break the same law first."""
    law = outcome.violations[0].law
    runs = 0
    has_shrunk = True
    while has_shrunk:
        has_shrunk = False
        for edit in list(_edits(outcome.flow)):
            flow = deepcopy(outcome.flow)
            try:
                edit(flow)
            except LookupError:  # an earlier edit has removed its object
                continue
            if runs == MOST_RUNS or repr(flow) == repr(outcome.flow):
                continue
            if _is_well_formed(flow) and is_specified(flow):
                runs += 1
                smaller = simulate(flow)
                if smaller.violations and smaller.violations[0].law == law:
                    outcome = smaller
                    has_shrunk = True
                    yield outcome


def _edits(flow: Flow) -> Iterator[Edit]:
    """Yield edits, those that remove most first."""
    for index in reversed(range(len(flow.operations))):
        yield lambda own, index=index: own.operations.pop(index)
    for index in reversed(range(len(flow.disturbances))):
        yield lambda own, index=index: own.disturbances.pop(index)
    if flow.cluster:
        for name in ("crashes", "outages", "long_calls"):
            for index in reversed(range(len(getattr(flow.cluster, name)))):
                yield lambda own, name=name, index=index: getattr(own.cluster, name).pop(index)
        for name in ("workers", "hides_deliveries", "send_pause", "prefetch"):
            yield lambda own, name=name: setattr(own.cluster, name, getattr(Cluster, name))
    for name in flow.nodes:
        yield partial(_remove_from, name)
    for index in reversed(range(len(flow.sends))):
        yield lambda own, index=index: own.sends.pop(index)
    yield partial(_move_home, INNER)
    yield partial(_move_home, FAR)
    for name in reversed(flow.nodes):
        yield partial(_bypass, name)
    for plug in flow.plugs:
        yield partial(_remove_plug, _identity(plug))
    yield lambda own: setattr(own, "ending", "retry")
    yield lambda own: setattr(own, "sequel", "")
    for name, node in flow.nodes.items():
        yield partial(_make_task, name)
        yield from _composition_edits(node)
        for key in node.keys.keys() - {"wait", "overlap", "timezone"}:
            yield partial(_remove_key, name, key)
        for attribute in _BEHAVIOUR:
            if attribute == "processor" and (node.composes or node.role):
                continue  # only a task of an app can return steps, handle a failure or poll
            yield lambda own, n=name, a=attribute: setattr(own.nodes[n], a, getattr(_PLAIN, a))
        for choice in dict.fromkeys(node.table) if len(node.table) > 1 else ():
            yield partial(_fix_table, name, choice)
    for plug in flow.plugs:
        for key in plug.keys.keys() - {"allow_cycle"}:
            yield partial(_remove_plug_key, _identity(plug), key)
    for index in range(len(flow.sends)):
        for option in fields(Send)[2:]:
            yield lambda own, at=index, o=option: setattr(own.sends[at], o.name, o.default)


def _composition_edits(node: Node) -> Iterator[Edit]:
    for attribute in ("returns", "loop"):
        if part := getattr(node, attribute):
            for smaller in (None, *_smaller_parts(part)):
                yield partial(_replace_composition, node.name, attribute, part, smaller)
    for rounds in (2, node.rounds // 2, node.rounds - 1):
        if 2 <= rounds < node.rounds:
            yield lambda own, rounds=rounds: setattr(own.nodes[node.name], "rounds", rounds)


def _smaller_parts(part: Part) -> Iterator[Part]:
    """Yield a part with one simplification, at any depth."""
    for inner in part.parts:
        yield replace(inner, input=part.input)
    for index, inner in enumerate(part.parts):
        before = part.parts[:index]
        after = part.parts[index + 1 :]
        if len(part.parts) > 2:
            yield replace(part, parts=before + after)
        for smaller in _smaller_parts(inner):
            yield replace(part, parts=(*before, smaller, *after))
    if part.size > 1:
        yield replace(part, size=part.size - 1)
    if part.on_failure != "stop":
        yield replace(part, on_failure="stop")
    if part.input != "result":
        yield replace(part, input="result")


def _replace_composition(
    name: str, attribute: str, former: Part, smaller: Part | None, flow: Flow
) -> None:
    node = flow.nodes[name]
    if getattr(node, attribute) == former:  # otherwise this would undo an earlier edit
        setattr(node, attribute, smaller)
        _prune(flow)


def _identity(plug: Plug) -> tuple[str, ...]:
    return plug.source, plug.target, plug.on, plug.route, plug.argument, plug.gather


def _plugs(flow: Flow) -> dict[tuple[str, ...], Plug]:
    return {_identity(plug): plug for plug in flow.plugs}


def _prune(flow: Flow) -> None:
    """Remove the sockets that no send reaches."""
    flow.sends = [send for send in flow.sends if send.target in flow.nodes]
    reached = {send.target for send in flow.sends}
    for _ in flow.nodes:
        reached |= {p.target for p in flow.plugs if p.source in reached and p.target in flow.nodes}
        reached |= {step for name in reached for step in flow.nodes[name].called}
    flow.nodes = {name: node for name, node in flow.nodes.items() if name in reached}
    flow.plugs = [plug for plug in flow.plugs if {plug.source, plug.target} <= reached]
    for node in flow.nodes.values():
        if len(node.parameters) > 2:
            plugged = {plug.argument for plug in flow.entering(node.name)}
            node.parameters = tuple(name for name in node.parameters if name in plugged)
            node.optional = tuple(name for name in node.optional if name in plugged)


def _remove_from(name: str, flow: Flow) -> None:
    if not flow.nodes[name].is_step:
        del flow.nodes[name]
        _prune(flow)


def _remove_plug(identity: tuple[str, ...], flow: Flow) -> None:
    flow.plugs.remove(_plugs(flow)[identity])
    _prune(flow)


def _remove_plug_key(identity: tuple[str, ...], key: str, flow: Flow) -> None:
    del _plugs(flow)[identity].keys[key]


def _bypass(name: str, flow: Flow) -> None:
    """Connect the plugs into a socket with those from it."""
    entering = [plug for plug in flow.entering(name) if plug.argument in ("", "a")]
    if not entering or flow.nodes[name].lap:
        return
    for after in flow.leaving(name, "result"):
        for before in entering:
            plug = replace(before, target=after.target, argument=after.argument)
            plug.gather = after.gather or before.gather
            plug.keys = before.keys | after.keys
            flow.plugs.append(plug)
    _remove_from(name, flow)


def _move_home(network: str, flow: Flow) -> None:
    for node in flow.nodes.values():
        if node.network == network:
            node.network = HOME


def _make_task(name: str, flow: Flow) -> None:
    node = flow.nodes[name]
    if node.kind not in ("task", "program") and not node.lap:
        flow.nodes[name] = replace(node, kind="task", table=(), routes=(), steps=(), canvas_keys={})
        for key in ("stream", "timeout"):
            node.keys.pop(key, None)
        flow.plugs = [p for p in flow.plugs if p.source != name or p.on in ("result", "error")]
        for plug in flow.leaving(name):
            plug.route = ""
        _prune(flow)


def _remove_key(name: str, key: str, flow: Flow) -> None:
    keys = flow.nodes[name].keys
    del keys[key]
    if key in ("every", "cron"):
        del keys["overlap"]
        keys.pop("timezone", None)
        keys.pop("paused", None)


def _fix_table(name: str, choice: Any, flow: Flow) -> None:
    flow.nodes[name].table = (choice,)


def _is_well_formed(flow: Flow) -> bool:
    """Return whether a flow keeps the conditions under which the grammar draws its features."""
    nodes = flow.nodes
    for plug in flow.plugs:
        source, target = nodes[plug.source], nodes[plug.target]
        if plug.gather and (plug.gather not in nodes or nodes[plug.gather].kind != "generator"):
            return False
        is_sendable = {source.processor, target.processor} == {"typed"} and not plug.keys
        is_plain = {source.kind, target.kind} == {"task"} and not (plug.gather or plug.argument)
        if plug.on == "send" and not (is_sendable and is_plain):
            return False
        is_border = source.network != target.network
        if is_border and not (is_plain and plug.on == "result"):
            return False
        can_expire = "ttl" in plug.keys.get("queue", {})
        if can_expire and (plug.gather or plug.argument or len(flow.entering(plug.target)) > 1):
            return False
        if "until" in plug.keys.get("delay", {}) and not (is_plain and plug.on == "result"):
            return False
    return bool(flow.sends) and all(_is_node_well_formed(flow, node) for node in nodes.values())


def _is_node_well_formed(flow: Flow, node: Node) -> bool:
    entering = flow.entering(node.name)
    arguments = [plug.argument for plug in entering]
    delays = [plug.keys["delay"]["duration"] for plug in entering if "delay" in plug.keys]
    conditions = (
        node.parameters == ("x",)
        or (set(arguments) == set(node.parameters) and len(arguments) > 1),
        "wait" not in node.keys or len(arguments) == len(node.parameters),
        not node.diverges or (node.is_stream and "broken" in node.failures),
        "once" not in node.failures or "retry" in node.keys,
        "ignore" not in node.table or "timeout" in node.keys,
        node.cancels != "waiting" or node.join == {"by": "key"},
        set(delays) <= ({"cancel"} if node.cancels == "delayed" else {"delay"}),
        node.kind != "segment" or all(flow.nodes[p.source].kind == "listing" for p in entering),
        node.kind != "program" or node.composes,
        all(_can_be_written(part, "first") for part in (node.returns, node.loop) if part),
    )
    return all(conditions)


def _can_be_written(part: Part, place: str) -> bool:
    """Return whether Python has an expression for a part.

    A "first" part has arguments, a "later" one follows it in a chain, and an "open" one is composed without arguments.
    """
    if part.input != "result" and place != "later":
        return False
    if part.input == "extra":
        return part.form == "call"
    has_arguments = place == "first" or part.input == "own"
    if not has_arguments or part.form == "map":
        is_allowed = has_arguments or part.form != "map"
        return is_allowed and all(_can_be_written(inner, "open") for inner in part.parts)
    others = "later" if part.form == "chain" else "first"
    return all(
        _can_be_written(inner, others if index else "first")
        for index, inner in enumerate(part.parts)
    )


def describe(flow: Flow) -> str:
    """Return the recipes of a flow without their code, what its functions do, and its sends."""
    lines = []
    for document in documents([flow], Layout(Path(), SIMULATED)).values():
        lines.append(f"network: {document['network']}\nprocessors:")
        for name, processor in document["processors"].items():
            processor.pop("source", None)
            lines.append(f"  {name}: {_one_line(processor)}")
        lines += ["plugs:", *(f"  - {_one_line(plug)}" for plug in document["plugs"])]
    for node in flow.nodes.values():
        names = ("kind", "table", "optional", "lap", *_BEHAVIOUR)
        own = [f"{n}={getattr(node, n)}" for n in names if getattr(node, n) != getattr(_PLAIN, n)]
        own += [
            " ".join(["sends", plug.target, *plug.options])
            for plug in flow.leaving(node.name, "send")
        ]
        if node.loop:
            own.append(f"returns {expression(node.loop)} before round {node.rounds}")
        if node.returns:
            own.append(
                f"{'sends' if node.kind == 'program' else 'returns'} {expression(node.returns)}"
            )
        if own:
            lines.append(f"# {node.name}: {', '.join(own)}")
    for send in flow.sends:
        options = [
            f"{o.name}={getattr(send, o.name)}"
            for o in fields(Send)[2:]
            if getattr(send, o.name) != o.default
        ]
        lines.append(" ".join([f"# send r{send.number} to {send.target}", *options]))
    if flow.cluster:
        lines.append(f"# on {flow.cluster}")
    return "\n".join([*lines, f"# then: {flow.ending}; {flow.sequel}".rstrip("; ")])


def _one_line(value: Any) -> str:
    return yaml.safe_dump(value, default_flow_style=True, sort_keys=False, width=10_000).strip()
