"""A backup of the database contains the messages of queues, and those sent while they were read."""

from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest

from flowctl.errors import Refused
from flowctl.model.calls.commits import Claim
from flowctl.model.cluster.placement import Create
from flowctl.model.cluster.reports import WorkerBeat
from flowctl.model.ids import CallId
from flowctl.model.states import CallStatus, WorkerStatus
from flowctl.state.requests.message_spool import MessageSpool
from flowctl.state.store import Store, open_store
from tests.support import stores
from tests.support.stores import NOON, finished_commit, outgoing


@pytest.fixture(params=["sqlite", "postgres"])
def other(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Store]:
    """An empty database of either system."""
    is_file = request.param == "sqlite"
    url = (
        f"sqlite:///{tmp_path}/other.db"
        if is_file
        else request.getfixturevalue("postgres_empty_url")
    )
    with closing(open_store(url)) as opened:
        yield opened


@pytest.fixture
def spool(store: Store) -> Iterator[MessageSpool]:
    with closing(MessageSpool(store._clock.now())) as made:
        yield made


def back_up(store: Store, spool: MessageSpool) -> list[str]:
    chunks: list[bytes] = []
    store.dumps.back_up(chunks.append, spool, "0.1")
    return b"".join(chunks).decode().splitlines()


def list_unsent(store: Store) -> list[tuple[str, str]]:
    """Return queue and ID of all messages in the outbox, in the order in which they are sent."""
    later = store._clock.now() + timedelta(hours=1)
    return [(sent.queue, sent.message.id) for sent in store.traffic.outbox.list_unsent(later, 1000)]


@pytest.mark.slow
def test_messages_sent_meanwhile_are_in_the_backup(
    store: Store, spool: MessageSpool, other: Store
) -> None:
    spool.take([outgoing("waits"), outgoing("done"), outgoing("dead", "shop.store.save.dead")])
    store.sent_messages.keep_sent("ana")
    sent, left = outgoing("sent"), outgoing("left")
    store.traffic.recorder.commit([finished_commit("done", sent, left)])
    store.traffic.recorder.commit([finished_commit("dead", status=CallStatus.FAILED)], sent=[sent])
    assert list_unsent(store) == [("shop.store.save", "left")]
    assert store.sent_messages.renew_backup("ana")
    lines = back_up(store, spool)
    store.sent_messages.forget_sent("ana")
    loaded = other.dumps.restore(iter(lines), "backup")
    assert loaded.rows["outbox"] == 4
    waits, dead = ("shop.store.save", "waits"), ("shop.store.save.dead", "dead")
    assert list_unsent(other)[:2] == [waits, dead]
    assert {name for _, name in list_unsent(other)} == {"waits", "dead", "sent", "left"}
    assert other.traffic.calls.result("done").body == b"1"


def test_nothing_is_kept_after_a_backup(store: Store) -> None:
    store.sent_messages.keep_sent("ana")
    with pytest.raises(Refused, match="ana is making a backup"):
        store.sent_messages.keep_sent("ben")
    store.sent_messages.forget_sent("ana")
    store.traffic.recorder.commit([finished_commit("a", outgoing("b"))])
    store.traffic.outbox.mark_sent([outgoing("b")])
    store.traffic.runs.withdraw([outgoing("b")])  # its run has a row with the ID, too
    with closing(MessageSpool(store._clock.now())) as spool:
        store.sent_messages.keep_sent("ben")
        assert not store.sent_messages.renew_backup("ana")
        assert not any('"b"' in line for line in back_up(store, spool))
        store.sent_messages.forget_sent("ben")


