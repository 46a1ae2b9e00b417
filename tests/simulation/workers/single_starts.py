"""Gives tasks `at_most_once`, on stepped workers that crash often. `crashes.py` has its laws."""

from random import Random

from tests.simulation.graph import Flow

_LAST_CRASH = 150
"""Most flows have run their first functions after so many moves."""


def with_single_starts(flow: Flow) -> Flow:
    """Change a flow that has a `cluster`, and return it."""
    random = Random(f"single starts/{flow.seed}")
    share = random.choice((0.5, 1.0))
    for node in flow.nodes.values():
        is_task = node.kind in ("task", "generator") and "batch" not in node.keys
        if is_task and random.random() < share:
            node.keys["at_most_once"] = True
    further = [random.randrange(_LAST_CRASH) for _ in range(random.choice((0, 2, 4)))]
    flow.cluster.crashes = sorted([*flow.cluster.crashes, *further])
    return flow
