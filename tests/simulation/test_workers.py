"""The driver of stepped workers repeats a seed exactly, and notices faults that only real workers can have."""

from dataclasses import replace
from math import inf

import pytest

from agentd.worker.commit import committer
from agentd.worker.commit.duplicates import Duplicates, Verdict
from agentd.worker.commit.long_calls import LongCalls
from agentd.worker.executors.serial import SerialExecutor
from agentd.worker.intake.consumer import Consumer
from flowctl.base.system.backoff import Backoff
from flowctl.state.calls.call_owners import CallOwners
from schedulerd.queues.outbox import LeasedCalls
from tests.simulation import report
from tests.simulation.graph import Cluster, Flow, LongCall, Node, Outage, Plug, Send
from tests.simulation.series import SERIES
from tests.simulation.workers import due_work, long_calls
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


def test_a_long_call_needs_a_lease_and_a_claim(monkeypatch):
    flow = replace(CHAIN, cluster=Cluster(long_calls=[LongCall("s0", 0, 330.0)]))
    outcome = report.simulate(flow)
    assert (outcome.claims, outcome.violations) == (1, [])

    monkeypatch.setattr(LongCalls, "claims", lambda *_: [])
    monkeypatch.setattr(CallOwners, "renew", lambda *_: 0)
    assert broken_laws(flow) == ["long call has no lease", "long call is not claimed"]


def test_the_claimed_call_of_a_dead_worker_needs_the_scheduler(monkeypatch):
    def crash(own, _calls):
        own._threads.crashes = [0]

    monkeypatch.setattr(long_calls.LongCalls, "end", crash)
    flow = replace(CHAIN, cluster=Cluster(long_calls=[LongCall("s0", 0, 8.0)], claim_after=2.0))
    outcome = report.simulate(flow)
    assert (outcome.crashes, outcome.violations) == (1, [])

    monkeypatch.setattr(LeasedCalls, "reissue", lambda *_: 0)
    assert broken_laws(flow) == [due_work.STOPPED]


def test_a_timeout_must_interrupt_a_long_call(monkeypatch):
    keys = {"timeout": "life", "retry": {"max": 1, "backoff": "backoff"}}
    nodes = CHAIN.nodes | {"s0": Node("s0", keys=keys)}
    flow = replace(CHAIN, nodes=nodes, cluster=Cluster(long_calls=[LongCall("s0", 0, 80.0)]))
    outcome = report.simulate(flow)
    assert (outcome.timeouts, outcome.violations) == (1, [])

    monkeypatch.setattr(SerialExecutor, "timeout_due", lambda *_: inf)
    assert broken_laws(flow) == ["call outlasts its timeout"]


def test_commits_must_continue_soon_after_an_outage_of_the_database(monkeypatch):
    flow = replace(CHAIN, cluster=Cluster(outages=[Outage("database", 10, 100.0)]))
    outcome = report.simulate(flow)
    assert (outcome.outages, outcome.violations) == (1, [])

    monkeypatch.setattr(committer, "_RETRY_DELAYS", Backoff(40.0, 40.0))
    assert set(broken_laws(flow)) == {due_work.LATE}


def test_an_outage_of_the_broker_does_not_excuse_a_repetition(monkeypatch):
    flow = replace(CHAIN, cluster=Cluster(outages=[Outage("broker", 10, 8.0)]))
    outcome = report.simulate(flow)
    assert (outcome.outages, outcome.violations) == (1, [])

    monkeypatch.setattr(Duplicates, "judge", lambda _duplicates, calls: Verdict(run=list(calls)))
    assert "call ran again" in broken_laws(flow)


@pytest.mark.parametrize("cluster", [None, Cluster(crashes=[40, 90])], ids=["local", "workers"])
@pytest.mark.parametrize("overlap", ["allow", "queue-one"])
def test_a_run_time_schedule_keeps_the_laws_of_a_declared_one(cluster, overlap):
    nodes = {"s0": Node("s0", keys={"every": "period", "overlap": overlap}), "s1": Node("s1")}
    flow = replace(CHAIN, seed=1, nodes=nodes, sends=[Send("s0", 0)], cluster=cluster)
    assert flow.has_keyed_schedule
    assert broken_laws(flow) == []
