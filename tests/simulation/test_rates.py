"""A task has a `rate`, which each worker applies, and a limit with a rate, which they share."""

import pytest

from tests.simulation import report
from tests.simulation.graph import Cluster, Flow, Node, Send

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
