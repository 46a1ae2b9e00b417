"""The shrinker reduces compositions, and only to those that Python can express."""

from itertools import count

import pytest

from tests.simulation import report
from tests.simulation.composition_forms import forms_of
from tests.simulation.course import Outcome
from tests.simulation.expressions import Steps
from tests.simulation.grammar import draw
from tests.simulation.guard_grammar import draw_with_guards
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


@pytest.mark.slow
def test_a_composition_shrinks_to_the_part_that_shows_a_fault():
    flows = (flow for flow in map(draw, count()) if {"nested", "chain"} <= forms_of(flow))
    large = next(outcome for outcome in map(simulate_faulty_map, flows) if outcome.violations)

    small = list(shrink(large, simulate_faulty_map))[-1].flow

    forms = [part.form for node in small.nodes.values() for part in node.parts]
    assert [form for form in forms if form != "call"] == ["map"]
    assert '.map(items(value, 1), on_failure="omit")' in describe(small)


@pytest.mark.slow
def test_a_handler_stays_in_its_app():
    processors = set()

    def simulate_and_pass(flow):
        processors.update(node.processor for node in flow.nodes.values() if node.role)
        return Outcome(flow)

    failed = Outcome(draw_with_guards(0), violations=[Violation("fault", "")])
    assert list(shrink(failed, simulate_and_pass)) == []

    assert processors == {"typed"}


def test_an_endless_flow_is_stopped_and_not_shrunk(monkeypatch):
    def simulate_for_ever(_flow):
        while True:
            pass

    monkeypatch.setattr(report, "simulate", simulate_for_ever)
    outcome = report.simulate_within(draw(0), 0.01)

    assert [violation.law for violation in outcome.violations] == ["exception (TimeoutError)"]
    assert list(report.smaller(outcome)) == []
