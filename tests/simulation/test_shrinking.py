"""The shrinker reduces compositions, and only to those that Python can express."""

from itertools import count

from tests.simulation.composition_forms import forms_of
from tests.simulation.course import Outcome
from tests.simulation.expressions import Steps
from tests.simulation.grammar import draw
from tests.simulation.laws import Violation
from tests.simulation.shrinking import describe, shrink


def simulate_faulty_map(flow):
    """Stand in for an engine whose fault needs only a map that omits failures."""
    for node in flow.nodes.values():
        steps = Steps("home", {name: f"tasks.{name}" for name in node.called})
        for part in filter(None, (node.returns, node.loop)):
            steps.compose(part, {"name": "r0", "number": 0})  # raises for an invalid expression
    omits = any(part.on_failure == "omit" for node in flow.nodes.values() for part in node.parts)
    return Outcome(flow, violations=[Violation("fault", "")] if omits else [])


def test_a_composition_shrinks_to_the_part_that_shows_a_fault():
    flows = (flow for flow in map(draw, count()) if {"nested", "chain"} <= forms_of(flow))
    large = next(outcome for outcome in map(simulate_faulty_map, flows) if outcome.violations)

    small = shrink(large, simulate_faulty_map).flow

    forms = [part.form for node in small.nodes.values() for part in node.parts]
    assert [form for form in forms if form != "call"] == ["map"]
    assert '.map(items(value, 1), on_failure="omit")' in describe(small)
