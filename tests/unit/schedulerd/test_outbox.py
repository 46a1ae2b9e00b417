from datetime import timedelta

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.errors import PublishFailed
from flowctl.model.calls.commits import Claim
from flowctl.model.calls.messages import Message, Outgoing
from flowctl.model.cluster.reports import Confirmation, Fire
from flowctl.model.ids import CallId, RunId
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.queues import queues
from schedulerd.queues import outbox
from schedulerd.queues.outbox import RESEND_AFTER, LeasedCalls, Sweeps, sweep
from tests.support import stores

QUEUE = "shop.parse.rows"


def outgoing(name="c1", queue=QUEUE):
    return Outgoing(queue=queue, message=Message(id=CallId(name), run_id=RunId("r"), body=b"1"))


@pytest.fixture
def forget(control, clock, term):
    """Leave messages in the outbox, as a sender does that crashed."""

    def leave(*messages):
        fires = [
            (Fire(socket=message.queue, due_at=clock.now(), call_id=message.message.id), message)
            for message in messages
        ]
        for number, (fire, item) in enumerate(fires):
            moved = Fire(
                socket=fire.socket,
                due_at=fire.due_at + timedelta(microseconds=number),
                call_id=fire.call_id,
            )
            assert control.store.scheduling.fire([(moved, item)], term=term) == 1

    return leave


def unsent_ids(control, clock):
    return [
        outgoing.message.id
        for outgoing in control.store.traffic.outbox.list_unsent(
            clock.now() + timedelta(days=1), 99
        )
    ]


def test_stale_outbox_entry_is_sent_and_flagged(control, clock, forget):
    control.broker.declare([QueueSpec(name=QUEUE)])
    forget(outgoing())
    shelf = FlowCache(control)
    assert sweep(control, shelf, clock.now(), 5) == 0
    clock.pass_(6)
    assert sweep(control, shelf, clock.now(), 5) == 1
    assert [(message.id, message.again) for message in control.broker.peek(QUEUE)] == [("c1", True)]
    assert unsent_ids(control, clock) == []


def commit_as_worker(control, *messages):
    """Leave messages in the outbox, as a worker does between its commit and the broker's confirmation."""
    process = Confirmation(worker="w", pid=7, network="shop", deployment="d", position=0)
    control.store.worker_reports.confirm(process, 3600)
    control.store.traffic.outbox.set_publisher("w:7")
    control.store.traffic.recorder.commit([stores.finished_commit("parent", *messages)])
    control.store.traffic.outbox.set_publisher("")


def test_a_slow_worker_keeps_its_messages_for_a_minute(control, clock, forget, declare):
    declare(parse={})
    control.broker.declare([QueueSpec(name=QUEUE)])
    commit_as_worker(control, outgoing("slow"))
    forget(outgoing("left"))
    clock.pass_(6)
    assert sweep(control, FlowCache(control), clock.now(), 5) == 1
    assert unsent_ids(control, clock) == ["slow"]
    clock.pass_(outbox.SLOW_WORKER_AGE)
    assert sweep(control, FlowCache(control), clock.now(), 5) == 1


def test_a_new_leader_gives_a_worker_time_for_messages_that_aged_in_an_outage(
    control, clock, forget, declare
):
    declare(parse={})
    control.broker.declare([QueueSpec(name=QUEUE)])
    commit_as_worker(control, outgoing("slow"))
    forget(outgoing("left"))
    clock.pass_(2 * outbox.SLOW_WORKER_AGE)
    sweeps = Sweeps(control, FlowCache(control))

    assert sweeps.run(clock.now(), 5) == 1
    assert unsent_ids(control, clock) == ["slow"]

    clock.pass_(RESEND_AFTER)
    assert sweeps.run(clock.now(), 5) == 1


def test_the_messages_of_a_replaced_worker_are_sent_soon(control, clock, declare):
    declare(parse={})
    control.broker.declare([QueueSpec(name=QUEUE)])
    commit_as_worker(control, outgoing())
    successor = Confirmation(worker="w", pid=8, network="shop", deployment="d", position=0)
    control.store.worker_reports.confirm(successor, 3600)
    clock.pass_(6)
    assert sweep(control, FlowCache(control), clock.now(), 5) == 1


def test_a_living_worker_does_not_keep_messages_for_a_deleted_queue(control, clock):
    commit_as_worker(control, outgoing())
    clock.pass_(6)
    sweep(control, FlowCache(control), clock.now(), 5)
    assert [
        message.id for message in control.store.traffic.parked.messages("shop.unroutable", 50)
    ] == ["c1"]


def test_a_slow_worker_with_many_messages_does_not_block_other_queues(
    control, clock, forget, declare
):
    declare(parse={}, store={})
    other = "shop.store.rows"
    control.broker.declare([QueueSpec(name=QUEUE), QueueSpec(name=other)])
    commit_as_worker(control, *(outgoing(f"c{number}") for number in range(outbox.BATCH + 1)))
    clock.pass_(1)
    forget(outgoing("left", other))
    clock.pass_(6)
    assert sweep(control, FlowCache(control), clock.now(), 5) == 1


