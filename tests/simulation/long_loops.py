"""Gives a few flows a loop of hundreds of rounds, because a fault may show only at such a depth."""

from copy import deepcopy
from random import Random

from tests.simulation.grammar import MOST_STEPS, count_steps, is_specified
from tests.simulation.graph import Flow

ROUNDS = 500
"""Half of what the manual allows."""
_SHARE = 0.08
"""Of the flows with a plain loop. That is about one flow in 1,000, and each takes as long as 20 others."""


def with_long_loop(flow: Flow) -> Flow:
    """Return the flow itself, or rarely its first run with a long loop that fails in a drawn round."""
    random = Random(f"loop/{flow.seed}")
    has_large_values = any(item.padding for item in (*flow.nodes.values(), *flow.sends))
    if random.random() >= _SHARE or flow.scheduled or has_large_values:
        return flow
    for node in flow.nodes.values():
        if node.loop and node.loop.form == "call" and not node.keys:
            longer = deepcopy(flow)
            longer.sends = [send for send in longer.sends if send.number == 0]
            loop = longer.nodes[node.name]
            loop.rounds = ROUNDS
            loop.failures = ()
            runs_once = is_specified(longer) and count_steps(longer) <= ROUNDS + MOST_STEPS
            broken = random.randrange(ROUNDS)
            loop.failures = tuple("broken" if at == broken else "" for at in range(ROUNDS))
            if runs_once and is_specified(longer):
                return longer
    return flow
