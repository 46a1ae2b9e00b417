"""A sender dies between publishing and acknowledging, so its message reaches the queue twice."""

import pytest

from tests.simulation import report
from tests.simulation.graph import Cluster, Flow, Node, Plug, Send
from tests.simulation.workers.stepping import Threads

pytestmark = pytest.mark.slow
RATE = {"rate": {"calls": 1, "per": "turn"}}


def chain(seed, sender, receiver_keys, sends):
    return Flow(
        seed=seed,
        nodes={"s0": Node("s0", processor=sender), "s1": Node("s1", keys=receiver_keys)},
        plugs=[Plug("s0", "s1")],
        sends=[Send("s0", number) for number in range(sends)],
        cluster=Cluster(workers=2, send_pause=0.7),
    )


def crash_after_publishing(monkeypatch, count):
    """Kill the worker that publishes for the `count`th time."""
    reach = Threads.reach
    published = []

    def crash_in_turn(threads, failpoint):
        if failpoint == "worker.published":
            published.append(failpoint)
            if len(published) == count:
                threads.crashes = [0]
        reach(threads, failpoint)

    monkeypatch.setattr(Threads, "reach", crash_in_turn)


@pytest.mark.parametrize("seed", [0, 1, 3, 4])
def test_a_copy_does_not_run_while_its_original_waits_in_another_worker(monkeypatch, seed):
    crash_after_publishing(monkeypatch, 3)
    outcome = report.simulate(chain(seed, "typed", RATE, sends=3))
    assert (outcome.crashes, outcome.violations) == (1, [])


def test_the_output_of_an_untracked_call_runs_once_although_that_call_runs_again(monkeypatch):
    crash_after_publishing(monkeypatch, 1)
    outcome = report.simulate(chain(0, "none", {}, sends=1))
    assert (outcome.crashes, outcome.violations) == (1, [])