@pytest.mark.slow
def test_restore_releases_leases_and_claims_of_daemons(
    store: Store, spool: MessageSpool, other: Store
) -> None:
    held = stores.message("long")
    until = store._clock.now() + timedelta(hours=1)
    claim = Claim(
        call_id=held.id, queue="shop.store.save", message=held, worker="w", expires_at=until
    )
    store.traffic.owners.claim([claim])
    running = {"status": CallStatus.RUNNING, "finished_at": None}
    store.traffic.recorder.begin(
        [stores.call("long", **running), stores.call("too-late", **running)]
    )
    store.traffic.owners.lease("w", [CallId("waits")], 3600)
    store.scheduling.acquire("s1", 3600)
    spool.take([outgoing("waits", delay=5.0), outgoing("later", delay=7200.0)])
    store.sent_messages.keep_sent("ana")
    lines = back_up(store, spool)
    store.sent_messages.forget_sent("ana")

    loaded = other.dumps.restore(iter(lines), "backup")
    assert loaded.incomplete == 1
    assert other.traffic.outbox.list_unsent(until, 10) == []
    now = other._clock.now()
    delays = [(other.timers.find(id_).due_at - now).total_seconds() for id_ in ("waits", "later")]
    assert delays[0] < 5.0
    assert 7000 < delays[1] < 7200
    (free,) = other.traffic.owners.expired_claims(other._clock.now(), 10)
    assert (free.call_id, free.worker) == ("long", "")
    assert other.traffic.owners.lease("x", [CallId("waits")], 10) == {"waits"}
    lease = other.scheduling.acquire("s2", 10)
    assert lease is not None
    assert lease.term == 2


@pytest.mark.slow
def test_a_replaced_database_continues_its_numbers(store: Store, spool: MessageSpool) -> None:
    stores.apply(store, stores.shop())
    store.sent_messages.keep_sent("ana")
    lines = back_up(store, spool)
    store.sent_messages.forget_sent("ana")
    for holder in ("s1", "s2", "s3"):
        lease = store.scheduling.acquire(holder, 0.0)
    assert lease is not None
    stores.apply(store, stores.shop(name="other"))
    store.traffic.recorder.commit([finished_commit("later")])
    revision, event = store.revision(), store.events.list(newest=True, limit=1)[0].id

    with pytest.raises(Refused, match="is not empty"):
        store.dumps.restore(iter(lines), "backup")
    store.dumps.restore(iter(lines), "backup", replace=True)
    assert [network.name for network in store.flows.networks()] == ["shop"]
    assert store.revision() > revision
    assert store.scheduling.renew("s3", lease.term, 60) is None
    later = store.scheduling.acquire("s4", 60)
    assert later is not None
    assert later.term > lease.term
    stores.apply(store, stores.shop(name="new"))
    assert store.events.list(newest=True, limit=1)[0].id > event


def test_daemons_that_use_the_database_are_found(store: Store) -> None:
    assert store.fleet.running_daemons() == []
    stores.beat(store, "h1")
    store.scheduling.acquire("s1", 60)
    assert store.fleet.running_daemons() == ["scheduler s1", "agent h1"]


def test_running_calls_are_awaited_until_their_message_is_stored(store: Store) -> None:
    stores.apply(store, stores.shop())
    stores.beat(store, "host")
    step = Create(network="shop", processor="parse", agent="host", deployment="d1", concurrency=1)
    assert store.fleet.place([step], term=None) == []
    store.fleet.beat_worker(
        WorkerBeat(
            name="w1", deployment="d1", agent="host", network="shop", processor="parse", pid=7, executors=1,
            busy=1, restarts=0, cpu_percent=0.0, memory=0, commit="", reason="", status=WorkerStatus.RUNNING,
        )
    )  # fmt: skip
    store.sent_messages.keep_sent("ana")
    running = {"status": CallStatus.RUNNING, "finished_at": None}
    store.traffic.recorder.begin([stores.call("a", worker="w1", **running)])
    store.traffic.recorder.begin([stores.call("b", worker="dead", **running)])
    later = NOON + timedelta(seconds=1)
    assert store.sent_messages.running_elsewhere(NOON) == []
    assert store.sent_messages.running_elsewhere(later) == ["a"]
    held = stores.message("a")
    store.traffic.owners.claim(
        [Claim(call_id=held.id, queue="q", message=held, worker="w1", expires_at=later)]
    )
    assert store.sent_messages.running_elsewhere(later) == []
    store.sent_messages.forget_sent("ana")
