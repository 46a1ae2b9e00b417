"""Several workers keep the `rate` of a task that also has a limit, or a gather."""

import pytest

from tests.simulation import report
from tests.simulation.graph import Cluster, Flow, Node, Plug, Send

pytestmark = pytest.mark.slow
RATE = {"calls": 1, "per": "turn"}


def test_calls_that_wait_for_the_rates_of_workers_keep_the_rate_of_their_limit():
    flow = Flow(
        seed=0,
        nodes={"s0": Node("s0", keys={"rate": RATE, "limit": {"rate": RATE}})},
        sends=[Send("s0", number) for number in range(8)],
        cluster=Cluster(workers=2),
    )
    assert report.simulate(flow).violations == []


def test_complete_gathers_wait_in_their_queue_for_a_slow_rate():
    flow = Flow(
        seed=0,
        nodes={
            "s0": Node("s0", kind="generator", table=(3,)),
            "s1": Node("s1", keys={"rate": RATE}),
        },
        plugs=[Plug("s0", "s1", gather="s0")],
        sends=[Send("s0", number) for number in range(6)],
        cluster=Cluster(workers=2),
    )
    assert report.simulate(flow).violations == []
