"""The driver of stepped workers repeats a seed exactly, and notices faults that only real workers can have."""

from dataclasses import replace

import pytest

from agentd.worker.commit import committer
from agentd.worker.commit.duplicates import Duplicates, Verdict
from agentd.worker.intake.consumer import Consumer
from tests.simulation import report
from tests.simulation.graph import Cluster, Flow, Node, Plug, Send
from tests.simulation.series import SERIES
from tests.simulation.workers import due_work
from tests.simulation.workers.stepping import Threads

pytestmark = pytest.mark.slow
CHAIN = Flow(
    seed=0,
    nodes={name: Node(name) for name in ("s0", "s1")},
    plugs=[Plug("s0", "s1")],
    sends=[Send("s0", number) for number in range(4)],
    cluster=Cluster(),
)


def broken_laws(flow):
    return [violation.law for violation in report.simulate(flow).violations]


def test_a_seed_repeats_each_move(monkeypatch):
    times = []
    note_move = Threads.note_move

    def note_time(threads):
        times[-1].append(threads.clock.seconds)
        note_move(threads)

    monkeypatch.setattr(Threads, "note_move", note_time)
    for _ in range(2):
        times.append([])
        assert report.simulate(SERIES["workers"](26)).crashes
    assert times[0] == times[1]


def test_work_stops_without_acknowledgements(monkeypatch):
    assert broken_laws(CHAIN) == []
    monkeypatch.setattr(Consumer, "ack", lambda _consumer, _tags: None)
    assert broken_laws(CHAIN) == [due_work.STOPPED]


def test_a_crash_does_not_excuse_the_repetition_of_a_recorded_call(monkeypatch):
    crashing = replace(CHAIN, cluster=Cluster(crashes=list(range(10, 100, 9))))
    assert broken_laws(crashing) == []
    monkeypatch.setattr(Duplicates, "judge", lambda _duplicates, calls: Verdict(run=list(calls)))
    assert "call ran again" in broken_laws(crashing)


def test_without_its_stored_start_a_call_starts_twice(monkeypatch):
    nodes = {name: Node(name, keys={"at_most_once": True}) for name in CHAIN.nodes}
    crashing = replace(CHAIN, nodes=nodes, cluster=Cluster(crashes=list(range(10, 100, 9))))
    outcome = report.simulate(crashing)
    assert outcome.violations == []
    assert "at_most_once" in outcome.unspecified
    monkeypatch.setattr(committer, "record_starts", lambda _control, _calls: None)
    assert "call started twice" in broken_laws(crashing)


@pytest.mark.parametrize("cluster", [None, Cluster(crashes=[40, 90])], ids=["local", "workers"])
@pytest.mark.parametrize("overlap", ["allow", "queue-one"])
def test_a_run_time_schedule_keeps_the_laws_of_a_declared_one(cluster, overlap):
    nodes = {"s0": Node("s0", keys={"every": "period", "overlap": overlap}), "s1": Node("s1")}
    flow = replace(CHAIN, seed=1, nodes=nodes, sends=[Send("s0", 0)], cluster=cluster)
    assert flow.has_keyed_schedule
    assert broken_laws(flow) == []
