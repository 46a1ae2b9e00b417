"""Which sockets an event at another socket can influence, read from the shape of a flow alone."""

from collections.abc import Iterable

from tests.simulation.graph import GUARDS, Flow, Node


def steps_of(flow: Flow, name: str) -> set[str]:
    """Return the steps of the canvas or composition of a socket, at any depth."""
    found: set[str] = set()
    waiting = list(flow.nodes[name].called)
    while waiting:
        if (step := waiting.pop()) not in found:
            found.add(step)
            waiting += flow.nodes[step].called
    return found


def behind(flow: Flow, unsure: Iterable[str], unended: Iterable[str] = ()) -> set[str]:
    """Return the sockets whose calls depend on others.

    The functions of the `unsure` sockets may not run. Those of the `unended` ones have run and made their sends, but
    their compositions may not end.
    """
    found: set[str] = set()
    waiting = [*((name, False) for name in unsure), *((name, True) for name in unended)]
    seen = set(waiting)
    while waiting:
        name, has_run = waiting.pop()
        if not has_run:
            found.add(name)
        plugs = [plug for plug in flow.leaving(name) if not (has_run and plug.on == "send")]
        following = {(plug.target, False) for plug in plugs}
        following |= {(step, False) for step in flow.nodes[name].called}
        following |= {(node.name, True) for node in flow.nodes.values() if name in node.called}
        waiting += following - seen
        seen |= following
    return found


def behind_joins(flow: Flow) -> set[str]:
    """Return the joins, where values wait and runs can meet, and all that depends on them."""
    return behind(flow, (node.name for node in flow.nodes.values() if len(node.parameters) > 1))


def shared_by_runs(flow: Flow) -> set[str]:
    """Return the sockets whose calls in one run can depend on other runs."""
    debounced = (node.name for node in flow.nodes.values() if "debounce" in node.keys)
    return behind_joins(flow) | behind(flow, debounced)


def with_other_inputs(flow: Flow, affected: set[str]) -> set[str]:
    """Return the sockets that may get other inputs than usual if calls of these sockets are lost."""
    nodes = flow.nodes.values()
    adapting = [node.name for node in nodes if node.name in affected and _adapts(flow, node)]
    tolerant = [node.name for node in nodes if _is_tolerant(node) and affected & set(node.called)]
    return behind(flow, adapting, tolerant)


def unrepairable(flow: Flow) -> set[str]:
    """Return the steps whose failure may be omitted or kept, or be beside a rejection, so that no retry runs them."""
    tolerant = (node.name for node in flow.nodes.values() if _is_tolerant(node))
    return beside_rejections(flow).union(*(steps_of(flow, name) for name in tolerant))


def beside_rejections(flow: Flow) -> set[str]:
    """Return the steps of the compositions in which a person rejects or cancels an approval."""
    found = set()
    for name in flow.nodes:
        steps = steps_of(flow, name)
        if any({"reject", "cancel"} & set(flow.nodes[step].table) for step in steps):
            found |= steps
    return found


def behind_failing_commits(flow: Flow, names: Iterable[str]) -> set[str]:
    """Return the sockets that run a further time if calls of these sockets send, and then fail."""
    nodes = (flow.nodes[name] for name in names)
    failing = [node.name for node in nodes if node.commits and "broken" in node.failures]
    return behind(flow, (plug.target for name in failing for plug in flow.leaving(name, "send")))


def _adapts(flow: Flow, node: Node) -> bool:
    """Return whether a socket runs because of a loss, or without a lost value."""
    for plug in flow.entering(node.name):
        omits = plug.keys.get("on_failure") in ("omit", "omit_items")
        if omits or plug.on in ("error", "request"):  # an approval asks again after an undo
            return True
    return len(node.parameters) > 1 or "debounce" in node.keys or node.diverges


def _is_tolerant(node: Node) -> bool:
    omits = any(part.on_failure == "omit" or part.form == "deadline" for part in node.parts)
    return omits or _catches(node) or node.canvas_keys.get("errors") == "keep"


def guarded(flow: Flow) -> set[str]:
    """Return the steps whose failure may be caught."""
    catching = (node.name for node in flow.nodes.values() if _catches(node))
    return {step for name in catching for step in steps_of(flow, name)}


def _catches(node: Node) -> bool:
    return any(part.on_failure == "catch" or part.form in GUARDS for part in node.parts)
