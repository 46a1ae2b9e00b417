"""A generated flow keeps the laws as a copy in an environment, and nothing reaches production."""

import json
from dataclasses import replace

import pytest

from flowctl.base.text.environments import environment_in_name
from flowctl.model.addresses import network_of
from flowctl.model.calls.call_queries import CallFilter
from tests.simulation import grammar, local, report
from tests.simulation.graph import FAR, HOME, INNER
from tests.simulation.recipes import documents
from tests.simulation.trial import apply

pytestmark = pytest.mark.slow
ENVIRONMENT = "pr-1"
SUFFIX = f"--{ENVIRONMENT}"


class BesideProduction(local.LocalRuntime):
    """Applies the same recipes as production and as a copy, and runs the copy."""

    def apply(self, flow):
        self.layout = replace(self.layout, suffix=SUFFIX)
        of_copy = documents([flow], self.layout)
        unchanged = json.loads(json.dumps(of_copy).replace(SUFFIX, ""))
        apply(self.control, unchanged)
        apply(self.control.in_environment(ENVIRONMENT), unchanged)
        self._networks = [name for name in of_copy if name in (HOME + SUFFIX, FAR + SUFFIX)]
        return ""


def flows_with(network, count):
    """Return the first flows that `plan` accepts and that have sockets in a network."""
    drawn = map(grammar.draw, range(1000))
    chosen = (
        flow
        for flow in drawn
        if not flow.scheduled  # the schedules of a copy are paused
        and any(node.network == network for node in flow.nodes.values())
        and not local.refusal(flow)
    )
    return [next(chosen) for _ in range(count)]


@pytest.mark.parametrize("network", [HOME, FAR, INNER])
def test_a_copy_keeps_the_laws_and_sends_nothing_to_production(network):
    for flow in flows_with(network, 4):
        with local._local_runtime(flow.seed, BesideProduction) as runtime:
            outcome = local.run_on(runtime, flow)
            control = runtime.control
            calls = control.store.traffic.calls
            depths = control.broker.depth(control.broker.queues())
            assert not outcome.violations, report.failure_text(outcome)
            assert calls.count(CallFilter(network=HOME + SUFFIX))
            assert [calls.count(CallFilter(network=name)) for name in (HOME, FAR)] == [0, 0]
            filled = [queue for queue, depth in depths.items() if depth.total]
            assert all(environment_in_name(network_of(queue)) for queue in filled)
