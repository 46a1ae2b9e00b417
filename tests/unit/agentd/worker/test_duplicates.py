"""Which of the deliveries of one message runs."""

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from agentd.worker.call.active_call import ActiveCall
from agentd.worker.call.partitions import held_call_of
from agentd.worker.commit.approvals import store_approvals
from agentd.worker.commit.duplicates import RENEWED_WITHIN, UNSEEN, Duplicates
from flowctl.base.clock import SystemClock
from flowctl.model.calls.tickets import ABSENT
from flowctl.model.networks.flow import Track
from flowctl.model.networks.limits import PartitionLimit
from flowctl.model.states import CallStatus
from flowctl.state.store import Store, open_store
from tests.support import approvals
from tests.support.flows import item, route
from tests.support.scheduler_fixtures import HandClock
from tests.support.stores import finished_commit, migrate, outgoing


@pytest.fixture
def store(tmp_path: Path) -> Iterator[Store]:
    made = open_store(f"sqlite:///{tmp_path}/state.db")
    migrate(made)
    yield made
    made.close()


def worker(store: Store, name: str, *, has_peers: bool = False) -> Duplicates:
    control: Any = SimpleNamespace(clock=SystemClock(), store=store)
    return Duplicates(control, name, lambda: has_peers)


def keyed_call(call_id: str = "c1", **fields: Any) -> ActiveCall:
    return item(route(), call_id=call_id, keyed=True, **fields)


def test_call_runs_on_one_worker_until_its_outcome_is_recorded(store: Store) -> None:
    one, other = worker(store, "w1"), worker(store, "w2")
    first, second = keyed_call(), keyed_call()
    assert one.judge([first]).run == [first]
    assert other.judge([second]).elsewhere == [second]
    store.traffic.recorder.commit([finished_commit("c1")])
    one.release(["c1"])
    assert other.judge([second]).ended == [second]
    assert other.judge([third := keyed_call("c2")]).run == [third]


def test_released_call_runs_on_another_worker(store: Store) -> None:
    one, other = worker(store, "w1"), worker(store, "w2")
    one.judge([keyed_call("c1"), keyed_call("c2")])
    one.release(["c1"])
    verdict = other.judge([first := keyed_call("c1"), second := keyed_call("c2")])
    assert (verdict.run, verdict.elsewhere) == ([first], [second])
    one.close()
    assert other.judge([second]).run == [second]


@pytest.mark.parametrize("has_seen_the_outage", [True, False])
def test_an_expired_lease_is_respected_just_after_an_outage_of_the_database(
    store, has_seen_the_outage
):
    store.traffic.owners.lease("w1", ["c1"], -1)
    clock = HandClock()
    other = Duplicates(SimpleNamespace(clock=clock, store=store), "w2")
    leased, bystander = keyed_call("c1"), keyed_call("c2")
    if has_seen_the_outage:
        clock.pass_(3600)
        store._database.last_lost_at = clock.monotonic()

    verdict = other.judge([leased, bystander])
    assert (verdict.run, verdict.elsewhere) == ([bystander], [leased])

    clock.pass_(RENEWED_WITHIN)
    assert other.judge([leased]).run == [leased]


def test_an_absence_is_looked_up_although_it_has_no_flag():
    assert item(route(), content_type=ABSENT).may_be_duplicate
    assert not item(route()).may_be_duplicate


@pytest.mark.parametrize("is_redelivered", [False, True])
def test_an_untracked_call_is_held_as_a_repeat_if_it_was_redelivered(is_redelivered):
    limited = route(limit=PartitionLimit(concurrency=1), track=Track.NONE)
    held = held_call_of(item(limited, redelivered=is_redelivered), ())
    assert held.message.again == is_redelivered


def test_the_resent_copy_of_an_expired_call_runs_only_after_a_retry(store):
    expired = finished_commit(
        "c1", status=CallStatus.FAILED, result=None, worker="", started_at=None
    )
    store.traffic.recorder.commit([expired])
    duplicates = worker(store, "w1")
    copy = item(route(), again=True, resent=True)
    assert duplicates.judge([copy]).ended == [copy]
    for fields in ({"keyed": True}, {"reason": "expired"}):
        sent_again = item(route(), again=True, resent=True, **fields)
        assert duplicates.judge([sent_again]).run == [sent_again]
    store.traffic.retries.reopen(["c1"])
    assert duplicates.judge([copy]).run == [copy]


def test_a_later_attempt_covers_the_earlier_ones(store: Store) -> None:
    store.traffic.recorder.begin([finished_commit("c1", attempt=2, status=CallStatus.RUNNING).call])
    verdict = worker(store, "w1").judge([early := keyed_call(), late := keyed_call(attempt=2)])
    assert (verdict.ended, verdict.run) == ([early], [late])
    assert not worker(store, "w2").judge([keyed_call(attempt=2)]).run


def test_the_copy_of_an_expired_approval_does_not_hide_its_retry(store: Store) -> None:
    store.traffic.recorder.commit([finished_commit("c1", status=CallStatus.RETRYING, result=None)])
    held = approvals.request("c1").held
    holds = [(keyed_call(attempt=attempt), held) for attempt in (2, 1)]
    (request,), _ = store_approvals(SimpleNamespace(store=store), holds)
    assert request.held.message.attempt == 2


def test_outputs_are_resent_only_for_redelivered_messages(store: Store) -> None:
    """The sender's repeat of a message has nothing to do with whether its outputs were sent."""
    store.traffic.recorder.commit([finished_commit("c1", outgoing("d1"))])
    judge = worker(store, "w1").judge
    assert judge([keyed_call()]).unsent == {}
    ((output,),) = judge([keyed_call(redelivered=True)]).unsent.values()
    assert (output.message.id, output.message.again, output.message.resent) == ("d1", True, True)


def test_a_resent_message_waits_once_for_the_worker_of_its_original(store: Store) -> None:
    duplicates = worker(store, "w1", has_peers=True)
    resent = item(route(), call_id="c1", again=True, resent=True)
    assert duplicates.judge([resent]).elsewhere == [resent]
    assert store.dump()["call_owner"] == []
    (later,) = duplicates.delayed_copies([resent])
    assert (later.delay, later.message.again, later.message.resent) == (UNSEEN, True, False)


def test_a_resent_message_does_not_wait_in_the_only_worker(store: Store) -> None:
    resent = item(route(), call_id="c1", again=True, resent=True)
    assert worker(store, "w1").judge([resent]).run == [resent]


def test_a_postponed_message_comes_back_as_a_repeat(store: Store) -> None:
    (message,) = worker(store, "w1").delayed_copies([one := keyed_call()])
    assert (message.queue, message.message.id) == (one.route.queue, "c1")
    assert message.message.again
    assert message.delay > 0
