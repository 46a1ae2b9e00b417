"""Leases on calls: one worker at a time may run a call whose message exists more than once."""

import threading

from flowctl.model.ids import CallId
from flowctl.state.store import Store, open_store
from tests.support.inbox import TIMEOUT
from tests.support.stores import NOON, finished_commit, outgoing

A, B, C = CallId("a"), CallId("b"), CallId("c")
LONG = 3600.0


def test_a_call_is_leased_to_one_worker(store: Store) -> None:
    calls = store.traffic.owners
    assert calls.lease("w1", [A, B], LONG) == {A, B}
    assert calls.lease("w2", [B, C], LONG) == {C}
    assert calls.lease("w1", [A, B, C], LONG) == {A, B}
    calls.release("w2", [A, B])
    assert calls.lease("w2", [A, B], LONG) == set()
    calls.release("w1", [B])
    assert calls.lease("w2", [A, B], LONG) == {B}


def test_a_lease_that_is_not_renewed_goes_to_another_worker(store: Store) -> None:
    calls = store.traffic.owners
    calls.lease("w1", [A, B], -1)
    calls.lease("w3", [C], LONG)
    assert calls.lease("w2", [A, C], LONG) == {A}
    assert calls.renew("w1", LONG) == 1
    assert calls.lease("w2", [A, B, C], LONG) == {A}


def test_a_worker_that_ends_releases_all_its_leases_and_no_other(store: Store) -> None:
    calls = store.traffic.owners
    calls.lease("w1", [A, B], LONG)
    calls.lease("w2", [C], LONG)
    assert store.scheduling.acquire("s1", LONG)
    calls.release_all("w1")
    assert calls.lease("w3", [A, B, C], LONG) == {A, B}
    lease = store.scheduling.lease()
    assert lease is not None
    assert lease.holder == "s1"


def test_a_worker_that_starts_after_an_outage_leaves_the_expired_leases_of_others(store):
    owners = store.traffic.owners
    owners.lease("living", [A], -3600)
    owners.lease("gone", [B], -2 * 86400)

    owners.release_all("new")

    assert owners.renew("living", LONG) == 1
    assert owners.renew("gone", LONG) == 0


def test_outbox_entries_of_a_leased_call_are_left_to_its_worker(store: Store) -> None:
    calls = store.traffic.owners
    store.traffic.recorder.commit([finished_commit(id_, outgoing(f"{id_}1")) for id_ in (A, B)])
    calls.lease("w1", [A], LONG)
    later = NOON.replace(year=2100)
    assert [item.message.id for item in store.traffic.outbox.list_unsent(later, 10)] == ["b1"]
    calls.lease("w1", [CallId("b1")], LONG)  # it runs the message itself
    assert store.traffic.outbox.list_unsent(later, 10) == []
    calls.release_all("w1")
    assert sorted(item.message.id for item in store.traffic.outbox.list_unsent(later, 10)) == [
        "a1",
        "b1",
    ]


def test_one_of_many_workers_gets_the_lease(store: Store, state_url: str) -> None:
    ids = [CallId(f"c{number}") for number in range(50)]
    together, won = threading.Barrier(4), {}

    def lease(worker: str) -> None:
        own = open_store(state_url)
        together.wait(TIMEOUT)
        won[worker] = own.traffic.owners.lease(worker, ids, LONG)
        own.close()

    threads = [threading.Thread(target=lease, args=(f"w{number}",)) for number in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(TIMEOUT)
    assert sorted(item for some in won.values() for item in some) == sorted(ids)


def test_a_repeated_deletion_leaves_a_message_that_has_returned_to_the_outbox(store):
    outbox = store.traffic.outbox
    returning, bystander = confirmed = [outgoing("a1"), outgoing("a2")]
    later = NOON.replace(year=2100)
    store.traffic.recorder.commit([finished_commit(A, returning, bystander)])

    outbox.mark_sent(confirmed)  # its answer is lost
    store.traffic.recorder.commit([finished_commit(B, outgoing("a1"))])
    outbox.mark_sent(confirmed)

    (left,) = outbox.list_unsent(later, 10)
    assert left.message.id == "a1"

    outbox.mark_sent([left])
    assert outbox.list_unsent(later, 10) == []
