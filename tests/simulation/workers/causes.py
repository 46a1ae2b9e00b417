"""Recognizes the known faults of the engine that need stepped workers; see `known_faults.py`."""

from __future__ import annotations

from tests.simulation.graph import Flow, Node
from tests.simulation.laws import Violation


def result_waits_in_queue(violation: Violation, flow: Flow) -> bool:
    return _waits_behind_inputs(violation, flow) or _meets_full_queue(violation, flow)


def _waits_behind_inputs(violation: Violation, flow: Flow) -> bool:
    """Return whether a late call needs the result of a composition whose task holds its inputs back."""
    if violation.law != due_work.LATE:
        return False
    waiting = due_work.unseen_before(flow, violation.detail.partition(" ")[0])
    before = [flow.nodes[plug.source] for node in waiting for plug in flow.entering(node.name)]
    around = [caller for node in waiting for caller in due_work.callers_of(flow, node)]
    steps = [step for node in (*before, *around) for step in due_work.steps_of(flow, node)]
    return any(
        node.composes and ("rate" in node.keys or due_work.has_back_pressure(flow, node))
        for node in (*before, *steps)
    )


def _meets_full_queue(violation: Violation, flow: Flow) -> bool:
    """Return whether work has stopped at a task whose queue is as limited as that of one of its steps."""
    return any(
        any(map(_is_limited, due_work.steps_of(flow, node))) for node in _full(violation, flow)
    )




def _is_limited(node: Node) -> bool:
    return "max_length" in node.keys.get("queue", {})


def _full(violation: Violation, flow: Flow) -> list[Node]:
    """Return the tasks that return compositions, and in whose limited queues work has stopped."""
    if violation.law != due_work.STOPPED:
        return []
    limited = (node for node in flow.nodes.values() if node.composes and _is_limited(node))
    return [node for node in limited if f"home.{node.processor}.{node.name}:" in violation.detail]