def test_entry_for_a_full_queue_stays(control, clock, forget, declare):
    declare(parse={})
    control.broker.declare([QueueSpec(name=QUEUE, max_length=1)])
    forget(outgoing("c1"), outgoing("c2"))
    clock.pass_(6)
    with pytest.raises(PublishFailed, match="full"):
        sweep(control, FlowCache(control), clock.now(), 5)
    assert unsent_ids(control, clock) == ["c2"]


def test_entry_for_a_full_queue_blocks_no_other(control, clock, forget, declare, monkeypatch):
    monkeypatch.setattr(outbox, "BATCH", 2)
    declare(parse={}, store={})
    control.broker.declare([QueueSpec(name=QUEUE, max_length=1), QueueSpec(name="shop.store.rows")])
    forget(*(outgoing(f"c{number}") for number in range(6)), outgoing("d", "shop.store.rows"))
    clock.pass_(6)
    with pytest.raises(PublishFailed, match="full"):
        sweep(control, FlowCache(control), clock.now(), 5)
    assert [message.id for message in control.broker.peek("shop.store.rows")] == ["d"]
    assert unsent_ids(control, clock) == ["c1", "c2", "c3", "c4", "c5"]


def test_entry_without_a_queue_yet_stays(control, clock, forget, declare):
    declare(parse={})
    forget(outgoing())
    clock.pass_(6)
    with pytest.raises(PublishFailed, match="unroutable"):
        sweep(control, FlowCache(control), clock.now(), 5)
    assert unsent_ids(control, clock) == ["c1"]


def test_a_dead_letter_that_an_earlier_release_has_left_is_parked(control, clock, declare):
    declare(parse={})
    stores.leave_in_outbox(control.store, [outgoing("c1", f"{QUEUE}.dead")])
    clock.pass_(6)
    sweep(control, FlowCache(control), clock.now(), 5)
    assert unsent_ids(control, clock) == []
    assert control.store.traffic.parked.letter_queues(["c1"]) == {"c1": f"{QUEUE}.dead"}


def test_entry_for_a_deleted_queue_is_parked(control, clock, forget):
    forget(outgoing())
    clock.pass_(6)
    sweep(control, FlowCache(control), clock.now(), 5)
    (message,) = control.store.traffic.parked.messages("shop.unroutable", 50)
    assert (message.id, message.origin, message.reason) == ("c1", QUEUE, "unroutable")
    assert unsent_ids(control, clock) == []


def test_a_parked_entry_does_not_count_as_published(control, clock, forget, declare):
    declare(parse={})
    control.broker.declare([QueueSpec(name=QUEUE)])
    forget(outgoing("sent"), outgoing("parked", "shop.gone.rows"))
    clock.pass_(6)
    assert sweep(control, FlowCache(control), clock.now(), 5) == 1
    assert unsent_ids(control, clock) == []


def test_parked_entries_can_be_listed_and_redirected(control, clock, forget, declare):
    forget(outgoing())
    clock.pass_(6)
    sweep(control, FlowCache(control), clock.now(), 5)
    declare(parse={}, store={})
    held = {row.name: row.ready for row in queues.list_queues(control) if row.ready}
    assert held == {"shop.unroutable": 1}
    name = queues.find(control, "shop.unroutable")
    assert queues.move(control, name, queues.find(control, "store.rows"), ()) == 1
    held = {row.name: row.ready for row in queues.list_queues(control) if row.ready}
    assert held == {"shop.store.rows": 1}


def test_unrenewed_claims_are_reissued(control, clock):
    traffic = control.store.traffic
    claim = Claim(
        call_id=CallId("c1"),
        queue=QUEUE,
        message=outgoing().message,
        worker="w",
        expires_at=clock.now() + timedelta(seconds=60),
    )
    traffic.owners.claim([claim])
    claims = LeasedCalls(control)
    assert claims.reissue(clock.now()) == 0
    clock.pass_(61)
    assert claims.reissue(clock.now()) == 0
    clock.pass_(RESEND_AFTER)
    assert claims.reissue(clock.now()) == 1
    (again,) = traffic.outbox.list_unsent(clock.now() + timedelta(days=1), 9)
    assert (again.queue, again.message.attempt, again.message.again) == (QUEUE, 2, True)


def test_claims_of_a_known_dead_worker_need_no_second_check(control, clock):
    traffic = control.store.traffic
    traffic.owners.claim(
        [
            Claim(
                call_id=CallId("c1"), queue=QUEUE, message=outgoing().message, worker="w",
                expires_at=clock.now() + timedelta(seconds=60),
            )
        ]
    )  # fmt: skip
    traffic.owners.release_all("w")
    assert traffic.owners.renew("w", 60) == 0
    clock.pass_(1)
    assert LeasedCalls(control).reissue(clock.now()) == 1


def test_a_worker_whose_clock_is_behind_keeps_its_claims(control, clock):
    traffic = control.store.traffic
    hour_ago = clock.now() - timedelta(hours=1)
    claim = Claim(
        call_id=CallId("c1"),
        queue=QUEUE,
        message=outgoing().message,
        worker="w",
        expires_at=hour_ago,
    )
    traffic.owners.claim([claim])
    claims = LeasedCalls(control)
    for _ in range(9):
        assert claims.reissue(clock.now()) == 0
        clock.pass_(10)
        traffic.owners.renew("w", -3600)
