from dataclasses import replace
from datetime import timedelta

from flowctl.model.cluster.reports import Sample
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus
from flowctl.services.records import retention
from schedulerd.policy import Policy
from schedulerd.retention import CautiousClock, retire
from tests.support.stores import finished_commit


def test_records_older_than_the_policy_are_deleted(control, clock):
    old, new = clock.now() - timedelta(days=2), clock.now()
    control.store.scheduling.sample(
        [Sample(at=at, kind="queue", object="q", metric="ready", value=1.0) for at in (old, new)]
    )
    assert retire(control, Policy()) == 1
    left = control.store.scheduling.samples("queue", "q", "ready", old)
    assert [sample.at for sample in left] == [new]


def test_scheduler_publishes_its_retention_policy(control):
    retire(control, Policy(keep_calls=60.0))
    (calls, *_) = retention.ages(control)
    assert (calls.kind, calls.seconds, calls.who) == ("calls", 60.0, "")


def test_a_cancellation_is_deleted_with_the_record_of_its_call(control, clock):
    traffic = control.store.traffic
    for name in ("ended", "queued"):
        traffic.cancels.cancel(CallId(name))
    traffic.recorder.commit([finished_commit("ended", status=CallStatus.CANCELLED)])
    clock.pass_(30 * 86400)
    retire(control, Policy())
    assert traffic.cancels.cancelled_after(0)[1] == ["call/queued"]


def test_a_jump_of_the_clock_deletes_nothing_for_a_day(control, clock):
    cautious = replace(control, clock=CautiousClock(clock))
    control.store.traffic.recorder.commit(
        [finished_commit("kept", finished_at=cautious.clock.now())]
    )
    clock.moment += timedelta(days=30)
    retire(cautious, Policy())
    clock.pass_(86_000)
    retire(cautious, Policy())
    assert list(control.store.traffic.recorder.known_calls(["kept"])) == ["kept"]
    clock.pass_(400)
    retire(cautious, Policy())
    assert not control.store.traffic.recorder.known_calls(["kept"])


def test_a_scheduler_that_stops_deletes_no_further_calls(control, clock):
    control.store.traffic.recorder.commit([finished_commit("old")])
    clock.pass_(30 * 86400)
    retire(control, Policy(), is_leading=lambda: False)
    assert control.store.traffic.recorder.known_calls(["old"])
    retire(control, Policy())
    assert not control.store.traffic.recorder.known_calls(["old"])
