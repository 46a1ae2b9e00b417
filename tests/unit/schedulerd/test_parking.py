"""The scheduler turns the queues of 0.9.0, and those of removed sockets, into rows."""

import pytest

from flowctl.broker.base import QueueSpec
from flowctl.errors import Refused
from flowctl.model.states import CallStatus
from flowctl.services.leader.flow_cache import FlowCache
from flowctl.services.queues import queues
from flowctl.state.calls.settlements import Repair, Settlement
from schedulerd.queues.parking import SEARCH_INTERVAL, Parking
from tests.support import stores

QUEUE, DEAD = "shop.parse.rows", "shop.parse.rows.dead"


@pytest.fixture
def run(control, clock):
    """Let some seconds pass, and run the job."""
    parking = Parking(control)

    def run_after(seconds=1.0):
        clock.pass_(seconds)
        return parking.run(FlowCache(control).fresh())

    return run_after


def add_old_letters(control, *ids):
    control.broker.declare([QueueSpec(name=DEAD)])
    control.broker.publish([stores.outgoing(id_, DEAD, sent_at=stores.NOON) for id_ in ids])


def test_old_queues_are_emptied_while_older_daemons_run_and_then_deleted(
    control, declare, run, monkeypatch
):
    def refuse(_feature):
        raise Refused("an older worker runs")

    declare(parse={})
    with monkeypatch.context() as upgrade:
        upgrade.setattr(control.store.fleet, "refuse_older_daemons", refuse)
        add_old_letters(control, "a")
        for _ in range(3):
            run(SEARCH_INTERVAL)
        add_old_letters(control, "b")
        assert run() == 1
        assert DEAD in control.broker.queues()

    add_old_letters(control, "c")
    run(SEARCH_INTERVAL)
    assert DEAD not in control.broker.queues()
    assert control.store.traffic.parked.ids(DEAD) == ["a", "b", "c"]


def test_old_letters_of_repaired_calls_are_dropped(control, declare, run):
    declare(parse={})
    traffic = control.store.traffic
    failed = ("retried", "given-up", "unsettled")
    traffic.recorder.commit(
        [stores.finished_commit(id_, status=CallStatus.FAILED) for id_ in failed]
    )
    traffic.recorder.commit([stores.finished_commit("finished")])
    traffic.settlements.add(
        [Settlement("retried", Repair.RETRIED, "new"), Settlement("given-up", Repair.GIVEN_UP)]
    )

    add_old_letters(control, *failed, "finished", "unrecorded")
    run()
    assert traffic.parked.ids(DEAD) == ["unsettled", "unrecorded"]


def test_the_calls_of_a_removed_socket_are_rows_until_it_returns(control, declare, run):
    declare(parse={}, store={})
    queues.ensure(control, [QUEUE, "shop.store.rows"])
    control.broker.publish([stores.outgoing(id_, QUEUE) for id_ in "ab"])
    control.broker.publish([stores.outgoing("bystander", "shop.store.rows")])
    stores.apply(
        control.store, stores.shop(processors=(stores.processor("store", "rows"),), plugs=())
    )

    assert (run(), run(5)) == (0, 2)
    assert control.broker.peek(QUEUE) == []
    assert [message.id for message in queues.peek(control, QUEUE)] == ["a", "b"]
    assert control.store.traffic.calls.get("a").failure.type == "removed"

    declare(parse={}, store={})
    assert run() == 2
    assert [message.id for message in control.broker.peek(QUEUE)] == ["a", "b"]
    assert control.store.traffic.calls.get("a").status is CallStatus.QUEUED
    assert control.store.traffic.parked.queues() == []


def test_trash_whose_record_has_expired_is_deleted(control, declare, run):
    declare(parse={})
    parked = control.store.traffic.parked
    parked.add([stores.outgoing("expired", f"{QUEUE}.trash.0123abcd"), stores.outgoing("a", DEAD)])
    queues.purge(control.for_user("cli", "flowctl test"), DEAD)
    run()
    assert [id_ for id_, _ in parked.queues_of(["expired", "a"])] == ["a"]
