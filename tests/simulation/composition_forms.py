"""Names the forms of composition that run in a flow, so that a test can count them."""

from collections.abc import Callable

from tests.simulation.compositions import Composition, Failed
from tests.simulation.graph import Flow, Node, Part
from tests.simulation.interpreter import Interpreter

Condition = Callable[[Flow, Composition], object]


def _nodes(composition: Composition) -> list[Node]:
    return [composition.node, *(step.node for step in composition.steps.values())]


def _part(has_form: Callable[[Part], object]) -> Condition:
    return lambda _, own: any(has_form(part) for node in _nodes(own) for part in node.parts)


def _step(has_form: Callable[[Node], object]) -> Condition:
    return lambda _, own: any(has_form(step.node) for step in own.steps.values())


def _failure(kind: str) -> Condition:
    return lambda _, own: any(step.failure == kind for step in own.steps.values())


def _plug_from(on: str, *, has_failed: bool) -> Condition:
    return lambda flow, own: _has_failed(own) == has_failed and flow.leaving(own.node.name, on)


def _has_failed(composition: Composition) -> bool:
    return isinstance(composition.outcome, Failed)


def _is_nested(_flow: Flow, composition: Composition) -> bool:
    return any(node.composes and node is not composition.node for node in _nodes(composition))


def _recurs(_flow: Flow, composition: Composition) -> bool:
    names = [node.name for node in _nodes(composition) if node.loop]
    return len(names) > len(set(names))


def _is_awaited(flow: Flow, composition: Composition) -> bool:
    reached = flow.reach(flow.leaving(composition.node.name, "result"))
    return any(plug.gather or plug.argument for plug in reached)


def _has_key(flow: Flow, composition: Composition) -> bool:
    return any(send.form == "twice" and send.target == composition.node.name for send in flow.sends)


FORMS: dict[str, Condition] = {
    "returned": lambda _, own: own.node.kind == "task",
    "sent by a program": lambda _, own: own.node.kind == "program",
    "sent twice with a key": _has_key,
    "nested": _is_nested,
    "in a canvas": lambda _, own: own.node.steps,
    "recursive": _recurs,
    "chain": _part(lambda part: part.form == "chain"),
    "parallel": _part(lambda part: part.form == "parallel"),
    "map": _part(lambda part: part.form == "map"),
    "empty map": _part(lambda part: part.form == "map" and not part.size),
    "further argument": _part(lambda part: part.input == "extra"),
    "ignored result": _part(lambda part: part.input == "own"),
    "failed": lambda _, own: _has_failed(own),
    "omitted or kept failure": lambda _, own: any(
        s.failure and s.extent for s in own.steps.values()
    ),
    "approval": _step(lambda node: node.kind == "approval"),
    "rejection": _failure("rejected"),
    "timeout": _failure("timeout"),
    "cancelled step": _failure("cancelled"),
    "ended branch": lambda _, own: any(not step.is_certain for step in own.steps.values()),
    "generator as a step": _step(lambda node: node.kind == "generator"),
    "step with plugs": lambda flow, own: any(
        flow.leaving(step.node.name, "result") for step in own.steps.values()
    ),
    "step with a limit": _step(lambda node: {"limit", "fair"} & node.keys.keys()),
    "step with retries": _step(lambda node: "retry" in node.keys),
    "step with a rate": _step(lambda node: "rate" in node.keys),
    "step with a batch": _step(lambda node: "batch" in node.keys),
    "step with a length": _step(lambda node: "queue" in node.keys),
    "task with a limit or rate": lambda _, own: {"limit", "fair", "rate"} & own.node.keys.keys(),
    "behind a join": lambda _, own: len(own.node.parameters) > 1,
    "behind a gather": lambda flow, own: any(plug.gather for plug in flow.entering(own.node.name)),
    "before a gather or join": _is_awaited,
    "result over a plug": _plug_from("result", has_failed=False),
    "failure over an error plug": _plug_from("error", has_failed=True),
}

FEATURES: dict[str, Condition] = {
    "a handler runs": lambda _, own: any(not g.handler.is_spare for g in own.guards.values()),
    "a deadline passes": _failure("deadline"),
    "limit": lambda _, own: any({"limit", "fair", "rate"} & n.keys.keys() for n in _nodes(own)),
    "key": lambda flow, own: (
        _has_key(flow, own) or any("key" in plug.options for plug in flow.leaving(own.node.name))
    ),
}
"""Those that the combined flows bring together."""


def most_features(flow: Flow) -> int:
    """Return how many of the `FEATURES` meet in one composition that runs, before any disturbance or retry."""
    started = Interpreter(flow).run(flow.sends).compositions
    counts = (sum(bool(applies(flow, own)) for applies in FEATURES.values()) for own in started)
    return max(counts, default=0)


def forms_of(flow: Flow) -> set[str]:
    """Return the forms that run before any retry. A canvas counts only if one of its steps returns a composition."""
    started = Interpreter(flow).run(flow.sends).compositions
    composed = [own for own in started if any(node.composes for node in _nodes(own))]
    return {name for name, applies in FORMS.items() for own in composed if applies(flow, own)}
